"""Compares the `fit` of DML's classifier with LightGBM's and XGBoost's, with and without early stopping.

    pip install . lightgbm xgboost pyarrow && python benches/estimator.py

The package must have its extension module, and no cluster may be running. The libraries take turns.
A ratio is DML's time divided by the faster peer's, or with early stopping its CPU time divided by LightGBM's.
Where DML samples rows, a further line has the peers sample as many: LightGBM by GOSS, and XGBoost uniformly.
Exits with 1 if a ratio is above its limit.
"""

import argparse
import statistics
import sys
import time
import warnings
from collections.abc import Callable
from typing import Any, NamedTuple

import lightgbm
import numpy as np
import scipy.sparse
import xgboost
from dml.sklearn import DMLClassifier
from sklearn.metrics import log_loss

LIMIT = 0.5
EARLY_STOPPING_LIMIT = 0.6
SPARSE_LIMIT = 1.0

COLUMNS = 28
SPARSE_SHAPE = (20_000, 2_000)
TEST_ROWS = 50_000

Table = tuple[Any, np.ndarray]


class Result(NamedTuple):
    seconds: float
    log_loss: float


def dense_table(rows: int, seed: int) -> Table:
    rng = np.random.default_rng(seed)
    X = rng.standard_normal((rows, COLUMNS))
    score = X[:, 0] * X[:, 1] + np.sin(X[:, 2]) + X[:, 3:8].sum(axis=1) / 3 + rng.standard_normal(rows)
    return X, (score > 0).astype("int64")


def sparse_table(seed: int) -> Table:
    X = scipy.sparse.random(*SPARSE_SHAPE, density=0.005, format="csr", random_state=seed)
    slopes = np.random.default_rng(0).standard_normal(X.shape[1])
    return X, (X @ slopes > 0).astype("int64")


def sampling_rate(rows: int) -> float:
    """Returns the share of the rows that DML samples by default, as docs/reference/boosting.md states it."""
    rate = max(0.2, 80_000 / rows)
    return rate if rate <= 0.5 else 1.0


def peers(rate: float = 1.0, **params: int) -> list[Any]:
    """Returns LightGBM and XGBoost with DML's default hyperparameters, sampling this share of the rows."""
    shared: dict[str, Any] = {"learning_rate": 0.1, "reg_lambda": 1, **params}
    goss: dict[str, Any] = {"data_sample_strategy": "goss", "top_rate": rate / 2, "other_rate": rate / 2}
    return [
        lightgbm.LGBMClassifier(verbose=-1, **shared, **(goss if rate < 1 else {})),
        xgboost.XGBClassifier(grow_policy="lossguide", max_leaves=31, max_depth=0, subsample=rate, **shared),
    ]


def measure(models: list[Any], table: Table, test: Table, runs: int, held_out: Table | None) -> list[Result]:
    """Returns each model's median time and its loss. With `held_out` rows to stop by, it is CPU time."""
    clock: Callable[[], float] = time.perf_counter if held_out is None else time.process_time
    times: list[list[float]] = [[] for _ in models]
    for _ in range(runs):
        for model, own in zip(models, times, strict=True):
            options: dict[str, Any] = {} if held_out is None else {"eval_set": [held_out]}
            if isinstance(model, xgboost.XGBClassifier):
                options["verbose"] = False
            start = clock()
            model.fit(*table, **options)
            own.append(clock() - start)
    losses = [log_loss(test[1], model.predict_proba(test[0])) for model in models]
    return [Result(statistics.median(own), loss) for own, loss in zip(times, losses, strict=True)]


def report(table: str, fit: str, results: list[Result], *, beside_lightgbm: bool = False) -> float:
    """Prints a line for the results of DML, LightGBM and XGBoost, and returns its ratio."""
    own, *others = (result.seconds for result in results)
    ratio = own / (others[0] if beside_lightgbm else min(others))
    times = " | ".join(f"{result.seconds:.3f} s" for result in results)
    losses = ", ".join(f"{result.log_loss:.4f}" for result in results)
    print(f"| {table} | {fit} | {times} | {ratio:.2f} | {losses} |", flush=True)
    return ratio


def compare_dense(rows: int, runs: int) -> bool:
    """Prints the lines of one table, and returns True if they are within their limits."""
    name = f"{rows:,} × {COLUMNS}"
    table = dense_table(rows, 0)
    test = dense_table(TEST_ROWS, 2)
    rate = sampling_rate(rows)
    sampling = peers(rate) if rate < 1 else []
    results = measure([DMLClassifier(), *peers(), *sampling], table, test, runs, None)
    ratio = report(name, "100 iterations", results[:3])
    if sampling:
        report(name, f"the peers sample {rate:.0%} too", [results[0], *results[3:]])
    params: dict[str, Any] = {"n_estimators": 2000, "early_stopping_rounds": 20}
    models = [DMLClassifier(**params), *peers(**params)]
    results = measure(models, table, test, runs, dense_table(rows // 4, 1))
    stopping_ratio = report(name, "early stopping, CPU time", results, beside_lightgbm=True)
    return ratio <= LIMIT and stopping_ratio <= EARLY_STOPPING_LIMIT


def compare_sparse(runs: int) -> bool:
    results = measure([DMLClassifier(), *peers()], sparse_table(1), sparse_table(2), runs, None)
    return report("{:,} × {:,}, sparse".format(*SPARSE_SHAPE), "100 iterations", results) <= SPARSE_LIMIT


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=int, nargs="*", default=[1_000, 20_000, 300_000])
    parser.add_argument("--runs", type=int, default=3)
    arguments = parser.parse_args()
    # It is the only spelling that all three libraries accept.
    warnings.filterwarnings("ignore", "The argument 'eval_set' is deprecated")

    print(f"Median of {arguments.runs} runs\n")
    print("| Table | Fit | DML | LightGBM | XGBoost | Ratio | Log loss |")
    print("|---|---|---:|---:|---:|---:|---:|")
    are_within_limits = [compare_dense(rows, arguments.runs) for rows in arguments.rows]
    are_within_limits.append(compare_sparse(arguments.runs))
    return int(not all(are_within_limits))


if __name__ == "__main__":
    sys.exit(main())
