"""Exports of scikit-learn, LightGBM and XGBoost give the outputs of onnxruntime."""

import json
import time

import graphs
import lightgbm
import numpy as np
import onnx
import onnxmltools
import pandas as pd
import pytest
import xgboost
from numpy.testing import assert_allclose, assert_array_equal
from onnxmltools.convert.common.data_types import FloatTensorType
from server import ROOT, assert_problem, reference, until
from skl2onnx import to_onnx
from sklearn.compose import make_column_transformer
from sklearn.ensemble import GradientBoostingRegressor, IsolationForest, RandomForestClassifier
from sklearn.linear_model import LinearRegression, LogisticRegression
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import OneHotEncoder, StandardScaler

PENGUINS = pd.read_csv(ROOT / "data/penguins.csv").dropna().reset_index(drop=True)
FEATURES = ["bill_length_mm", "bill_depth_mm", "flipper_length_mm"]
TABLE = PENGUINS[FEATURES]
X = TABLE.to_numpy(np.float32)
SPECIES = PENGUINS["species"].to_numpy(object)
NAMES, CODES = np.unique(SPECIES, return_inverse=True)
MASS = PENGUINS["body_mass_g"].to_numpy(np.float32)
INPUT = [("X", FloatTensorType([None, 3]))]


def forest(target, **options):
    return to_onnx(RandomForestClassifier(10, random_state=0).fit(X, target), X[:1], **options)


def from_lightgbm(estimator, target):
    return onnxmltools.convert_lightgbm(
        estimator(n_estimators=10, n_jobs=1, verbose=-1).fit(X, target), initial_types=INPUT
    )


def from_xgboost(estimator, target):
    return onnxmltools.convert_xgboost(
        estimator(n_estimators=10, n_jobs=1).fit(X, target), initial_types=INPUT
    )


CLASSIFIERS = {
    "string-labels": (lambda: forest(SPECIES), NAMES),
    "integer-labels": (lambda: forest(CODES * 10 - 10), [-10, 0, 10]),
    "no-zipmap": (lambda: forest(SPECIES, options={"zipmap": False}), NAMES),
    "lightgbm": (lambda: from_lightgbm(lightgbm.LGBMClassifier, SPECIES), NAMES),
    "lightgbm-binary": (lambda: from_lightgbm(lightgbm.LGBMClassifier, CODES % 2), [0, 1]),
    "xgboost": (lambda: from_xgboost(xgboost.XGBClassifier, CODES), [0, 1, 2]),
    "xgboost-binary": (lambda: from_xgboost(xgboost.XGBClassifier, CODES % 2), [0, 1]),
}

REGRESSORS = {
    "boosting": lambda: to_onnx(GradientBoostingRegressor(n_estimators=10).fit(X, MASS), X[:1]),
    "lightgbm-regressor": lambda: from_lightgbm(lightgbm.LGBMRegressor, MASS),
    "xgboost-regressor": lambda: from_xgboost(xgboost.XGBRegressor, MASS),
}


def assert_close(actual, expected):
    # The order in which trees are added depends on the number of threads.
    assert_allclose(actual, expected, rtol=1e-5, atol=1e-6)


def as_matrix(scores, classes):
    return np.array([[row[c] for c in classes] for row in scores]) if isinstance(scores, list) else scores


def assert_classified(predicted, outputs, classes):
    labels, scores = outputs.values()
    assert_array_equal(predicted["prediction"].astype(str), labels.astype(str))
    assert_close(predicted[[f"probability_{c}" for c in classes]], as_matrix(scores, classes))


@pytest.mark.parametrize("name", CLASSIFIERS)
def test_classifiers(server, name):
    export, classes = CLASSIFIERS[name]
    model = export()
    server.deploy(name, model)
    expected = reference(model, {"X": X})
    assert_classified(server.predict(name, TABLE), expected, classes)

    outputs = server.infer(name, {"X": X})
    label_name, scores_name = expected
    assert list(outputs) == list(expected)
    assert_array_equal(outputs[label_name], expected[label_name])
    assert_close(outputs[scores_name], as_matrix(expected[scores_name], classes))


