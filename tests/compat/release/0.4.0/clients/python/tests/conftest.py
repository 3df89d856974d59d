"""Fixtures for the tests of the client. `run.sh` sets DML_TEST_URL and DML_PROGRAM."""

import os
import socket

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
