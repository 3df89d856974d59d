"""Imported models are read by their declared types, and their outputs get truthful names."""

import graphs
import numpy as np
import onnx
import pandas as pd
import pytest
from server import assert_problem
from skl2onnx import to_onnx
from sklearn.calibration import CalibratedClassifierCV
from sklearn.cluster import KMeans
from sklearn.datasets import load_iris
from sklearn.ensemble import AdaBoostClassifier, BaggingClassifier, GradientBoostingClassifier
from sklearn.linear_model import LogisticRegression, Ridge
from sklearn.multiclass import OneVsRestClassifier
from sklearn.naive_bayes import GaussianNB
from sklearn.neighbors import KNeighborsClassifier
from sklearn.neural_network import MLPClassifier
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler
from sklearn.svm import SVC, LinearSVC

X, Y = load_iris(return_X_y=True)
X = X.astype(np.float32)
BINARY = Y // 2
ROW = {"inputs": X[:1].tolist()}

MODELS = {
    "ada": (AdaBoostClassifier(n_estimators=2), Y, "probability"),
    "bagging": (BaggingClassifier(n_estimators=2), Y, "probability"),
    "bayes": (GaussianNB(), Y, "probability"),
    "calibrated": (CalibratedClassifierCV(), BINARY, "probability"),
    "neighbors": (KNeighborsClassifier(), Y, "probability"),
    "network": (MLPClassifier(max_iter=3), BINARY, "probability"),
    "clusters": (KMeans(3), Y, "score"),
    "linear-svc": (LinearSVC(), Y, "score"),
    "normalized-margins": (OneVsRestClassifier(LinearSVC()), Y, "score"),
    "raw-boosting": (GradientBoostingClassifier(n_estimators=2), Y, "score"),
    "svc": (SVC(), BINARY, "score"),
}


def codes(response):
    assert response.ok, response.text
    return [note["code"] for note in response.json().get("notes", [])]


@pytest.mark.parametrize("name", MODELS)
def test_only_probabilities_are_called_probabilities(server, name):
    estimator, target, noun = MODELS[name]
    options = {"raw_scores": True} if name == "raw-boosting" else None
    server.deploy(name, to_onnx(estimator.fit(X, target), X[:1], options=options))
    predicted = server.predict(name, pd.DataFrame(X[:2], columns=list("abcd")))
    assert list(predicted) == ["prediction", *(f"{noun}_{label}" for label in np.unique(target))]
    assert ("raw-scores" in codes(server.get(f"/v1/deployments/{name}"))) == (noun == "score")
    path = f"/v1/deployments/{name}/invocations"
    assert isinstance(server.post(path, ROW).json()["predictions"][0], int)
    response = server.post(f"{path}?predict_method=predict_proba", ROW)
    if noun == "score":
        assert_problem(response, 422, "bad-field", "no class probabilities")
    else:
        assert sum(response.json()["predictions"][0]) == pytest.approx(1, abs=1e-4)


def test_string_labels_stay_strings(server):
    server.deploy("digit-labels", to_onnx(LogisticRegression(max_iter=500).fit(X, Y.astype(str)), X[:1]))
    assert server.post("/v1/deployments/digit-labels/invocations", ROW).json()["predictions"] == ["0"]


@pytest.mark.parametrize(("name", "spec"), [("named-text", {"columns": ["code"]}), ("unnamed-text", None)])
def test_text_reaches_a_string_input_as_written(server, name, spec):
    server.deploy(name, graphs.identity([None, 1], onnx.TensorProto.STRING), spec)
    table = pd.DataFrame({"code": ["1.10", "1.1", "2"]})
    assert list(server.predict(name, table)["prediction"]) == list(table["code"])


def test_columns_by_position_are_reported(server):
    model = graphs.linear(None, np.ones((2, 1), np.float32))
    assert codes(server.upload("unnamed", model.SerializeToString())) == ["columns-by-position"]
    assert "order" in server.dml("deploy", "unnamed@1").stderr
    path = "/v1/deployments/unnamed/predict"
    assert codes(server.post(path, {"rows": [{"b": 1, "a": 2}]})) == ["columns-by-position"]
    assert codes(server.post(path, {"rows": [[1, 2]]})) == []
    assert codes(server.post(path, {"rows": [{"0": 1, "1": 2}]})) == []