@pytest.mark.parametrize("name", REGRESSORS)
def test_regressors(server, name):
    model = REGRESSORS[name]()
    server.deploy(name, model)
    [(output, expected)] = reference(model, {"X": X}).items()
    assert_close(server.predict(name, TABLE)["prediction"], expected.ravel())
    assert_close(server.infer(name, {"X": X})[output], expected)


def test_several_values_per_row(server):
    two_targets = to_onnx(LinearRegression().fit(X, np.c_[MASS, CODES]), X[:1])
    server.deploy("two-targets", two_targets)
    [expected] = reference(two_targets, {"X": X}).values()
    assert_allclose(
        server.predict("two-targets", TABLE)[["prediction_0", "prediction_1"]], expected, rtol=1e-3
    )

    outliers = to_onnx(IsolationForest(n_estimators=3).fit(X), X[:1], target_opset={"": 17, "ai.onnx.ml": 3})
    server.deploy("outliers", outliers)
    expected = reference(outliers, {"X": X})
    predicted = server.predict("outliers", TABLE)
    assert_array_equal(predicted["prediction"], expected["label"].ravel())
    assert_close(predicted["scores"], expected["scores"].ravel())


def test_a_pipeline_with_one_input_per_column(server):
    table = PENGUINS[["island", "sex", *FEATURES]].astype({"island": object, "sex": object})
    table = table.astype(dict.fromkeys(FEATURES, np.float32))
    encoder = make_column_transformer((OneHotEncoder(), ["island", "sex"]), (StandardScaler(), FEATURES))
    model = to_onnx(make_pipeline(encoder, LogisticRegression()).fit(table, SPECIES), table[:1])
    server.deploy("pipeline", model)
    inputs = {name: table[[name]].to_numpy() for name in table}
    expected = reference(model, inputs)
    # The table has more columns than the model, in another order.
    assert_classified(server.predict("pipeline", PENGUINS), expected, NAMES)
    assert_array_equal(server.infer("pipeline", inputs)["output_label"], expected["output_label"])

    assert_problem(server.send_table("pipeline", TABLE), 422, "missing-column", "island")
    unknown = PENGUINS.assign(island="Atlantis")
    assert_problem(server.send_table("pipeline", unknown), 422, "inference-failed", "Unknown Category")


def test_declared_columns_and_labels_with_missing_values(server):
    model = from_xgboost(xgboost.XGBClassifier, CODES)
    server.deploy("declared", model, {"columns": FEATURES}, labels=NAMES)
    table = PENGUINS[PENGUINS.columns[::-1]].copy()
    table.loc[::3, "bill_length_mm"] = np.nan
    codes, scores = reference(model, {"X": table[FEATURES].to_numpy(np.float32)}).values()
    assert_classified(server.predict("declared", table), {"labels": NAMES[codes], "scores": scores}, NAMES)


@pytest.mark.parametrize("batch", [1, 4])
def test_a_fixed_batch_size(server, batch):
    weights = np.array([[1], [-2], [0.5]], np.float32)
    server.deploy(f"batch-{batch}", graphs.linear(batch, weights))
    assert_close(server.predict(f"batch-{batch}", TABLE[:10])["prediction"], (X[:10] @ weights).ravel())


def test_a_model_that_dml_exported(server):
    server.dml(
        "train", ROOT / "data/penguins.csv", "--target", "species", "--model", "logistic", "--name", "own"
    )
    server.dml("model", "download", "own", "--format", "onnx", "-o", "exported.onnx")
    server.deploy("round-trip", onnx.load(server.directory / "exported.onnx"))
    table = pd.read_csv(ROOT / "data/penguins.csv")
    native = server.post("/v1/models/own/predict", table.to_csv(index=False), "text/csv").json()[
        "predictions"
    ]
    pd.testing.assert_frame_equal(server.predict("round-trip", table), pd.DataFrame(native))


def test_in_a_task_a_bad_row_fails_alone(server):
    model = from_lightgbm(lightgbm.LGBMClassifier, SPECIES)
    server.deploy("table-task", model, {"columns": FEATURES})
    table = PENGUINS.astype({"bill_depth_mm": object})
    table.loc[7, "bill_depth_mm"] = "deep"
    table.to_csv(server.directory / "rows.csv", index=False)
    output = server.task("table-task", "rows.csv")
    assert list(output.index[output["error"].notna()]) == [7]
    assert "bill_depth_mm" in output["error"][7]
    assert_classified(output.drop(7), reference(model, {"X": np.delete(X, 7, axis=0)}), NAMES)


