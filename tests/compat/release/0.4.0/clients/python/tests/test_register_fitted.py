"""Registration of other libraries' fitted models, against their own predictions."""

import json
import os
import urllib.request

import catboost
import dml
import lightgbm
import numpy as np
import pandas as pd
import pytest
import xgboost
from sklearn.base import clone
from sklearn.compose import make_column_transformer
from sklearn.impute import SimpleImputer
from sklearn.linear_model import LinearRegression, LogisticRegression
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import OneHotEncoder, OrdinalEncoder, StandardScaler

rng = np.random.default_rng(0)
X = pd.DataFrame(
    {
        "monthly spend": rng.random(200),
        "visits": rng.integers(0, 5, 200),
        "plan": pd.Categorical(rng.choice(["pro", "basic"], 200), ["pro", "basic"]),
    }
)
Y = X["monthly spend"] + X.visits / 4 + X.plan.cat.codes
CHURN = np.where(Y > Y.median(), "left", "stayed")
NUMBERS = X.drop(columns="plan")
LIGHTGBM = {"n_estimators": 5, "n_jobs": 1, "verbose": -1}
XGBOOST = {"n_estimators": 5, "n_jobs": 1, "enable_categorical": True}
CATBOOST = {"iterations": 5, "thread_count": 1, "cat_features": ["plan"], "allow_writing_files": False}


def pipeline():
    columns = make_column_transformer((StandardScaler(), list(NUMBERS)), (OneHotEncoder(), ["plan"]))
    return make_pipeline(columns, LogisticRegression())


@pytest.mark.parametrize(
    "model, y",
    [
        (lightgbm.LGBMClassifier(**LIGHTGBM), CHURN),
        (xgboost.XGBClassifier(**XGBOOST), Y.astype(int)),
        (catboost.CatBoostClassifier(**CATBOOST), CHURN),
        (pipeline(), CHURN),
    ],
)
def test_a_classifier_keeps_its_columns_and_classes(remote, model, y):
    model.fit(X, y)
    found = remote.registry.register("fitted", model, example=X.iloc[:50, ::-1]).model.predict(X)
    probabilities = found[[f"probability_{label}" for label in model.classes_]]
    np.testing.assert_allclose(probabilities, model.predict_proba(X), atol=1e-5)


@pytest.mark.parametrize(
    "model, rows",
    [
        (xgboost.XGBRegressor(missing=2, **XGBOOST), X),
        (catboost.CatBoostRegressor(**CATBOOST), X),
        (make_pipeline(StandardScaler(), LinearRegression()), NUMBERS),
    ],
)
def test_a_regressor_keeps_its_predictions(remote, model, rows):
    version = remote.registry.register("fitted", model.fit(rows, Y), example=rows[:50])
    np.testing.assert_allclose(version.model.predict(rows)["prediction"], model.predict(rows), atol=1e-5)


@pytest.mark.parametrize("model", [lightgbm.LGBMClassifier(**LIGHTGBM), pipeline()])
def test_a_classifier_keeps_a_declared_rule(remote: dml.Cluster, model: object) -> None:
    fitted = clone(model).fit(X, CHURN)
    version = remote.registry.register("ruled", fitted, example=X[:50], positive="left", threshold=0.35)
    assert (version.rule["positive"], version.rule["threshold"]) == ("left", 0.35)
    expected = np.where(fitted.predict_proba(X)[:, 0] >= 0.35, "left", "stayed")
    np.testing.assert_array_equal(version.model.predict(X)["prediction"], expected)


@pytest.mark.parametrize(
    "encoder",
    [
        OneHotEncoder(handle_unknown="ignore"),
        OrdinalEncoder(encoded_missing_value=-5),
        make_pipeline(SimpleImputer(strategy="most_frequent"), OneHotEncoder()),
    ],
)
def test_a_pipeline_keeps_its_handling_of_missing_strings(remote, encoder):
    rows = X.assign(plan=X.plan.mask(X.visits == 4))
    model = make_pipeline(make_column_transformer((encoder, ["plan"])), LinearRegression()).fit(rows, Y)
    expected = model.predict(rows)
    version = remote.registry.register("fitted", model, example=rows.dropna())
    np.testing.assert_allclose(version.model.predict(rows)["prediction"], expected, atol=1e-5)
    np.testing.assert_array_equal(model.predict(rows), expected)


def test_missing_values_are_checked_even_if_the_example_has_none(remote):
    # The graph cannot tell an empty string from a missing one.
    rows = pd.DataFrame({"plan": ["", "pro", np.nan]})
    model = make_pipeline(OneHotEncoder(), LinearRegression()).fit(rows, [1, 2, 3])
    with pytest.warns(dml.DMLWarning, match="rows with missing values"):
        remote.registry.register("fitted", model, example=rows[:2])


def test_a_deployed_graph_finds_columns_with_surrounding_spaces(remote):
    rows = NUMBERS.add_prefix(" ")
    model = LinearRegression().fit(rows, Y)
    version = remote.registry.register("padded", model, example=rows)
    deployment = remote.deployments.deploy("padded", version).wait()
    np.testing.assert_allclose(deployment.predict(rows)["prediction"], model.predict(rows), atol=1e-5)
    deployment.delete()


