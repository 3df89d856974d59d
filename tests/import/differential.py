"""Compares `dml predict` with the installed LightGBM, XGBoost and CatBoost. It also runs on Python 3.9."""

import argparse
import json
import subprocess
import sys
from contextlib import redirect_stdout
from importlib import import_module
from io import StringIO
from pathlib import Path

import numpy as np
import pandas as pd
from import_cases import Case

LIBRARIES = ["lightgbm", "xgboost", "catboost"]
TOLERANCE = 1e-5
EXPLAINED_ROWS = 8


def predict(dml: Path, case: Case, file: Path, rows: pd.DataFrame, *options: str) -> pd.DataFrame:
    folder = file.parent
    # The reversed order checks that columns are matched by name.
    rows[rows.columns[::-1]].to_csv(folder / "rows.csv", index=False)
    command = [str(dml), "predict", str(file), "rows.csv", "-o", "out.csv", *options]
    if case.spec:
        (folder / "spec.json").write_text(json.dumps(case.spec))
        command += ["--spec", "spec.json"]
    result = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=120)
    assert result.returncode == 0, f"{file.name}: {result.stderr}"
    return pd.read_csv(folder / "out.csv")


def check_predictions(dml: Path, case: Case, file: Path) -> None:
    out = predict(dml, case, file, case.rows)
    expected = case.predictions.reshape(len(case.rows), -1)
    assert np.ptp(expected, axis=0).any(), "a constant model tests nothing"
    columns = [f"probability_{label}" for label in case.labels] or ["prediction"]
    actual = out[columns].to_numpy()
    np.testing.assert_allclose(
        actual[:, -expected.shape[1] :], expected, rtol=TOLERANCE, equal_nan=False, err_msg=file.name
    )
    if case.labels:
        chosen = [case.labels.index(str(label)) for label in out["prediction"]]
        np.testing.assert_array_equal(actual[out.index, chosen], actual.max(axis=1), "the predicted class")


def check_shap(dml: Path, case: Case, file: Path) -> None:
    if case.shap is None:
        return
    out = predict(dml, case, file, case.rows.head(EXPLAINED_ROWS), "--explain")
    columns = [f"contribution_{name}" for name in case.rows] + ["base_value"]
    scores = (
        [case.labels.index(str(label)) for label in out["explained_class"]] if len(case.labels) > 2 else [0]
    )
    expected = case.shap.reshape(len(case.rows), -1, len(columns))[np.arange(EXPLAINED_ROWS), scores]
    # Contributions are differences, so their error is relative to the largest.
    error = TOLERANCE * float(np.abs(expected).max())
    np.testing.assert_allclose(
        out[columns], expected, atol=error, equal_nan=False, err_msg=f"SHAP of {file.name}"
    )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dml", type=Path)
    parser.add_argument("work", type=Path)
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=20, help="models per library")
    parser.add_argument("--library", choices=LIBRARIES, action="append")
    args = parser.parse_args()
    dml = args.dml.resolve()
    failed = False
    for library in args.library or LIBRARIES:
        name = f"{library} {import_module(library).__version__}"
        agreeing = 0
        for seed in range(args.first, args.first + args.count):
            folder = args.work.resolve() / f"{library}-{seed}"
            folder.mkdir(parents=True, exist_ok=True)
            with redirect_stdout(StringIO()):
                case = import_module(f"{library}_cases").case(seed, folder)
            try:
                for file in case.files:
                    check_predictions(dml, case, file)
                check_shap(dml, case, case.files[seed // 4 % len(case.files)])
                agreeing += 1
            except (AssertionError, KeyError) as error:
                failed = True
                print(f"FAILED {name}, seed {seed}, {case.settings}: {error}")
        print(f"{name}: {agreeing} of {args.count} models agree")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
