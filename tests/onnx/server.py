"""A real `dml up` process, and the requests that the tests send to it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from pathlib import Path

import numpy as np
import onnxruntime
import pandas as pd
import requests

ROOT = Path(__file__).resolve().parents[2]
DML = Path(os.environ.get("DML_PROGRAMS", ROOT / "target/debug")).resolve() / "dml"

DATATYPES = {"float32": "FP32", "float64": "FP64", "int64": "INT64", "uint8": "UINT8", "object": "BYTES"}


def environment():
    """Returns the variables of a user who has activated this Python environment."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("DML_")}
    return inherited | {"VIRTUAL_ENV": sys.prefix}


def until(condition, seconds=120):
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition was not met in time"
        time.sleep(0.05)
    return result


def reference(model, inputs):
    """Returns the outputs of onnxruntime in Python, by name."""
    options = onnxruntime.SessionOptions()
    options.log_severity_level = 3
    session = onnxruntime.InferenceSession(model.SerializeToString(), options)
    names = [output.name for output in session.get_outputs()]
    return dict(zip(names, session.run(None, inputs), strict=True))


def assert_problem(response, status, code, message=""):
    assert (response.status_code, response.json().get("code")) == (status, code), response.text
    assert message in response.json()["detail"]


class Server:
    def __init__(self, directory, *flags, env=None):
        self.directory = Path(directory)
        command = [DML, "--json", "--data", self.directory / "data", "up", "--listen", "127.0.0.1:0", *flags]
        env = env or environment()
        self.process = subprocess.Popen(command, cwd=directory, env=env, stdout=subprocess.PIPE, text=True)
        announcement = ""
        for line in self.process.stdout:
            announcement += line
            if line.rstrip().endswith("}"):
                break
        self.url = json.loads(announcement)["url"]
        self.http = requests.Session()
        self.http.trust_env = False
        until(lambda: self.get("/readyz").ok)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.communicate()

    def get(self, path):
        return self.http.get(self.url + path, timeout=300)

    def post(self, path, body, media_type="application/json", **options):
        if not isinstance(body, bytes | str):
            body = json.dumps(body)
        options = {
            "headers": {"content-type": media_type, "accept": "application/json"},
            "timeout": 300,
        } | options
        return self.http.post(self.url + path, data=body, **options)

    def dml(self, *arguments, check=True):
        command = [DML, "--cluster", self.url, *arguments]
        done = subprocess.run(command, cwd=self.directory, env=environment(), capture_output=True, text=True)
        assert not check or done.returncode == 0, done.stderr
        return done

    def upload(self, name, content):
        return self.post(f"/v1/registry/{name}/versions", content, "application/octet-stream")

    def register(self, name, model, spec=None, labels=None):
        """Registers a model with the command line."""
        (self.directory / f"{name}.onnx").write_bytes(model.SerializeToString())
        flags = []
        if spec is not None:
            (self.directory / f"{name}.json").write_text(json.dumps(spec))
            flags += ["--spec", f"{name}.json"]
        if labels is not None:
            (self.directory / f"{name}.txt").write_text("\n".join(labels) + "\n")
            flags += ["--labels", f"{name}.txt"]
        self.dml("model", "register", f"{name}.onnx", name, *flags)

    def deploy(self, name, model, spec=None, labels=None):
        self.register(name, model, spec, labels)
        self.dml("deploy", f"{name}@latest", "--name", name)

    def send_table(self, name, frame):
        return self.post(f"/v1/deployments/{name}/predict", frame.to_csv(index=False), "text/csv")

    def predict(self, name, frame):
        response = self.send_table(name, frame)
        assert response.ok, response.text
        return pd.DataFrame(response.json()["predictions"])

    def send_tensors(self, name, inputs, **options):
        tensors = [
            {"name": key, "shape": x.shape, "datatype": DATATYPES[x.dtype.name], "data": x.ravel().tolist()}
            for key, x in inputs.items()
        ]
        return self.post(f"/v2/models/{name}/infer", {"inputs": tensors}, **options)

    def infer(self, name, inputs):
        response = self.send_tensors(name, inputs)
        assert response.ok, response.text
        dtypes = {datatype: dtype for dtype, datatype in DATATYPES.items()}
        return {
            output["name"]: np.array(output["data"], dtypes[output["datatype"]]).reshape(output["shape"])
            for output in response.json()["outputs"]
        }

    def task(self, name, *arguments):
        self.dml("task", "submit", name, *arguments, "-o", f"{name}-output.csv")
        return pd.read_csv(self.directory / f"{name}-output.csv")

    def hosts(self):
        """Returns the IDs of the worker's child processes."""
        states = {int(path.name): process_state(path.name) for path in Path("/proc").glob("[0-9]*")}
        return [pid for pid, state in states.items() if state and state[1] == str(self.process.pid)]


def process_state(pid):
    """Returns the fields of /proc/PID/stat after the name, or None if the process has ended."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return None
    return None if fields[0] == "Z" else fields
