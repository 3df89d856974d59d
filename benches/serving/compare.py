"""Measures the servers one at a time, in the current directory. See run.sh."""

import contextlib
import json
import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from importlib.metadata import version
from pathlib import Path
from typing import Any

import lightgbm
import mlflow.lightgbm
import pandas as pd
import requests
from mlflow.models import infer_signature
from sklearn.datasets import make_friedman1

PROGRAM = sys.argv[1]
SECONDS = int(sys.argv[2])
CONNECTIONS = 32
CORES = len(os.sched_getaffinity(0))
TREES = 100
LEAVES = 31


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return int(probe.getsockname()[1])


@contextlib.contextmanager
def serve(command: list[str], url: str, **variables: str) -> Iterator[None]:
    """Runs a server, from the time that it responds at `url` until the block ends."""
    with open("server.log", "w") as log:
        environment = os.environ | variables
        process = subprocess.Popen(command, stdout=log, stderr=log, env=environment, start_new_session=True)
    try:
        deadline = time.monotonic() + 180
        while True:
            if process.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"{command[0]} did not start:\n{Path('server.log').read_text()}")
            with contextlib.suppress(requests.ConnectionError):
                if requests.get(url).ok:
                    break
            time.sleep(0.2)
        yield
    finally:
        # The group contains only this server and its worker processes.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def max_rate(label: str, url: str, body: dict[str, Any]) -> float:
    """Returns the closed-loop rate, after a warm-up. Fails if any request does."""
    requests.post(url, json=body).raise_for_status()
    Path("post.lua").write_text(
        f'wrk.method = "POST"\nwrk.headers["Content-Type"] = "application/json"\n'
        f"wrk.body = [==[{json.dumps(body)}]==]\n"
    )
    for seconds in (max(1, SECONDS // 3), SECONDS):
        command = ["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{seconds}s", "--timeout=30s", "-s", "post.lua", url]
        report = subprocess.check_output(command, text=True)
    match = re.search(r"Requests/sec:\s+([\d.]+)", report)
    if not match or "Non-2xx" in report or "Socket errors" in report:
        sys.exit(f"requests to {label} failed:\n{report}")
    print(f"{label:<46} {float(match[1]):>9,.0f} requests/s", flush=True)
    return float(match[1])


def dml(url: str, *arguments: str) -> None:
    subprocess.run([PROGRAM, "--cluster", url, *arguments], check=True, capture_output=True)


def latency_during_training(address: str, path: str, body: dict[str, Any], rate: float) -> None:
    """Prints open-loop latencies while trainings occupy every slot of the worker."""
    url = f"http://{address}"
    models = [
        {"kind": "gradient_boosting", "params": {"n_estimators": 10000, "learning_rate": 0.001 * (index + 1)}}
        for index in range(4 * CORES)
    ]
    new: dict[str, Any] = {"dataset": "large", "target": "y", "name": "background", "models": models}
    dml(url, "dataset", "add", "large.csv")
    requests.post(f"{url}/v1/trainings", json=new).raise_for_status()

    def training() -> dict[str, Any]:
        return dict(requests.get(f"{url}/v1/trainings/background").json())

    while (before := training())["state"] in ("queued", "running") and before["progress"] == 0:
        time.sleep(0.2)
    time.sleep(2)
    content = json.dumps(body)
    head = f"POST {path} HTTP/1.1\r\nhost: {address}\r\ncontent-type: application/json\r\n"
    Path("request").write_bytes(f"{head}content-length: {len(content)}\r\n\r\n{content}".encode())
    command = ["./open_loop", address, "request", str(CONNECTIONS), str(rate), str(2 * SECONDS)]
    result = json.loads(subprocess.check_output(command))
    after = training()
    if after["state"] != "running":
        sys.exit(f"the training did not run throughout the measurement: it is {after['state']}")
    print(
        f"DML at {result['rate']:,.0f} requests/s (half load, open loop) during a training: "
        f"p50 {result['p50']:.2f} ms, p99 {result['p99']:.2f} ms, max {result['max']:.1f} ms; "
        f"the training went from {before['progress']:.2%} to {after['progress']:.2%}",
        flush=True,
    )


def measure_dml(rows: dict[str, Any], split: dict[str, Any], values: list[float]) -> tuple[float, float]:
    """Returns the rates of DML's own protocol and of MLflow's."""
    address = f"127.0.0.1:{free_port()}"
    url = f"http://{address}"
    with serve([PROGRAM, "up", "--listen", address], f"{url}/readyz"):
        model = f"gradient_boosting:n_estimators={TREES},max_leaves={LEAVES}"
        dml(url, "train", "table.csv", "--target", "y", "--name", "bench", "--model", model)
        dml(url, "deploy", "bench", "--name", "bench")
        path = "/v1/deployments/bench/predict"
        own = max_rate("DML, own protocol", url + path, rows)
        invocations = max_rate("DML, MLflow protocol", f"{url}/v1/deployments/bench/invocations", split)
        tensor = {"name": "x", "datatype": "FP64", "shape": [1, len(values)], "data": values}
        max_rate("DML, Open Inference Protocol", f"{url}/v2/models/bench/infer", {"inputs": [tensor]})
        latency_during_training(address, path, rows, own / 2)
    return own, invocations


def measure_rival(label: str, command: list[str], ready: str, path: str, body: dict[str, Any]) -> float:
    """Returns the better rate of a uvicorn server with one process, and with one per core."""
    rates = []
    for workers in sorted({1, CORES}):
        port = free_port()
        url = f"http://127.0.0.1:{port}"
        options = ["--host", "127.0.0.1", "--port", str(port), "--workers", str(workers)]
        # Threads only slow down a one-row prediction, and DML logs no requests either.
        with serve(command + options, url + ready, OMP_NUM_THREADS="1", UVICORN_ACCESS_LOG="false"):
            # The first process to respond does not wait for the others.
            while Path("server.log").read_text().count("Application startup complete") < workers:
                time.sleep(0.2)
            rates.append(max_rate(f"{label}, --workers {workers}", url + path, body))
    return max(rates)


def main() -> None:
    x, y = make_friedman1(200_000, n_features=10, noise=1.0, random_state=0)
    large = pd.DataFrame(x.round(4)).add_prefix("x").assign(y=y.round(4))
    large.to_csv("large.csv", index=False)
    table = large.head(20_000)
    table.to_csv("table.csv", index=False)
    features = table.drop(columns="y")
    parameters = {"objective": "regression", "num_leaves": LEAVES, "verbose": -1}
    booster = lightgbm.train(parameters, lightgbm.Dataset(features, table["y"]), num_boost_round=TREES)
    booster.save_model("lightgbm.txt")
    row = features.head(1)
    signature = infer_signature(row, booster.predict(row))
    mlflow.lightgbm.save_model(booster, "mlflow-model", signature=signature, pip_requirements=[])

    versions = ", ".join(f"{name} {version(name)}" for name in ("mlflow-skinny", "fastapi", "lightgbm"))
    print(f"{TREES} trees, {row.shape[1]} features, {CONNECTIONS} connections, {CORES} cores; {versions}")
    rows = {"rows": row.to_dict("records")}
    split = {"dataframe_split": row.to_dict("split", index=False)}
    own, invocations = measure_dml(rows, split, row.iloc[0].tolist())
    serve_model = ["mlflow", "models", "serve", "--model-uri", "mlflow-model", "--env-manager", "local"]
    mlflow_rate = measure_rival("mlflow models serve", serve_model, "/ping", "/invocations", split)
    uvicorn = ["uvicorn", "--app-dir", str(Path(__file__).parent), "fastapi_app:app"]
    fastapi_rate = measure_rival("FastAPI with LightGBM", uvicorn, "/openapi.json", "/predict", rows)
    print(f"DML / mlflow models serve, same request:   {invocations / mlflow_rate:6.1f}")
    print(f"DML / FastAPI with LightGBM, same request: {own / fastapi_rate:6.1f}")


if __name__ == "__main__":
    main()
