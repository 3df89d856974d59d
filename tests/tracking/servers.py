"""A real `mlflow server` with SQLite."""

import os
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager, suppress

import requests
from server import until

os.environ["MLFLOW_DISABLE_TELEMETRY"] = "true"


@contextmanager
def tracking_server(directory, *flags):
    """Yields the server's URL."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    command = [sys.executable, "-m", "mlflow", "server", "--backend-store-uri", "sqlite:///mlflow.db"]
    environment = os.environ | {"MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false"}
    url = f"http://127.0.0.1:{port}"
    with open(directory / "mlflow.log", "w") as log:
        options = {
            "cwd": directory,
            "env": environment,
            "stdout": log,
            "stderr": log,
            "start_new_session": True,
        }
        process = subprocess.Popen([*command, "--port", str(port), *flags], **options)

    def is_ready():
        assert process.poll() is None, (directory / "mlflow.log").read_text()
        try:
            return requests.get(f"{url}/api/2.0/mlflow/experiments/get?experiment_id=0", timeout=300).ok
        except requests.ConnectionError:
            return False

    try:
        until(is_ready, seconds=600)
        yield url
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
