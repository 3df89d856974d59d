"""Compares the `fit` of DML's classifier with LightGBM's, with and without early stopping.

    pip install . lightgbm pyarrow && python benches/estimator.py

The package must have its extension module, and no cluster may be running. Both sides take turns.
Exits with 1 if a ratio is above its limit.
"""

import argparse
import statistics
import sys
import time
from collections.abc import Callable
from typing import Any

import lightgbm
import numpy as np
from dml.sklearn import DMLClassifier

LIMIT = 0.5
EARLY_STOPPING_LIMIT = 0.6


def make_table(rows: int, seed: int) -> tuple[np.ndarray, np.ndarray]:
    rng = np.random.default_rng(seed)
    X = rng.standard_normal((rows, 28))
    score = X[:, 0] * X[:, 1] + np.sin(X[:, 2]) + X[:, 3:8].sum(axis=1) / 3 + rng.standard_normal(rows)
    return X, (score > 0).astype("int64")


def measure(rows: int, runs: int, *, stops_early: bool) -> list[float]:
    """Returns the median seconds of DML and LightGBM: CPU time with early stopping, and else wall time."""
    X, y = make_table(rows, 0)
    clock: Callable[[], float] = time.process_time if stops_early else time.perf_counter
    params: dict[str, Any] = {"n_estimators": 2000, "early_stopping_rounds": 20} if stops_early else {}
    options: dict[str, Any] = {"eval_set": [make_table(rows // 4, 1)]} if stops_early else {}

    def seconds(kind: type) -> float:
        start = clock()
        kind(verbose=-1, **params).fit(X, y, **options)
        return clock() - start

    times = [(seconds(DMLClassifier), seconds(lightgbm.LGBMClassifier)) for _ in range(runs)]
    return [statistics.median(each) for each in zip(*times, strict=True)]


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=int, nargs="+", default=[1_000, 20_000, 300_000])
    parser.add_argument("--runs", type=int, default=3)
    arguments = parser.parse_args()

    is_too_slow = False
    print(f"28 columns, median of {arguments.runs} runs\n")
    print("| rows | fit | DML | LightGBM | ratio |\n|---:|---|---:|---:|---:|")
    for rows in arguments.rows:
        for name, limit in (("100 iterations", LIMIT), ("early stopping, CPU time", EARLY_STOPPING_LIMIT)):
            own, peer = measure(rows, arguments.runs, stops_early=limit == EARLY_STOPPING_LIMIT)
            is_too_slow |= own / peer > limit
            print(f"| {rows:,} | {name} | {own:.3f} s | {peer:.3f} s | {own / peer:.2f} |", flush=True)
    return int(is_too_slow)


if __name__ == "__main__":
    sys.exit(main())
