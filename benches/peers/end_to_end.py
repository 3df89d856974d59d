"""Times DML and LightGBM from a CSV file to a model of 100 boosting iterations and its holdout score.

Needs numpy, pandas and lightgbm. docs/internals/benchmarks.md has the method.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median

import lightgbm
import numpy as np
import pandas as pd

THREADS = 2
ITERATIONS = 100


@dataclass(frozen=True)
class Shape:
    rows: int
    features: int
    classes: int

    def __str__(self) -> str:
        return f"{self.rows:,} × {self.features:,}, {self.classes} classes"


SHAPES = {
    "tall": Shape(1_000_000, 28, 2),
    "multiclass": Shape(100_000, 30, 20),
    "wide": Shape(20_000, 1_000, 2),
}


@dataclass(frozen=True)
class Run:
    wall_seconds: float
    cpu_seconds: float
    log_loss: float


def write_table(shape: Shape, path: Path) -> None:
    """Writes standard normal features, and a class `y` drawn from a softmax of seven features per class."""
    random = np.random.default_rng(0)
    features = random.standard_normal((shape.rows, shape.features))
    # The class with the highest score plus Gumbel noise is a sample from the softmax of the scores.
    scores = random.gumbel(size=(shape.rows, shape.classes))
    for label in range(1, shape.classes):
        x = features[:, random.choice(shape.features, 7, replace=False)].T
        slope = np.where(x[5] > 0.3, 0.8, -0.4)
        scores[:, label] += 1.5 * x[0] - x[1] + x[2] * x[3] + np.sin(2 * x[4]) + slope * x[6]
    temporary = path.with_suffix(".tmp")
    np.savetxt(
        temporary,
        np.column_stack([features, scores.argmax(axis=1)]),
        fmt=",".join(["%.6f"] * shape.features + ["%d"]),
        header=",".join([f"x{feature}" for feature in range(shape.features)] + ["y"]),
        comments="",
    )
    temporary.replace(path)


def train_dml(program: str, table: Path) -> float:
    """Runs `dml train` with an empty data directory, and returns the log loss on its holdout."""
    with tempfile.TemporaryDirectory(dir=table.parent) as data:
        command = [program, "--data", data, "--json", "train", str(table), "--target", "y"]
        command += ["--task", "classification", "--model", f"gradient_boosting:n_estimators={ITERATIONS}"]
        process = subprocess.run(command, capture_output=True, text=True)
    if process.returncode != 0:
        sys.exit(f"dml train exited with {process.returncode}: {process.stderr[-500:]}")
    return float(json.loads(process.stdout)["models"][0]["metrics"]["log_loss"])


def train_lightgbm(shape: Shape, table: Path) -> float:
    """Fits LightGBM with DML's hyperparameters, and returns the log loss on the last 20% of the rows."""
    rows = pd.read_csv(table)
    labels = rows.pop("y").to_numpy()
    features = rows.to_numpy()
    cut = len(labels) * 4 // 5
    params: dict[str, object] = {"objective": "binary", "lambda_l2": 1, "num_threads": THREADS, "verbose": -1}
    if shape.classes > 2:
        params.update(objective="multiclass", num_class=shape.classes)
    model = lightgbm.train(params, lightgbm.Dataset(features[:cut], labels[:cut]), ITERATIONS)
    probabilities = np.asarray(model.predict(features[cut:], num_threads=THREADS))
    if shape.classes == 2:
        probabilities = np.column_stack([1 - probabilities, probabilities])
    return float(-np.log(probabilities[np.arange(len(probabilities)), labels[cut:]]).mean())


def timed(train: Callable[[], float]) -> Run:
    wall_start = time.perf_counter()
    cpu_start = sum(os.times()[:4])
    log_loss = train()
    return Run(time.perf_counter() - wall_start, sum(os.times()[:4]) - cpu_start, log_loss)


def table_row(shape: Shape, pairs: list[tuple[Run, Run]]) -> str:
    """Summarizes the runs of one shape. Each pair has DML's run and then LightGBM's."""
    wall_ratios = [dml.wall_seconds / peer.wall_seconds for dml, peer in pairs]
    cells = [
        str(shape),
        f"{median(dml.wall_seconds for dml, _ in pairs):.1f} s",
        f"{median(peer.wall_seconds for _, peer in pairs):.1f} s",
        f"{median(wall_ratios):.2f} ({min(wall_ratios):.2f}–{max(wall_ratios):.2f})",
        f"{median(dml.cpu_seconds / peer.cpu_seconds for dml, peer in pairs):.2f}",
        ", ".join(f"{run.log_loss:.3f}" for run in pairs[0]),
    ]
    return f"| {' | '.join(cells)} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dml", default="target/release/dml", help="the program (default: %(default)s)")
    parser.add_argument("--scratch", type=Path, default="target/peers/csv", help="default: %(default)s")
    parser.add_argument("--shapes", nargs="+", choices=SHAPES, default=list(SHAPES), help="default: all")
    parser.add_argument("--repeat", type=int, default=3, help="runs per library (default: %(default)s)")
    options = parser.parse_args()
    if options.repeat < 1:
        parser.error("--repeat must be at least 1")

    # DML inherits the affinity, and starts one thread per available core.
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[:THREADS])
    options.scratch.mkdir(parents=True, exist_ok=True)
    lines = [
        "| Table | DML | LightGBM | Ratio | CPU time ratio | Log loss of DML, LightGBM |",
        "|---|---:|---:|---:|---:|---:|",
    ]
    for name in options.shapes:
        shape = SHAPES[name]
        table = options.scratch / f"{shape.rows}x{shape.features}-{shape.classes}.csv"
        if not table.exists():
            print(f"writing {table}", file=sys.stderr)
            write_table(shape, table)
        # Both libraries then read the file from the page cache.
        table.read_bytes()
        pairs = []
        for run in range(1, options.repeat + 1):
            dml = timed(partial(train_dml, options.dml, table))
            peer = timed(partial(train_lightgbm, shape, table))
            pairs.append((dml, peer))
            times = f"DML {dml.wall_seconds:.1f} s, LightGBM {peer.wall_seconds:.1f} s"
            print(f"{name}, run {run} of {options.repeat}: {times}", file=sys.stderr)
        lines.append(table_row(shape, pairs))
    print("\n".join(lines))


if __name__ == "__main__":
    main()
