"""Compares tracking with `mlflow server` on SQLite, in one run.

    cargo build --release
    "$(.ci/python-env)/bin/python" benches/tracking.py target/release

Both servers keep their defaults, and store on the same disk. The requests are those of MLflow's client,
but come from `http.client`, because the real client would use most of the processors.
"""

import http.client
import json
import os
import sqlite3
import sys
import tempfile
import time
import uuid
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

os.environ.update(DML_PROGRAMS=os.path.abspath(sys.argv[1]))
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests/onnx"))
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests/tracking"))

from server import Server
from servers import tracking_server

CLIENTS = 8
SECONDS = 10
RUNS = 10_000
POINTS = 1_000_000


class Api:
    def __init__(self, url: str) -> None:
        self._connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=600)

    def raw(self, route: str, **fields: object) -> bytes:
        body = json.dumps(fields) if fields else None
        headers = {"content-type": "application/json"}
        self._connection.request("POST" if fields else "GET", f"/api/2.0/mlflow/{route}", body, headers)
        response = self._connection.getresponse()
        content = response.read()
        assert response.status == 200, content
        return content

    def call(self, route: str, **fields: object) -> dict[str, Any]:
        return json.loads(self.raw(route, **fields))

    def start(self, experiment: str = "0", number: int = 0) -> str:
        return self.call("runs/create", experiment_id=experiment, start_time=number)["run"]["info"]["run_id"]


def log_metrics(url: str) -> int:
    api = Api(url)
    run = api.start()
    deadline = time.monotonic() + SECONDS
    step = 0
    while time.monotonic() < deadline:
        api.raw("runs/log-metric", run_id=run, key="loss", value=1 / (step + 1), timestamp=step, step=step)
        step += 1
    assert (
        len(api.call(f"metrics/get-history?run_id={run}&metric_key=loss&max_results=25000")["metrics"])
        == step
    )
    return step


def calls_per_second(url: str) -> float:
    with ProcessPoolExecutor(CLIENTS) as pool:
        return sum(pool.map(log_metrics, [url] * CLIENTS)) / SECONDS


def content(number: int) -> dict[str, list[dict[str, Any]]]:
    """Returns the five metrics and the ten parameters of a run."""
    value = number * 7919 % RUNS / RUNS
    return {
        "metrics": [{"key": f"m{key}", "value": value + key, "timestamp": 1} for key in range(5)],
        "params": [{"key": f"p{key}", "value": str(number % (key + 2))} for key in range(10)],
    }


def add_runs(url: str, experiment: str, numbers: range) -> None:
    api = Api(url)
    for number in numbers:
        api.raw("runs/log-batch", run_id=api.start(experiment, number), **content(number))


def insert_runs(database: Path, experiment: str) -> None:
    """Writes the rows that MLflow would, which through its API takes several minutes."""
    with closing(sqlite3.connect(database)) as sql, sql:
        for number in range(RUNS):
            run = uuid.uuid4().hex
            columns = (
                "run_uuid, name, status, start_time, lifecycle_stage, artifact_uri, experiment_id, user_id"
            )
            row = (
                run,
                "run",
                "RUNNING",
                number,
                "active",
                f"mlflow-artifacts:/{experiment}/{run}",
                experiment,
                "",
            )
            sql.execute(f"INSERT INTO runs ({columns}) VALUES (?, ?, ?, ?, ?, ?, ?, ?)", row)
            sql.execute("INSERT INTO tags (key, value, run_uuid) VALUES ('mlflow.runName', 'run', ?)", (run,))
            data = content(number)
            params = [(param["key"], param["value"], run) for param in data["params"]]
            sql.executemany("INSERT INTO params (key, value, run_uuid) VALUES (?, ?, ?)", params)
            metrics = [(metric["key"], metric["value"], run) for metric in data["metrics"]]
            columns = "key, value, run_uuid, timestamp, step, is_nan"
            sql.executemany(f"INSERT INTO latest_metrics ({columns}) VALUES (?, ?, ?, 1, 0, 0)", metrics)


def search(url: str, experiment: str, limit: int, condition: str) -> tuple[float, list[int]]:
    """Returns the best of three times, and the start times of the runs that were found."""
    times = []
    for _ in range(3):
        start = time.perf_counter()
        query = {"filter": condition, "order_by": ["metrics.m1 DESC"], "max_results": limit}
        answer = Api(url).raw("runs/search", experiment_ids=[experiment], **query)
        times.append(time.perf_counter() - start)
    return min(times), [run["info"]["start_time"] for run in json.loads(answer)["runs"]]


def megabytes(server: Server, field: str) -> float:
    status = Path(f"/proc/{server.process.pid}/status").read_text()
    return int(status.split(f"{field}:")[1].split()[0]) * 1024 / 1e6


def measure_memory(directory: Path) -> None:
    with Server(directory) as server:
        api = Api(server.url)
        run = api.start()
        idle = megabytes(server, "VmRSS")
        for first in range(0, POINTS, 1000):
            steps = range(first, first + 1000)
            points = [
                {"key": "loss", "value": 1 / (step + 1), "timestamp": step, "step": step} for step in steps
            ]
            api.raw("runs/log-batch", run_id=run, metrics=points)
        assert api.call(f"runs/get?run_id={run}")["run"]["data"]["metrics"][0]["step"] == POINTS - 1
        start = time.perf_counter()
        api.raw(f"metrics/get-history?run_id={run}&metric_key=loss&max_results=25000")
        page = time.perf_counter() - start
        now, peak = (megabytes(server, field) for field in ("VmRSS", "VmHWM"))
        print(f"{POINTS:,} points: {idle:.0f} MB before, {now:.0f} MB after, {peak:.0f} MB at most")
        print(f"a page of their history: {page:.2f} s")


def main(directory: Path) -> None:
    for name in ("mlflow", "dml", "memory"):
        (directory / name).mkdir()
    with tracking_server(directory / "mlflow") as theirs, Server(directory / "dml") as server:
        urls = [server.url, theirs]
        rates = [calls_per_second(url) for url in urls]
        print(f"log_metric/s: DML {rates[0]:,.0f}, MLflow {rates[1]:,.0f}, ratio {rates[0] / rates[1]:.1f}")
        ids = [Api(url).call("experiments/create", name="many")["experiment_id"] for url in urls]
        with ProcessPoolExecutor(CLIENTS) as pool:
            shares = [range(first, RUNS, CLIENTS) for first in range(CLIENTS)]
            list(pool.map(add_runs, [server.url] * CLIENTS, [ids[0]] * CLIENTS, shares))
        insert_runs(directory / "mlflow/mlflow.db", ids[1])
        for label, limit, condition in [
            ("best 100", 100, "metrics.m0 > 0.5 AND params.p1 = '1'"),
            ("all", RUNS, ""),
        ]:
            (ours, found), (peer, expected) = (
                search(*side, limit, condition) for side in zip(urls, ids, strict=True)
            )
            assert found == expected and len(found) == limit
            print(f"{label} of {RUNS:,} runs: DML {ours:.3f} s, MLflow {peer:.3f} s, ratio {ours / peer:.2f}")
    measure_memory(directory / "memory")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        main(Path(scratch))
