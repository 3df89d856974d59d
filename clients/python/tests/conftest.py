"""Fixtures for the tests of the client. `run.sh` sets DML_TEST_URL and DML_PROGRAM."""

import json
import os
import socket
import subprocess
import sys

import dml
import numpy as np
import pandas as pd
import pytest


@pytest.fixture
def closed_port():
    """A port that refuses connections, and that no other process can take."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]


@pytest.fixture(autouse=True)
def no_default_cluster(monkeypatch, closed_port):
    """Keeps the tests away from the developer's own clusters, and from each other's."""
    monkeypatch.delenv("DML_CLUSTER", raising=False)
    monkeypatch.setattr("dml._address.DEFAULT_ADDRESS", f"http://127.0.0.1:{closed_port}")
    yield
    dml._local._close_all()


@pytest.fixture(scope="session")
def remote():
    """A cluster that is shared by all tests."""
    with dml.Cluster(os.environ["DML_TEST_URL"]) as cluster:
        yield cluster


@pytest.fixture
def without_program(monkeypatch):
    """Makes the client behave like the pure one."""
    monkeypatch.setattr("dml._program.find", lambda: None)


@pytest.fixture(params=["arrow", "csv"])
def encoding(request, monkeypatch):
    """Runs a test with pyarrow, and as if it were not installed."""
    for module in ("_tables", "_model_file"):
        monkeypatch.setattr(f"dml.{module}.has_pyarrow", lambda: request.param == "arrow")


@pytest.fixture
def customers():
    """Features with strings, categories, dates and missing values, and a target that follows `plan`."""
    rng = np.random.default_rng(0)
    plan = rng.choice(["1.1", "1.10"], 200)
    X = pd.DataFrame(
        {
            "plan": plan,
            "region": pd.Categorical(rng.choice(["NA", "EU", None], 200)),
            "joined": pd.date_range("2026-01-01", periods=200).where(rng.random(200) > 0.1),
            "spend": np.where(rng.random(200) > 0.1, rng.random(200), np.nan),
        }
    )
    return X, pd.Series(np.where(plan == "1.10", "left", "stayed"), name="churn")


@pytest.fixture(scope="module")
def allowing_python(tmp_path_factory):
    """A cluster whose worker runs any code with this interpreter, and has a secret in its environment."""
    options = [
        "--allow-exec",
        f"sh,python3={sys.executable}",
        "--onnx-timeout",
        "20s",
        "--onnx-memory",
        "2GiB",
    ]
    directory = tmp_path_factory.mktemp("allowing")
    variables = {
        "DML_ENVIRONMENTS": str(directory / "environments"),
        "AWS_SECRET_ACCESS_KEY": "of-the-worker",
    }
    command = [os.environ["DML_PROGRAM"], "up", "--json", "--in-memory", "--listen=127.0.0.1:0", *options]
    with subprocess.Popen(command, env=os.environ | variables, stdout=subprocess.PIPE, text=True) as server:
        try:
            greeting = ""
            while not greeting.rstrip().endswith("}"):
                assert server.poll() is None
                greeting += server.stdout.readline()
            with dml.Cluster(json.loads(greeting)["url"]) as cluster:
                cluster.url = json.loads(greeting)["url"]
                cluster.environments = directory / "environments"
                yield cluster
        finally:
            server.terminate()
