"""Starts `dml up` and deploys the models that the clients query."""

import contextlib
import io
import json
import os
import socket
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import onnx
import onnxruntime
import pandas as pd
import pytest
import requests
from onnx import TensorProto, helper
from PIL import Image

DATA = Path(__file__).parents[2] / "data"
PROGRAM = os.path.abspath(os.environ["DML_PROGRAM"])
MEASUREMENTS = ["bill_length_mm", "bill_depth_mm", "flipper_length_mm", "body_mass_g"]


@dataclass
class Server:
    address: str
    directory: Path
    scheme: str = "http"

    @property
    def url(self):
        return f"{self.scheme}://{self.address}"

    def dml(self, *arguments):
        identity = ["--identity", "secrets/admin.pem"] if self.scheme == "https" else []
        command = [PROGRAM, "--cluster", self.url, *identity, *map(str, arguments)]
        result = subprocess.run(command, cwd=self.directory, capture_output=True, text=True, timeout=300)
        assert result.returncode == 0, result.stderr
        return result.stdout.strip()

    def train_and_deploy(self, name, table, target, *options):
        self.dml("train", table, "--target", target, "--name", name, *options)
        self.dml("deploy", name, "--name", name)

    def register_and_deploy(self, name, file, *options):
        self.dml("model", "register", file, name, *options)
        self.dml("deploy", f"{name}@1", "--name", name)

    def predict(self, name, frame):
        """Returns the response of DML's own route, with which every client's result is compared."""
        url = f"{self.url}/v1/deployments/{name}/predict"
        headers = {"content-type": "text/csv", "accept": "application/json"}
        response = requests.post(url, data=frame.to_csv(index=False), headers=headers)
        assert response.ok, response.text
        predicted = pd.DataFrame(response.json()["predictions"])
        return predicted.pop("prediction").tolist(), predicted.to_numpy()


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"127.0.0.1:{probe.getsockname()[1]}"


@contextlib.contextmanager
def running(directory, *command):
    with open(directory / "log", "a") as log:
        process = subprocess.Popen(command, cwd=directory, stdout=log, stderr=log)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def wait_until_ready(server, process):
    verify = str(server.directory / "secrets/ca.pem") if server.scheme == "https" else True
    deadline = time.monotonic() + 120
    while process.poll() is None and time.monotonic() < deadline:
        with contextlib.suppress(requests.ConnectionError):
            if requests.get(f"{server.url}/readyz", verify=verify).ok:
                return
        time.sleep(0.1)
    pytest.fail((server.directory / "log").read_text())


@contextlib.contextmanager
def dml_up(directory, scheme, *options):
    server = Server(free_address(), directory, scheme)
    runtime = Path(onnxruntime.__file__).parent / "capi"
    command = [PROGRAM, *options, "up", "--listen", server.address, "--onnx-runtime", runtime]
    with running(directory, *command) as process:
        wait_until_ready(server, process)
        yield server


def save_graph(path, nodes, inputs, outputs):
    opsets = [helper.make_opsetid("", 17), helper.make_opsetid("ai.onnx.ml", 1)]
    graph = helper.make_graph(nodes, path.stem, inputs, outputs)
    onnx.save(helper.make_model(graph, opset_imports=opsets, ir_version=8), path)
    return path


def save_linear_classifier(path):
    """Saves the graph to which skl2onnx converts a logistic regression: one matrix in, a ZipMap out."""
    labels = [3, 5, 8]
    coefficients = [-0.9, 1.2, 0.0, 0.001, 0.8, 0.1, -0.05, -0.003, 0.1, -1.3, 0.05, 0.002]
    classifier = helper.make_node(
        "LinearClassifier",
        ["X"],
        ["output_label", "scores"],
        domain="ai.onnx.ml",
        classlabels_ints=labels,
        coefficients=coefficients,
        intercepts=[14.0, -15.0, 1.0],
        post_transform="SOFTMAX",
    )
    zipmap = helper.make_node(
        "ZipMap", ["scores"], ["output_probability"], domain="ai.onnx.ml", classlabels_int64s=labels
    )
    score = helper.make_tensor_type_proto(TensorProto.FLOAT, [])
    scores = helper.make_sequence_type_proto(helper.make_map_type_proto(TensorProto.INT64, score))
    outputs = [
        helper.make_tensor_value_info("output_label", TensorProto.INT64, [None]),
        helper.make_value_info("output_probability", scores),
    ]
    inputs = [helper.make_tensor_value_info("X", TensorProto.FLOAT, [None, 4])]
    return save_graph(path, [classifier, zipmap], inputs, outputs)


