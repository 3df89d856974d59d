"""Pipelines that run as Python code answer as the pipeline itself does, and as MLflow's server does."""

import importlib
import sys

import cloudpickle
import dml
import lightgbm
import mlflow.pyfunc
import mlflow.sklearn
import numpy as np
import pandas as pd
import pytest
import requests
from sklearn.base import BaseEstimator, TransformerMixin
from sklearn.compose import ColumnTransformer, TransformedTargetRegressor
from sklearn.feature_extraction.text import TfidfVectorizer
from sklearn.linear_model import LogisticRegression, Ridge
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import FunctionTransformer, OneHotEncoder, StandardScaler
from test_mlflow_server import mlflow_server

RNG = np.random.default_rng(0)
X = pd.DataFrame({"a": RNG.random(200) * 100, "b": RNG.random(200) + 1})
Y = X["a"] / X["b"] + RNG.random(200)
CHURN = np.where(Y > 30, "left", "stayed")


class Ratio(TransformerMixin, BaseEstimator):
    def fit(self, X, y=None):
        return self

    def transform(self, X):
        return X.assign(ratio=X["a"] / X["b"])


PIPELINES = {
    "own": (make_pipeline(Ratio(), LogisticRegression(max_iter=500)), CHURN),
    "function": (make_pipeline(FunctionTransformer(np.log1p), Ridge()), Y),
    "target": (TransformedTargetRegressor(Ridge(), func=np.log1p, inverse_func=np.expm1), Y),
    "booster": (
        make_pipeline(StandardScaler(), lightgbm.LGBMRegressor(n_estimators=5, n_jobs=1, verbose=-1)),
        Y,
    ),
}


def invoke(url, rows):
    response = requests.post(f"{url}/invocations", json={"dataframe_records": rows.to_dict("records")})
    assert response.ok, response.text
    return response.json()["predictions"]


def assert_same(found, expected):
    if np.asarray(expected).dtype.kind == "f":
        np.testing.assert_allclose(found, expected, rtol=1e-12, strict=True)
    else:
        assert list(found) == list(expected)


def deploy(cluster, name, model, **options):
    return cluster.deployments.deploy(name, cluster.registry.register(name, model, **options)).wait()


@pytest.mark.parametrize("name", PIPELINES)
def test_a_pipeline_that_cannot_be_converted_is_served(allowing_python, name):
    pipeline, y = PIPELINES[name]
    expected = pipeline.fit(X, y).predict(X)
    with pytest.warns(dml.DMLWarning, match="runs as Python code"):
        deployment = deploy(allowing_python, name, pipeline, example=X)
    assert_same(deployment.predict(X[["b", "a"]])["prediction"].to_numpy(), expected)
    assert_same(invoke(f"{allowing_python.url}/v1/deployments/{name}", X), expected)
    kserve = requests.post(
        f"{allowing_python.url}/v1/models/{name}:predict", json={"instances": X.values.tolist()}
    )
    assert_same(kserve.json()["predictions"], expected)
    tensor = {"name": "x", "shape": X.shape, "datatype": "FP64", "data": X.values.ravel().tolist()}
    inference = requests.post(f"{allowing_python.url}/v2/models/{name}/infer", json={"inputs": [tensor]})
    assert_same(inference.json()["outputs"][0]["data"], expected)
    output = deployment.submit(X).to_pandas()
    assert_same(output["prediction"].to_numpy(), expected)
    if name == "own":
        np.testing.assert_allclose(output["probability_left"], pipeline.predict_proba(X)[:, 0])
    deployment.delete()


class Bands(mlflow.pyfunc.PythonModel):
    def predict(self, context, model_input, params=None):
        return pd.DataFrame(
            {
                "total": model_input["a"] + model_input["b"],
                "band": np.where(model_input["a"] > 50, "high", "low"),
            }
        )


@pytest.mark.parametrize("name", ["pyfunc", "probabilities", *PIPELINES])
def test_an_mlflow_directory_answers_as_mlflow_does(allowing_python, tmp_path, monkeypatch, request, name):
    monkeypatch.setenv("MLFLOW_DISABLE_TELEMETRY", "true")
    cloudpickle.register_pickle_by_value(sys.modules[__name__])
    request.addfinalizer(lambda: cloudpickle.unregister_pickle_by_value(sys.modules[__name__]))
    saved = tmp_path / "model"
    options = {"input_example": X[:5], "pip_requirements": []}
    if name == "pyfunc":
        mlflow.pyfunc.save_model(saved, python_model=Bands(), **options)
    else:
        pipeline, y = PIPELINES.get(name, PIPELINES["own"])
        options["pyfunc_predict_fn"] = "predict_proba" if name == "probabilities" else "predict"
        mlflow.sklearn.save_model(pipeline.fit(X, y), saved, serialization_format="cloudpickle", **options)
    # This environment has only the part of MLflow that both servers need.
    (saved / "requirements.txt").unlink()
    deployment = deploy(allowing_python, f"mlflow-{name}", saved)
    with mlflow_server(saved) as url:
        # NumPy's sums differ in their last bit with a frame's layout in memory.
        assert_same(
            invoke(f"{allowing_python.url}/v1/deployments/mlflow-{name}", X[:20]), invoke(url, X[:20])
        )
    deployment.delete()


def test_an_embedded_cluster_runs_a_pipeline_with_its_own_module_and_any_columns(
    tmp_path, monkeypatch, customers
):
    (tmp_path / "my_features.py").write_text(
        "def add(X):\n    return X.assign(month=X['joined'].dt.month.fillna(0), spend=X['spend'].fillna(0))\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    rows, y = customers
    encode = ColumnTransformer(
        [
            ("labels", OneHotEncoder(handle_unknown="ignore"), ["plan", "region"]),
            ("numbers", "passthrough", ["month", "spend"]),
        ]
    )
    own = FunctionTransformer(importlib.import_module("my_features").add)
    pipeline = make_pipeline(own, encode, LogisticRegression()).fit(rows, y)
    with dml.local() as cluster:
        deployment = deploy(cluster, "m", pipeline, example=rows, spec={"runtime": "python"})
        np.testing.assert_allclose(
            deployment.predict(rows)["probability_left"], pipeline.predict_proba(rows)[:, 0]
        )
        with pytest.warns(dml.DMLWarning, match="with a zone"):
            deployment.predict(
                [{"plan": "1.1", "region": "EU", "joined": "2026-01-31T23:30-05:00", "spend": 1}]
            )

        # Another client cannot make this interpreter run its code.
        (tmp_path / "model.py").write_text(f"open({str(tmp_path / 'ran')!r}, 'w')")
        other = dml.Cluster(cluster.url)
        with pytest.raises(dml.OperationFailed, match="its own interpreter"):
            deploy(other, "other", tmp_path / "model.py", spec={"columns": ["a"]})
        assert not (tmp_path / "ran").exists()


def test_a_pipeline_for_texts_takes_one_column(allowing_python):
    texts = ["late and broken", "fast and fine", "broken again", "fine, thanks"]
    pipeline = make_pipeline(TfidfVectorizer(), LogisticRegression()).fit(texts, [0, 1, 0, 1])
    texts[0] = ""
    deployment = deploy(allowing_python, "texts", pipeline, example=texts, spec={"runtime": "python"})
    found = invoke(f"{allowing_python.url}/v1/deployments/texts", pd.DataFrame({"text": texts}))
    assert found == list(pipeline.predict(texts))
    deployment.delete()
