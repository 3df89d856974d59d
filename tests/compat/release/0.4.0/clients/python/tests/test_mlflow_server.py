"""A deployment of an MLflow directory, against MLflow's own server for that directory."""

import contextlib
import importlib
import os
import signal
import socket
import subprocess
import sys
import time

import catboost
import lightgbm
import numpy as np
import onnx
import pandas as pd
import pytest
import requests
import xgboost

ROWS = pd.DataFrame(np.random.default_rng(0).random((200, 2)), columns=["a", "b"])
CATBOOST = {"iterations": 3, "thread_count": 1, "allow_writing_files": False, "verbose": 0}


def lightgbm_booster(y, **params):
    return lightgbm.train({"verbose": -1, "num_threads": 1, **params}, lightgbm.Dataset(ROWS, y), 3)


def xgboost_booster(y, **params):
    return xgboost.train({"nthread": 1, **params}, xgboost.DMatrix(ROWS, y), 3)


MODELS = {
    "lightgbm-binary": lambda y: lightgbm_booster(y > 0, objective="binary"),
    "lightgbm-multiclass": lambda y: lightgbm_booster(y, objective="multiclass", num_class=3),
    "xgboost-binary": lambda y: xgboost_booster(y > 0, objective="binary:logistic"),
    "xgboost-two-outputs": lambda y: xgboost_booster(y > 0, objective="multi:softprob", num_class=2),
    "xgboost-softmax": lambda y: xgboost_booster(y, objective="multi:softmax", num_class=3),
    "xgboost-estimator": lambda y: xgboost.XGBClassifier(n_estimators=3, n_jobs=1).fit(ROWS, y),
    "catboost-binary": lambda y: catboost.CatBoostClassifier(**CATBOOST).fit(ROWS, y % 2),
    "catboost-multiclass": lambda y: catboost.CatBoostClassifier(**CATBOOST).fit(ROWS, y),
    "catboost-regressor": lambda y: catboost.CatBoostRegressor(**CATBOOST).fit(ROWS, y),
}


@contextlib.contextmanager
def mlflow_server(directory):
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    url = f"http://127.0.0.1:{port}"
    serve = ["models", "serve", "--model-uri", directory, "--env-manager", "local", "--port", str(port)]
    environment = {**os.environ, "PATH": os.pathsep.join([os.path.dirname(sys.executable), os.defpath])}
    command = [sys.executable, "-m", "mlflow", *serve]
    with subprocess.Popen(command, cwd=directory.parent, env=environment, start_new_session=True) as server:
        try:
            deadline = time.monotonic() + 300
            while True:
                assert server.poll() is None and time.monotonic() < deadline
                with contextlib.suppress(requests.ConnectionError):
                    requests.get(f"{url}/ping").raise_for_status()
                    break
                time.sleep(0.2)
            yield url
        finally:
            os.killpg(server.pid, signal.SIGKILL)


@pytest.mark.parametrize("name", MODELS)
def test_the_route_answers_as_mlflow_does(remote, tmp_path, monkeypatch, name):
    monkeypatch.setenv("MLFLOW_DISABLE_TELEMETRY", "true")
    saved = tmp_path / "model"
    flavor = importlib.import_module(f"mlflow.{name.split('-')[0]}")
    flavor.save_model(MODELS[name]((ROWS["a"] * 3).astype(int)), str(saved), pip_requirements=[])
    deployment = remote.deployments.deploy(name, remote.registry.register(name, saved)).wait()

    def predict(url):
        response = requests.post(url, json={"dataframe_records": ROWS[:20].to_dict("records")})
        assert response.ok, response.text
        return np.array(response.json()["predictions"], dtype=float)

    with mlflow_server(saved) as url:
        expected = predict(f"{url}/invocations")
    cluster = os.environ["DML_TEST_URL"]
    found = predict(f"{cluster}/v1/deployments/{name}/invocations")
    np.testing.assert_allclose(found, expected, rtol=1e-5, strict=True)
    # KServe's clients may send the result of `DataFrame.to_dict()`.
    kserve = requests.post(f"{cluster}/v1/models/{name}:predict", json={"inputs": [ROWS[:20].to_dict()]})
    assert kserve.json()["predictions"] == (found[:, 0] if name == "catboost-multiclass" else found).tolist()
    deployment.delete()


def product(width):
    weights = onnx.numpy_helper.from_array(np.arange(2 * width, dtype=np.float32).reshape(2, width), "w")
    [x, y] = (
        onnx.helper.make_tensor_value_info(name, onnx.TensorProto.FLOAT, [None, columns])
        for name, columns in [("x", 2), ("y", width)]
    )
    return onnx.helper.make_graph(
        [onnx.helper.make_node("MatMul", ["x", "w"], ["y"])], "g", [x], [y], [weights]
    )


def classifier():
    """Returns a graph with the outputs that skl2onnx gives a classifier."""
    graph = product(2)
    score = onnx.helper.make_tensor_type_proto(onnx.TensorProto.FLOAT, [])
    scores = onnx.helper.make_map_type_proto(onnx.TensorProto.INT64, score)
    nodes = [
        onnx.helper.make_node("ArgMax", ["y"], ["label"], axis=1, keepdims=0),
        onnx.helper.make_node("ZipMap", ["y"], ["scores"], domain="ai.onnx.ml", classlabels_int64s=[0, 1]),
    ]
    outputs = [
        onnx.helper.make_tensor_value_info("label", onnx.TensorProto.INT64, [None]),
        onnx.helper.make_value_info("scores", onnx.helper.make_sequence_type_proto(scores)),
    ]
    return onnx.helper.make_graph([*graph.node, *nodes], "g", graph.input, outputs, graph.initializer)


GRAPHS = {"one-value": lambda: product(1), "three-values": lambda: product(3), "classifier": classifier}


@pytest.mark.parametrize("name", GRAPHS)
def test_an_onnx_directory_gives_mlflows_outputs(remote, tmp_path, monkeypatch, name):
    monkeypatch.setenv("MLFLOW_DISABLE_TELEMETRY", "true")
    opsets = [onnx.helper.make_opsetid("", 13), onnx.helper.make_opsetid("ai.onnx.ml", 1)]
    model = onnx.helper.make_model(GRAPHS[name](), ir_version=8, opset_imports=opsets)
    saved = tmp_path / "model"
    importlib.import_module("mlflow.onnx").save_model(model, str(saved), pip_requirements=[])
    rows = [[1.5, 2], [3, -4]]
    bodies = [{"dataframe_split": {"data": rows}}]
    if name != "classifier":
        bodies.append({"inputs": {"x": rows}})

    def predict(url):
        return [requests.post(url, json=body).json()["predictions"] for body in bodies]

    with mlflow_server(saved) as url:
        expected = predict(f"{url}/invocations")
    route = f"{os.environ['DML_TEST_URL']}/v1/deployments/{name}/invocations"
    deployment = remote.deployments.deploy(name, remote.registry.register(name, saved)).wait()
    assert predict(route) == expected
    if name == "classifier":
        plain = remote.registry.register(name, saved, spec={"default_output": "labels"})
        remote.deployments.deploy("plain", plain).wait()
        assert predict(route.replace(name, "plain")) == [[1, 0]]
        remote.deployments.get("plain").delete()
    deployment.delete()
