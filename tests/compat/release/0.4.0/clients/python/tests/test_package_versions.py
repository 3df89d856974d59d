"""Features and faults of particular versions of other packages."""

import importlib

import dml
import numpy as np
import pandas as pd
import pytest
import xgboost
from sklearn.linear_model import LinearRegression

XGBOOST = tuple(map(int, xgboost.__version__.split(".")[:2]))


@pytest.mark.skipif(XGBOOST < (3, 4), reason="needs `.ci/run --full newest-python`")
@pytest.mark.parametrize("params", [{}, {"objective": "reg:expectileerror", "expectile_alpha": 0.8}])
def test_xgboost_files_with_expectiles_and_any_categories(params):
    rng = np.random.default_rng(0)
    rows = pd.DataFrame({"city": pd.Categorical(rng.choice(["São Paulo", "Oslo", "東京"], 200))})
    data = xgboost.DMatrix(rows, rows["city"].cat.codes * 3 + rng.random(200), enable_categorical=True)
    booster = xgboost.train({"nthread": 1, **params}, data, 5)
    model = dml.load(bytes(booster.save_raw("json")), spec={"missing": None})
    np.testing.assert_allclose(model.predict(rows.astype(str)), booster.predict(data), rtol=1e-5)


def test_a_converter_that_cannot_be_imported_names_working_versions(remote, monkeypatch):
    def import_module(name, package=None, original=importlib.import_module):
        if name == "skl2onnx":
            raise ImportError("cannot import name 'PassiveAggressiveClassifier'")
        return original(name, package)

    monkeypatch.setattr(importlib, "import_module", import_module)
    rows = np.eye(3)
    with pytest.raises(ImportError, match="scikit-learn<1.10"):
        remote.registry.register("unconverted", LinearRegression().fit(rows, [1, 2, 3]), example=rows)
