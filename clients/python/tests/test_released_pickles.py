"""Estimators that a release pickled still load, and give that release's results."""

import gzip
import json
import pathlib
import pickle

import numpy as np
import pandas as pd
import pytest

FIXTURES = pathlib.Path(__file__).parents[3] / "tests/compat/release/0.3.0/fixtures"
# The value of each expression in `model` and `rows`, by file.
EXPECTED = json.loads(gzip.decompress((FIXTURES / "expected.json.gz").read_bytes()))["pickles"]


@pytest.mark.parametrize("file", EXPECTED)
def test_a_pickle_gives_the_same_results(file: str) -> None:
    model = pickle.loads((FIXTURES / "models" / file).read_bytes())
    rows = pd.read_csv(FIXTURES / "tables/loans-new.csv")
    for expression, recorded in EXPECTED[file].items():
        actual = np.asarray(eval(expression, {"model": model, "rows": rows}))
        if np.asarray(recorded).dtype.kind == "f":
            assert actual == pytest.approx(np.asarray(recorded), rel=1e-9, abs=1e-12), expression
        else:
            assert actual.tolist() == recorded, expression
