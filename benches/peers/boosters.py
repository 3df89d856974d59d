"""The contenders of end_to_end.py.

Each reads a CSV file, fits on 80% of its rows and scores the rest. After the clock has stopped, it scores a
test file that is the same for all. Each needs a new process and imports only its own libraries, because peak
memory is counted per process and inherited by child processes.
"""

import resource
import subprocess
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path

import numpy as np
from shapes import TARGET, Shape

THREADS = 2

Predictor = Callable[[np.ndarray], np.ndarray]


@dataclass(frozen=True)
class Cost:
    wall_seconds: float
    cpu_seconds: float
    peak_mib: float


@dataclass(frozen=True)
class Run:
    cost: Cost
    log_loss: float


def start_clock(who: int) -> Callable[[], Cost]:
    """Returns a function that gives the cost since this call. `who` is the argument of `getrusage`."""
    start = time.perf_counter()
    before = resource.getrusage(who)

    def stop() -> Cost:
        after = resource.getrusage(who)
        cpu_seconds = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
        return Cost(time.perf_counter() - start, cpu_seconds, after.ru_maxrss / 1024)

    return stop


def log_loss(probabilities: np.ndarray, labels: np.ndarray) -> float:
    if probabilities.ndim == 1:
        probabilities = np.column_stack([1 - probabilities, probabilities])
    return float(-np.log(probabilities[np.arange(len(labels)), labels]).mean())


def run_dml(program: str, shape: Shape, table: Path, test: Path) -> Run:
    """Runs `dml train` with an empty data directory."""
    size = f"n_estimators={shape.iterations},max_leaves={shape.leaves},learning_rate={shape.learning_rate}"
    options = ["--target", TARGET, "--task", "classification", "--holdout", "0.2", "--name", "benchmark"]
    with tempfile.TemporaryDirectory(dir=table.parent) as directory:

        def dml(*arguments: str | Path) -> None:
            command = [program, "--data", f"{directory}/data", *arguments]
            process = subprocess.run(command, capture_output=True, text=True)
            if process.returncode != 0:
                raise RuntimeError(f"dml exited with {process.returncode}: {process.stderr[-500:]}")

        stop_clock = start_clock(resource.RUSAGE_CHILDREN)
        dml("train", table, *options, "--model", f"gradient_boosting:{size}")
        cost = stop_clock()
        output = Path(directory, "predictions.csv")
        dml("predict", "benchmark", test, "--keep", TARGET, "--output", output)
        predictions = np.genfromtxt(output, delimiter=",", names=True)
    probabilities = np.column_stack([predictions[f"probability_{label}"] for label in range(shape.classes)])
    return Run(cost, log_loss(probabilities, predictions[TARGET].astype(int)))


def fit_lightgbm(shape: Shape, rate: float, features: np.ndarray, labels: np.ndarray) -> Predictor:
    import lightgbm

    params = {
        "objective": "binary",
        "num_leaves": shape.leaves,
        "learning_rate": shape.learning_rate,
        "lambda_l2": 1,
        "num_threads": THREADS,
        "verbose": -1,
    }
    if shape.classes > 2:
        params.update(objective="multiclass", num_class=shape.classes)
    if rate < 1:
        params.update(data_sample_strategy="goss", top_rate=rate / 2, other_rate=rate / 2)
    categorical = list(range(shape.numeric, features.shape[1]))
    dataset = lightgbm.Dataset(features, labels, categorical_feature=categorical)
    model = lightgbm.train(params, dataset, shape.iterations)
    return lambda rows: np.asarray(model.predict(rows, num_threads=THREADS))


def fit_xgboost(shape: Shape, rate: float, features: np.ndarray, labels: np.ndarray) -> Predictor:
    import xgboost

    params = {
        "objective": "binary:logistic",
        "grow_policy": "lossguide",
        "max_depth": 0,
        "max_leaves": shape.leaves,
        "learning_rate": shape.learning_rate,
        "subsample": rate,
        "nthread": THREADS,
    }
    if shape.classes > 2:
        params.update(objective="multi:softprob", num_class=shape.classes)
    # XGBoost skips zeros only if they are declared missing.
    missing = 0 if shape.is_sparse else np.nan
    types = ["q"] * shape.numeric + ["c"] * len(shape.categories)
    matrix = xgboost.QuantileDMatrix(
        features, labels, missing=missing, feature_types=types, enable_categorical=True, nthread=THREADS
    )
    model = xgboost.train(params, matrix, shape.iterations)
    return lambda rows: np.asarray(model.inplace_predict(rows, missing=missing))


PEERS = {"LightGBM": fit_lightgbm, "XGBoost": fit_xgboost}


def run_peer(name: str, rate: float, shape: Shape, table: Path, test: Path) -> Run:
    """Runs polars and one of `PEERS`. The time excludes starting Python and importing them.

    Each tree gets the share `rate` of the rows, which LightGBM draws by GOSS, and XGBoost uniformly.
    """
    import polars as pl

    import_module(name.lower())
    schema: dict[str, pl.DataType] = {f"x{index}": pl.Float32() for index in range(shape.numeric)}
    # Each column has a dictionary of its own, which both files share while a frame refers to it.
    schema |= {f"c{index}": pl.Categorical(f"c{index}") for index in range(len(shape.categories))}
    dictionaries = []

    def read(path: Path) -> tuple[np.ndarray, np.ndarray]:
        rows = pl.read_csv(path, schema_overrides=schema)
        dictionaries.append(rows.clear())
        features = rows.select(pl.exclude(TARGET).to_physical().cast(pl.Float32))
        return features.to_numpy(order="c"), rows[TARGET].to_numpy()

    stop_clock = start_clock(resource.RUSAGE_SELF)
    features, labels = read(table)
    cut = len(labels) * 4 // 5
    predict = PEERS[name](shape, rate, features[:cut], labels[:cut])
    log_loss(predict(features[cut:]), labels[cut:])
    cost = stop_clock()
    features, labels = read(test)
    return Run(cost, log_loss(predict(features), labels))