def test_catboost_categories_that_look_missing_are_served_as_written(remote):
    rows = pd.DataFrame({"plan": ["nan", "None", "<NA>", "NaT", ""] * 4, "spend": 0.5})
    model = catboost.CatBoostRegressor(one_hot_max_size=9, **CATBOOST).fit(rows, [1, 2, 3, 4, 9] * 4)
    version = remote.registry.register("hashed", model, example=rows)
    deployment = remote.deployments.deploy("hashed", version).wait()
    body = json.dumps({"instances": rows.to_dict("records")}).encode()
    for path in ("models/hashed:predict", "deployments/hashed/invocations"):
        url = f"{os.environ['DML_TEST_URL']}/v1/{path}"
        request = urllib.request.Request(url, body, {"Content-Type": "application/json"})
        with urllib.request.urlopen(request) as response:
            np.testing.assert_allclose(json.load(response)["predictions"], model.predict(rows), 1e-5)
    deployment.delete()


def test_the_example_names_the_columns_of_a_booster(remote):
    matrix = xgboost.DMatrix(NUMBERS.to_numpy(), CHURN == "stayed")
    booster = xgboost.train({"objective": "binary:logistic", "nthread": 1}, matrix, 5)
    version = remote.registry.register(
        "fitted", booster, example=NUMBERS, spec={"labels": ["left", "stayed"]}
    )
    np.testing.assert_allclose(version.model.predict(X)["probability_stayed"], booster.predict(matrix), 1e-5)


@pytest.mark.parametrize("is_pure", [False, True])
def test_a_model_that_changes_is_not_registered(remote, request, monkeypatch, is_pure):
    if is_pure:
        request.getfixturevalue("without_program")
        monkeypatch.setattr("dml._loaded_model.HAS_MODULE", False)

    class Doubled(lightgbm.LGBMRegressor):
        def predict(self, X):
            return 2 * super().predict(X)

    with pytest.raises(ValueError, match="differs on 200 of 200"):
        remote.registry.register("changed", Doubled(**LIGHTGBM).fit(X, Y), example=X)
    assert not remote.registry.list("changed")


def test_a_loss_of_precision_is_found(remote):
    rows = NUMBERS + 1e9
    with pytest.raises(ValueError, match="32-bit floats"):
        remote.registry.register("changed", LinearRegression().fit(rows, Y), example=rows)


def test_bad_arguments_are_refused(remote):
    model = lightgbm.LGBMRegressor(**LIGHTGBM).fit(X, Y)
    with pytest.raises(ValueError, match="example=X"):
        remote.registry.register("changed", model)
    with pytest.raises(ValueError, match="lacks.*plan"):
        remote.registry.register("changed", model, example=NUMBERS)
    with pytest.raises(TypeError, match="StandardScaler"):
        remote.registry.register("changed", StandardScaler(), example=X)


@pytest.fixture
def publish(tmp_path, monkeypatch):
    """A function that registers a model directory in MLflow, and returns its URI."""
    monkeypatch.setenv("MLFLOW_DISABLE_TELEMETRY", "true")
    monkeypatch.setenv("MLFLOW_ALLOW_FILE_STORE", "true")
    for variable in ("MLFLOW_TRACKING_URI", "MLFLOW_REGISTRY_URI"):
        monkeypatch.setenv(variable, (tmp_path / "store").as_uri())
    import mlflow

    def publish(saved):
        client = mlflow.MlflowClient()
        client.create_registered_model("churn")
        version = client.create_model_version("churn", str(saved)).version
        client.set_registered_model_alias("churn", "champion", version)
        return "models:/churn@champion"

    return publish


def test_an_onnx_model_in_mlflow_is_compared(remote, tmp_path, publish):
    import mlflow.onnx
    import skl2onnx

    rows = NUMBERS.astype("float32")
    model = LogisticRegression().fit(rows, CHURN)
    saved = tmp_path / "model"
    signature = mlflow.models.infer_signature(rows)
    graph = skl2onnx.to_onnx(model, rows.to_numpy())
    mlflow.onnx.save_model(graph, saved, signature=signature, pip_requirements=[])
    uri = publish(saved)
    with pytest.raises(ValueError, match="differs on"):
        remote.registry.register("changed", uri, example=X, spec={"columns": list(rows)[::-1]})
    with pytest.warns(dml.DMLWarning, match="not compared"):
        remote.registry.register("fitted", uri, spec={"top_k": 1})
    found = remote.registry.register("fitted", uri, example=X).model.predict(X)
    np.testing.assert_allclose(found["probability_left"], model.predict_proba(rows)[:, 0], atol=1e-5)


def test_an_alias_in_mlflow(remote, tmp_path, publish):
    import mlflow.lightgbm

    model = lightgbm.LGBMClassifier(**LIGHTGBM).fit(NUMBERS, CHURN)
    saved = tmp_path / "model"
    mlflow.lightgbm.save_model(
        model, saved, input_example=NUMBERS[:20], pip_requirements=[], serialization_format="cloudpickle"
    )
    version = remote.registry.register("fitted", publish(saved))
    assert list(version.model.predict(X)["prediction"]) == list(model.predict(NUMBERS))
