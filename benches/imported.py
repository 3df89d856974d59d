"""Compares `dml.load` with LightGBM, XGBoost and CatBoost, on their own model files and the same threads.

Needs the package `dml-cluster`, pandas and the three libraries. A speedup above 1 means that DML is faster.
"""

from __future__ import annotations

import argparse
import functools
import pathlib
import statistics
import tempfile
import time
from collections.abc import Callable
from typing import Any

import catboost
import dml._native
import lightgbm
import numpy as np
import pandas as pd
import xgboost

Predict = Callable[[Any], Any]

COLUMNS = [f"c{at}" for at in range(28)]
FILES = {"LightGBM": "model.txt", "XGBoost": "model.ubj", "CatBoost": "model.cbm"}
ROUNDS = 5


def table(rows: int, seed: int) -> tuple[pd.DataFrame, np.ndarray]:
    """Returns a noisy regression problem, whose trees grow to their full size."""
    rng = np.random.default_rng(seed)
    x = rng.normal(size=(rows, len(COLUMNS))).astype("float32")
    y = np.sin(x).sum(axis=1) + x[:, 0] * x[:, 1] + rng.normal(size=rows)
    x[:, :4][rng.random((rows, 4)) < 0.05] = np.nan
    return pd.DataFrame(x, columns=COLUMNS), y


def train(library: str, rows: int, trees: int, threads: int, file: pathlib.Path) -> Predict:
    """Saves a model with the library's default tree shape, and returns its fastest way to predict."""
    X, y = table(rows, 0)
    if library == "LightGBM":
        params = {"learning_rate": 0.02, "num_threads": threads, "verbose": -1}
        lightgbm.train(params, lightgbm.Dataset(X, y), trees).save_model(file)
        return functools.partial(lightgbm.Booster(model_file=file).predict, num_threads=threads)
    if library == "XGBoost":
        booster = xgboost.train({"eta": 0.02, "nthread": threads}, xgboost.DMatrix(X, y), trees)
        booster.save_model(file)
        return booster.inplace_predict
    model = catboost.CatBoostRegressor(
        trees, 0.02, thread_count=threads, verbose=0, allow_writing_files=False
    )
    model.fit(X, y).save_model(str(file))
    return functools.partial(model.predict, thread_count=threads)


def compile_model(compiler: str, file: pathlib.Path, threads: int) -> Predict:
    if compiler == "lleaves":
        import lleaves

        model = lleaves.Model(str(file))
        model.compile()
        return functools.partial(model.predict, n_jobs=threads)
    import tl2cgen
    import treelite

    library = file.with_suffix(".so")
    tl2cgen.export_lib(treelite.frontend.load_lightgbm_model(file), "gcc", library, {"parallel_comp": 32})
    predictor = tl2cgen.Predictor(library, nthread=threads)
    return lambda rows: predictor.predict(tl2cgen.DMatrix(np.asarray(rows, dtype="float64"))).ravel()


def compare(name: str, rival: Predict, own: Predict, frame: pd.DataFrame) -> None:
    """Prints the median time per row of each side. They take turns, so other load affects both."""
    inputs: dict[str, list[Any]] = {
        "array": [np.ascontiguousarray(frame)],
        "frame": [frame],
        "one row": [frame.iloc[[at]] for at in range(100)],
    }
    for form, calls in inputs.items():
        np.testing.assert_allclose(own(calls[0]), rival(calls[0]), rtol=1e-5, atol=1e-5)
        rounds = [(microseconds(rival, calls), microseconds(own, calls)) for _ in range(ROUNDS)]
        theirs, ours = map(statistics.median, zip(*rounds, strict=True))
        print(f"| {name} | {form} | {theirs:.2f} | {ours:.2f} | {theirs / ours:.2f} |", flush=True)


def microseconds(predict: Predict, calls: list[Any]) -> float:
    start = time.perf_counter()
    for rows in calls:
        predict(rows)
    return (time.perf_counter() - start) * 1e6 / sum(map(len, calls))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="use a tenth of the rows")
    parser.add_argument("--threads", type=int, default=1)
    parser.add_argument("--trees", type=int, nargs="+", default=[100, 2000])
    parser.add_argument("--compiled", choices=["lleaves", "tl2cgen"], help="also compile LightGBM's model")
    arguments = parser.parse_args()
    scale = 1 if arguments.quick else 10
    print("| Library, trees | Input | Library (µs/row) | DML (µs/row) | Speedup |\n|---|---|--:|--:|--:|")
    for trees in arguments.trees:
        frame, _ = table(scale * (50_000 if trees <= 200 else 5_000), 1)
        for library, name in FILES.items():
            with tempfile.TemporaryDirectory() as directory:
                file = pathlib.Path(directory, name)
                rivals = {library: train(library, scale * 3_000, trees, arguments.threads, file)}
                if arguments.compiled and library == "LightGBM":
                    rivals[arguments.compiled] = compile_model(arguments.compiled, file, arguments.threads)
                spec = {"missing": None} if library == "XGBoost" else None
                own = dml.load(file, spec=spec, threads=arguments.threads)
                for rival, predict in rivals.items():
                    compare(f"{rival}, {trees}", predict, own.predict, frame)


if __name__ == "__main__":
    main()