def export(server, name, *options):
    """Trains a model, deploys its export, and returns the warnings of the download and of the deployment."""
    server.dml("train", f"{name}.csv", "--target", "y", "--model", "ridge", "--name", name, *options)
    download = server.dml("model", "download", name, "--format", "onnx", "-o", f"{name}.onnx")
    return download.stderr, server.dml("deploy", f"{name}.onnx", "--name", f"{name}-export").stderr


def test_an_export_reports_its_feature_set(server):
    pd.DataFrame({"x": X[:, 0], "y": X[:, 2]}).to_csv(server.directory / "scaled.csv", index=False)
    server.dml("features", "put", "scaling", "select ln(x) as x, y from input", "--example", "scaled.csv")
    for warnings in export(server, "scaled", "--feature-set", "scaling"):
        assert "feature set 'scaling@1'" in warnings
    for format in ["native", "onnx", "json"]:
        assert "scaling@1" in server.get(f"/v1/models/scaled/download?format={format}").headers["dml-notes"]


def test_an_imported_export_keeps_its_missing_markers(server):
    table = pd.DataFrame({"x": np.where(Y == 1, -999, X[:, 0]), "k": X[:, 1], "y": X[:, 2]})
    table.to_csv(server.directory / "marked.csv", index=False)
    assert "markers" in export(server, "marked", "--missing=-999")[0]
    marked, missing = server.predict("marked-export", pd.DataFrame({"x": [-999, None], "k": 3}))["prediction"]
    assert marked == pytest.approx(missing)


def test_a_row_whose_output_is_not_finite_fails_alone(server):
    for name, model in [("nan-class", LogisticRegression()), ("nan-number", Ridge())]:
        graph = to_onnx(make_pipeline(StandardScaler(), model).fit(X, BINARY), X)
        server.deploy(name, graph, {"columns": list("abcd")})
        rows = pd.DataFrame(X[:3], columns=list("abcd"))
        rows.loc[1, "b"] = np.nan
        assert_problem(server.send_table(name, rows), 422, "inference-failed", "NaN")
        rows.to_csv(server.directory / "rows.csv", index=False)
        output = server.task(name, "rows.csv", "--max-failed", "0.5")
        assert list(output["prediction"].isna()) == list(output["error"].notna()) == [False, True, False]
    response = server.post("/v1/deployments/nan-class/invocations", {"inputs": [[1, None, 1, 1]]})
    assert response.status_code == 422


@pytest.mark.parametrize("file", ["tokens.ndjson", "tokens.csv"])
def test_a_task_takes_lists_of_any_length(server, file):
    info = onnx.helper.make_tensor_value_info
    nodes = [
        onnx.helper.make_node("Mul", ["ids", "mask"], ["kept"]),
        onnx.helper.make_node("Cast", ["kept"], ["floats"], to=onnx.TensorProto.FLOAT),
        onnx.helper.make_node("ReduceMean", ["floats"], ["mean"], axes=[1], keepdims=0),
    ]
    inputs = [info(name, onnx.TensorProto.INT64, ["batch", "sequence"]) for name in ("ids", "mask")]
    graph = onnx.helper.make_graph(nodes, "g", inputs, [info("mean", onnx.TensorProto.FLOAT, ["batch"])])
    server.deploy(
        "lists", onnx.helper.make_model(graph, opset_imports=[onnx.helper.make_opsetid("", 17)], ir_version=8)
    )
    ids = [[1, 2, 6], [4], [1.5, 2], [10, 20, 30], [7, 9]]
    rows = pd.DataFrame({"key": list("abcde"), "ids": ids, "mask": [[1] * len(each) for each in ids]})
    rows.to_json(server.directory / "tokens.ndjson", orient="records", lines=True)
    rows.to_csv(server.directory / "tokens.csv", index=False)
    output = server.task("lists", file, "--keep", "key", "--max-failed", "0.5")
    np.testing.assert_array_equal(output["prediction"], [3, 4, np.nan, 20, 8])
    assert list(output["key"]) == list("abcde") and "'ids'" in output["error"][2]
