"""Compares fitting a pandas frame through the estimator with `dml train` on the same rows as a Parquet file.

    cargo build --release
    DML_BIN=target/release "$(.ci/python-env)/bin/python" benches/estimator.py

Both sides make the same request, start a new embedded cluster for every run, and take turns. The
estimator's time includes downloading the model and stopping the cluster. Exits with 1 above the limit.
"""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "clients/python"))

import numpy as np  # noqa: E402
import pandas as pd  # noqa: E402
from dml.sklearn import DMLClassifier  # noqa: E402

PROGRAM = Path(os.environ.get("DML_BIN", ROOT / "target/release")).resolve() / "dml"
LIMIT = 1.3

REQUESTS: dict[str, tuple[dict[str, Any], list[str]]] = {
    "2 folds and a refit (the estimator's default)": ({}, ["--folds", "2"]),
    "20% holdout (the program's default)": ({"holdout": 0.2}, []),
}


def make_table(rows: int, columns: int) -> pd.DataFrame:
    rng = np.random.default_rng(0)
    X = rng.standard_normal((rows, columns))
    score = X[:, 0] * X[:, 1] + np.sin(X[:, 2]) + X[:, 3:8].sum(axis=1) / 3 + rng.standard_normal(rows)
    return pd.DataFrame(X).add_prefix("x").assign(y=(score > 0).astype("int64"))


def time_program(file: Path, flags: list[str]) -> float:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("DML_")}
    with tempfile.TemporaryDirectory() as data:
        command = [str(PROGRAM), "--data", data, "train", str(file), "--target", "y", *flags]
        start = time.perf_counter()
        subprocess.run(
            [*command, "-m", "gradient_boosting"], check=True, capture_output=True, env=environment
        )
        return time.perf_counter() - start


def time_estimator(table: pd.DataFrame, options: dict[str, Any]) -> float:
    start = time.perf_counter()
    DMLClassifier(cluster="local", **options).fit(table.drop(columns="y"), table["y"])
    return time.perf_counter() - start


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--runs", type=int, default=3)
    arguments = parser.parse_args()
    os.environ["DML_PROGRAM"] = str(PROGRAM)

    ratios = []
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory) / "table.parquet"
        make_table(arguments.rows, 28).to_parquet(file)
        table = pd.read_parquet(file)
        print(f"{arguments.rows:,} x 28, gradient boosting, median of {arguments.runs} runs\n")
        print("| validation | `dml train` | estimator | ratio |\n|---|---:|---:|---:|")
        for name, (options, flags) in REQUESTS.items():
            runs = [
                (time_program(file, flags), time_estimator(table, options)) for _ in range(arguments.runs)
            ]
            program, estimator = map(statistics.median, zip(*runs, strict=True))
            ratios.append(estimator / program)
            print(f"| {name} | {program:.1f} s | {estimator:.1f} s | {ratios[-1]:.2f} |", flush=True)
    return int(max(ratios) > LIMIT)


if __name__ == "__main__":
    sys.exit(main())
