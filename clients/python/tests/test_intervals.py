"""Prediction intervals of models and estimators."""

import dml
import numpy as np
import pandas as pd
import pytest
from dml.sklearn import DMLRegressor

pytestmark = pytest.mark.filterwarnings("ignore::dml.DMLWarning")


def table(seed: int) -> pd.DataFrame:
    random = np.random.default_rng(seed)
    x = random.uniform(1, 10, 10_000)
    return pd.DataFrame({"x": x, "y": 5 * x + random.normal(0, x)})


def test_intervals_cover_new_rows(remote: dml.Cluster) -> None:
    model = remote.train(table(0), "y", "linear").wait().best
    new = table(1)
    for result in (model.predict(new, interval=0.9), model.predict_dataset(new, interval=0.9).to_pandas()):
        assert 0.88 <= new["y"].between(result["prediction_lower"], result["prediction_upper"]).mean() <= 0.93


def test_the_intervals_of_an_estimator_follow_the_noise(remote: dml.Cluster) -> None:
    rows = table(0)
    estimator = DMLRegressor("linear", cluster=remote).fit(rows[["x"]], rows["y"])
    lower, upper = estimator.predict_interval(pd.DataFrame({"x": [2.5, 8.5]})).T
    assert upper - lower == pytest.approx(2 * 1.645 * np.array([2.5, 8.5]), rel=0.3)