@pytest.mark.parametrize(("name", "spec"), [("task-named", {"columns": FEATURES}), ("task-positional", None)])
def test_a_task_has_one_output_row_per_input_row(server, name, spec):
    server.deploy(name, from_lightgbm(lightgbm.LGBMClassifier, SPECIES), spec)
    rows = "id," + ",".join(FEATURES) + "\na,mm,mm,mm\nb,39.1,18.7,181\nc,46.1,13.2,211\n,,,\n"
    (server.directory / "gaps.csv").write_text(rows)
    output = server.task(name, "gaps.csv", "--keep", "id")
    assert list(output.columns[:4]) == ["id", "file", "row", "prediction"]
    assert list(output["prediction"].isna()) == list(output["error"].notna()) == [True, False, False, False]


def test_wrong_shapes_and_types_are_client_errors(server):
    server.deploy("strict", forest(SPECIES))
    for inputs, message in [
        ({"X": X[:, :2]}, "[-1, 3]"),
        ({"X": X[0]}, "[-1, 3]"),
        ({"X": X.astype(str).astype(object)}, "FP32"),
        ({"features": X}, "'X'"),
    ]:
        response = server.send_tensors("strict", inputs)
        assert response.status_code in (400, 422) and message in response.text, response.text
    assert_problem(server.send_table("strict", TABLE[FEATURES[:2]]), 422, "bad-tensor", "3 columns")
    response = server.send_table("strict", TABLE.assign(bill_depth_mm="deep"))
    assert (response.status_code, response.json()["column"]) == (422, "bill_depth_mm")
    assert_problem(server.send_table("strict", TABLE[:0]), 422, "header-only", "no rows")


def test_a_tabular_model_is_evaluated_thresholded_and_monitored(server):
    sex = PENGUINS["sex"].to_numpy(str)
    fitted = LogisticRegression(max_iter=1000).fit(X, sex)
    PENGUINS.to_csv(server.directory / "labeled.csv", index=False)
    server.dml("file", "put", "labeled.csv", "labeled.csv")
    server.register("ordinary", to_onnx(fitted, X[:1]), {"columns": FEATURES, "target": "sex"})
    server.dml("deploy", "ordinary@1", "--reference", "file:labeled.csv")

    report = server.post("/v1/models/ordinary@1/evaluate", {"dataset": "file:labeled.csv"}).json()
    assert report["accuracy"] == pytest.approx(fitted.score(X, sex))

    expected = fitted.classes_[(fitted.predict_proba(X)[:, 1] >= 0.8).astype(int)]
    path = "/v1/deployments/ordinary/predict?threshold=0.8"
    served = server.post(path, TABLE.to_csv(index=False), "text/csv").json()["predictions"]
    assert_array_equal([row["prediction"] for row in served], expected)
    for model in [["ordinary@1"], ["ordinary.onnx", "--spec", "ordinary.json"]]:
        server.dml("predict", *model, "labeled.csv", "--threshold", "0.8", "-o", "labels.csv")
        assert_array_equal(pd.read_csv(server.directory / "labels.csv")["prediction"], expected)

    deadline = time.monotonic() + 60
    while not (features := server.get("/v1/deployments/ordinary/drift").json()["items"][0]["features"]):
        assert time.monotonic() < deadline
        server.predict("ordinary", TABLE)
    assert {feature["name"] for feature in features} == set(FEATURES)