def save_color_classifier(path):
    """Saves an image model whose scores are the means of the red, green and blue channels."""
    mean = helper.make_node("ReduceMean", ["pixels"], ["scores"], axes=[2, 3], keepdims=0)
    inputs = [helper.make_tensor_value_info("pixels", TensorProto.FLOAT, [None, 3, 8, 8])]
    outputs = [helper.make_tensor_value_info("scores", TensorProto.FLOAT, [None, 3])]
    return save_graph(path, [mean], inputs, outputs)


@pytest.fixture(scope="session")
def server(tmp_path_factory):
    directory = tmp_path_factory.mktemp("plain")
    with dml_up(directory, "http") as server:
        boosting = ["--model", "gradient_boosting"]
        penguins = DATA / "penguins.csv"
        server.train_and_deploy("species", penguins, "species", *boosting)
        server.train_and_deploy("price", DATA / "houses.csv", "price", *boosting)
        numeric = ["--task", "classification", "--features", ",".join(MEASUREMENTS)]
        server.train_and_deploy("year", penguins, "year", *boosting, *numeric)

        server.register_and_deploy("linear", save_linear_classifier(directory / "linear.onnx"))
        server.dml("model", "download", "species", "--format", "onnx", "-o", "exported.onnx")
        server.register_and_deploy("exported", "exported.onnx")
        spec = {"image": {"resize": [8, 8]}, "labels": ["red", "green", "blue"]}
        (directory / "colors.json").write_text(json.dumps(spec))
        colors = save_color_classifier(directory / "colors.onnx")
        server.register_and_deploy("colors", colors, "--spec", "colors.json")
        yield server


@pytest.fixture(scope="session")
def secure_server(tmp_path_factory):
    """Returns a server that requires a token."""
    directory = tmp_path_factory.mktemp("tls")
    init = [PROGRAM, "cluster", "init", "--out", "secrets"]
    subprocess.run(init, cwd=directory, check=True, capture_output=True)
    with dml_up(directory, "https", "--identity", "secrets/cluster.pem") as server:
        features = ["--task", "classification", "--features", ",".join(MEASUREMENTS)]
        server.train_and_deploy(
            "year", DATA / "penguins.csv", "year", "--model", "gradient_boosting", *features
        )
        yield server


@pytest.fixture(scope="session", params=["--scope=read", "--deployment=year"])
def tls_server(secure_server, request):
    """Returns that server, its CA certificate, and a token that can query `year`."""
    token = secure_server.dml("token", "add", "reader", request.param)
    return secure_server, str(secure_server.directory / "secrets/ca.pem"), token


@pytest.fixture
def separate_nodes(tmp_path):
    """Returns a worker that serves `price`, and the process of its only db node."""
    programs = Path(PROGRAM).parent
    db_address = free_address()
    server = Server(free_address(), tmp_path)
    with (
        running(tmp_path, programs / "db", "--listen", db_address, "--data", "db") as db,
        running(tmp_path, programs / "worker", "--listen", server.address, "--join", db_address) as worker,
    ):
        wait_until_ready(server, worker)
        server.train_and_deploy("price", DATA / "houses.csv", "price", "--model", "ridge")
        yield server, db


@pytest.fixture
def penguins():
    """Returns the features of `species`. Text and numeric columns both have missing values."""
    return pd.read_csv(DATA / "penguins.csv").drop(columns="species")


@pytest.fixture
def measurements(penguins):
    """Returns the features of `year`. Without missing values, they are also those of `linear`."""
    return penguins[MEASUREMENTS]


@pytest.fixture
def houses():
    return pd.read_csv(DATA / "houses.csv").drop(columns="price")


@pytest.fixture
def linear_reference(server, measurements):
    """Returns an input of `linear`, with the labels and probabilities from onnxruntime."""
    matrix = measurements.dropna().to_numpy(np.float32)
    session = onnxruntime.InferenceSession(server.directory / "linear.onnx")
    labels, maps = session.run(None, {"X": matrix})
    assert len(set(labels)) == 3
    return matrix, labels, np.array([list(row.values()) for row in maps], np.float32)


@pytest.fixture
def images():
    """Returns a blue PNG file and a red JPEG file."""

    def encode(color, format):
        file = io.BytesIO()
        Image.new("RGB", (40, 30), color).save(file, format)
        return file.getvalue()

    return [encode((10, 20, 230), "PNG"), encode((240, 30, 20), "JPEG")]
