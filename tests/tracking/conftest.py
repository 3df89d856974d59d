import sys

import pytest
from server import Server
from servers import tracking_server


@pytest.fixture
def cluster(tmp_path):
    with Server(tmp_path, "--allow-exec", f"python3={sys.executable}") as server:
        yield server


@pytest.fixture(scope="session")
def mlflow_url(tmp_path_factory):
    with tracking_server(tmp_path_factory.mktemp("mlflow"), "--workers", "1") as url:
        yield url
