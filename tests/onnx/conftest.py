"""Fixtures for the tests of imported models. DML_PROGRAMS is the directory of the built programs."""

import pytest
from server import Server


@pytest.fixture(scope="session")
def server(tmp_path_factory):
    with Server(tmp_path_factory.mktemp("cluster")) as running:
        yield running