@pytest.mark.parametrize("labels", [["female", "male"], [-1, 7]])
def test_a_declared_threshold_decides_tables_tensors_and_tasks(server, labels):
    target = np.where(PENGUINS["sex"] == "female", *labels)
    fitted = LogisticRegression(max_iter=1000).fit(X, target)
    expected = np.where(fitted.predict_proba(X)[:, 0] >= 0.2, *labels).astype(str)
    assert (expected != fitted.predict(X).astype(str)).any()
    name = f"ruled{labels[1]}"
    rule = {"columns": FEATURES, "positive": str(labels[0]), "threshold": 0.2}
    server.deploy(name, to_onnx(fitted, X[:1]), rule)
    TABLE.to_csv(server.directory / "queries.csv", index=False)

    assert_array_equal(server.predict(name, TABLE)["prediction"].astype(str), expected)
    assert_array_equal(server.infer(name, {"X": X})["output_label"].astype(str), expected)
    assert_array_equal(server.task(name, "queries.csv")["prediction"].astype(str), expected)
    server.dml("predict", f"{name}@1", "queries.csv", "-o", "labels.csv")
    assert_array_equal(pd.read_csv(server.directory / "labels.csv")["prediction"].astype(str), expected)
    assert "only DML applies" in server.dml("model", "get", f"{name}@1", "-o", "copy.onnx").stderr


def test_converted_pandas_categories_get_a_warning(server):
    for dtype in ["category", "float"]:
        frame = pd.DataFrame({"plan": [10, 20, 30] * 100}).astype(dtype)
        fitted = lightgbm.LGBMRegressor(n_estimators=2, verbose=-1).fit(frame, [0, 1, 0] * 100)
        model = onnxmltools.convert_lightgbm(fitted, initial_types=[("plan", FloatTensorType([None, 1]))])
        notes = server.upload("coded", model.SerializeToString()).json().get("notes", [])
        assert any(note["code"] == "category-codes" for note in notes) == (dtype == "category")


def test_an_mlflow_directory_supplies_weights_and_column_names(server, tmp_path):
    model = graphs.linear(None, np.array([[1], [10]], np.float32))
    onnx.save(model, tmp_path / "model.onnx", save_as_external_data=True, size_threshold=0)
    (tmp_path / "MLmodel").write_text(
        "flavors: {onnx: {data: model.onnx}}\n"
        """signature: {inputs: '[{"type": "float", "name": "a"}, {"type": "float", "name": "b"}]'}"""
    )
    server.dml("deploy", tmp_path, "--name", "logged")
    assert list(server.predict("logged", pd.DataFrame({"b": [2], "a": [1]}))["prediction"]) == [21]


def test_tensors_are_logged_as_columns(server):
    model = to_onnx(LinearRegression().fit(X, MASS), X[:1])
    server.register("recorded", model)
    server.dml("deploy", "recorded@1", "--name", "recorded", "--log-predictions")
    request_id = server.send_tensors("recorded", {"X": X[:2]}).json()["id"]
    log = pd.DataFrame(server.get("/v1/deployments/recorded/log?format=json").json())
    assert list(log["prediction_id"]) == [f"{request_id}-1", f"{request_id}-2"]
    assert_close(log[["X_0", "X_1", "X_2"]], X[:2])
    assert_close(log["prediction"], reference(model, {"X": X[:2]})["variable"].ravel())


def test_a_shadow_and_a_comparison_have_the_errors_of_onnxruntime(server):
    models = {"champion": REGRESSORS["boosting"](), "challenger": REGRESSORS["xgboost-regressor"]()}
    for side, model in models.items():
        server.register(side, model, {"columns": FEATURES, "target": "mass"})
    server.dml("deploy", "champion@1", "--name", "trial", "--log-predictions", "--id-column", "id")
    server.dml("deploy", "challenger@1", "--name", "trial", "--shadow")
    table = TABLE.assign(id=range(len(TABLE)), mass=MASS)
    served = server.predict("trial", table.drop(columns="mass"))
    table.to_csv(server.directory / "labeled.csv", index=False)
    server.dml("deployment", "outcomes", "trial", "labeled.csv")

    path = "/v1/deployments/trial/comparison"
    until(lambda: server.get(path).json()["outcomes"] == len(table))
    offline = server.dml("--json", "model", "compare", "champion@1", "challenger@1", "--on", "labeled.csv")
    for side, model in models.items():
        [expected] = reference(model, {"X": X}).values()
        if side == "champion":
            assert_close(served["prediction"], expected.ravel())
        for comparison in [server.get(path).json(), json.loads(offline.stdout)]:
            assert_close(comparison["metrics"]["mae"][side], np.abs(expected.ravel() - MASS).mean())
