"""Prediction intervals of models and estimators."""

import dml
import numpy as np
import pandas as pd
import pytest
from dml.sklearn import DMLRegressor
from sklearn.datasets import make_friedman1

pytestmark = pytest.mark.filterwarnings("ignore::dml.DMLWarning")


def table(seed: int) -> pd.DataFrame:
    random = np.random.default_rng(seed)
    x = random.uniform(1, 10, 10_000)
    return pd.DataFrame({"x": x, "y": 5 * x + random.normal(0, x)})


def test_intervals_cover_new_rows(remote: dml.Cluster) -> None:
    model = remote.train(table(0), "y", "linear").wait().best
    new = table(1)
    for result in (model.predict(new, interval=0.9), model.predict_dataset(new, interval=0.9).to_pandas()):
        assert 0.88 <= new["y"].between(result["lower"], result["upper"]).mean() <= 0.93


def test_the_intervals_of_an_estimator_follow_the_noise(remote: dml.Cluster) -> None:
    rows = table(0)
    estimator = DMLRegressor("linear", cluster=remote).fit(rows[["x"]], rows["y"])
    lower, upper = estimator.predict_interval(pd.DataFrame({"x": [2.5, 8.5]})).T
    assert upper - lower == pytest.approx(2 * 1.645 * np.array([2.5, 8.5]), rel=0.3)


def test_the_default_folds_cover_a_model_that_improves_with_more_rows(remote: dml.Cluster) -> None:
    X, y = make_friedman1(10_000, 5, noise=0.2, random_state=0)
    estimator = DMLRegressor("decision_tree", cluster=remote).fit(X[:4000], y[:4000])
    lower, upper = estimator.predict_interval(X[4000:]).T
    assert 0.88 <= np.mean((lower <= y[4000:]) & (y[4000:] <= upper)) <= 0.93
    with pytest.warns(dml.DMLWarning, match="too wide"):
        estimator.set_params(folds=2).fit(X[:100], y[:100]).predict_interval(X[:1])
