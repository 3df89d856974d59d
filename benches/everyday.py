"""Times `dml predict` beside polars with XGBoost, and online requests beside a training.

    pip install polars scikit-learn xgboost && python benches/everyday.py target/release/dml

Use an idle machine.
"""

import argparse
import http.client
import json
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path

import numpy as np
import polars as pl
import xgboost

COLUMNS = 28
MODEL_ROWS = 20_000
PREDICTED_ROWS = 500_000
BACKGROUND_ROWS = 300_000
REQUEST_ROWS = (1, 200)
# The pause between two requests, in which the training has the machine to itself.
PAUSE_SECONDS = 0.003
# The time that the background training gets to reach its fits.
WARM_UP_SECONDS = 3
START_TIMEOUT_SECONDS = 60


def make_table(rows: int) -> pl.DataFrame:
    rng = np.random.default_rng(rows)
    X = rng.standard_normal((rows, COLUMNS)).round(4)
    score = X[:, 0] * X[:, 1] + np.sin(X[:, 2]) + X[:, 3:8].sum(axis=1) / 3 + rng.standard_normal(rows)
    return pl.DataFrame(X, schema=[f"x{at}" for at in range(COLUMNS)]).with_columns(y=1 * (score > 0))


class Dml:
    """Runs the program in a directory, with options that select its data or its cluster."""

    def __init__(self, program: Path, directory: Path, *options: str) -> None:
        self.command = [str(program.resolve()), *options]
        self.directory = directory

    def run(self, *arguments: str) -> None:
        done = subprocess.run([*self.command, *arguments], cwd=self.directory, capture_output=True, text=True)
        if done.returncode != 0:
            raise RuntimeError(f"dml exited with {done.returncode}: {done.stderr[-500:]}")

    @contextmanager
    def background(self, *arguments: str) -> Iterator[None]:
        """Runs a command that must outlast the block."""
        quiet = subprocess.DEVNULL
        command = [*self.command, *arguments]
        with subprocess.Popen(command, cwd=self.directory, stdout=quiet, stderr=quiet) as process:
            try:
                yield
                if process.poll() is not None:
                    raise RuntimeError(f"dml {arguments[0]} ended too early, with {process.returncode}")
            finally:
                process.kill()

    def train_model(self) -> None:
        make_table(MODEL_ROWS).write_csv(self.directory / "train.csv")
        self.run("train", "train.csv", "--target", "y", "--model", "gradient_boosting", "--name", "model")


def seconds(work: Callable[[], None]) -> float:
    start = time.perf_counter()
    work()
    return time.perf_counter() - start


def compare_predictions(program: Path, directory: Path, runs: int) -> None:
    dml = Dml(program, directory, "--data", "data")
    dml.train_model()
    dml.run("model", "download", "model", "--output", "model.dml")
    make_table(PREDICTED_ROWS).drop("y").write_csv(directory / "rows.csv")
    training = make_table(MODEL_ROWS)
    peer = xgboost.XGBClassifier(grow_policy="lossguide", max_leaves=31, max_depth=0, learning_rate=0.1)
    peer.fit(training.drop("y").to_numpy(), training["y"].to_numpy())

    def run_peer() -> None:
        probabilities = peer.predict_proba(pl.read_csv(directory / "rows.csv").to_numpy())
        pl.DataFrame(probabilities).write_csv(directory / "peer.csv")

    print(f"| {PREDICTED_ROWS:,} × {COLUMNS}, CSV to CSV | DML | polars and XGBoost | Ratio |")
    print("|---|---:|---:|---:|")
    for label, model in (("A model file", "model.dml"), ("A stored model", "model")):
        run_own = partial(dml.run, "predict", model, "rows.csv", "--output", "own.csv")
        times = [(seconds(run_own), seconds(run_peer)) for _ in range(runs)]
        own, other = (statistics.median(each) for each in zip(*times, strict=True))
        print(f"| {label} | {own:.2f} s | {other:.2f} s | {own / other:.2f} |", flush=True)
    print()


def wait_for(port: int) -> None:
    deadline = time.monotonic() + START_TIMEOUT_SECONDS
    while True:
        try:
            return socket.create_connection(("127.0.0.1", port)).close()
        except ConnectionRefusedError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def p99_ms(port: int, rows: int, duration: float) -> float:
    """Sends one request after another for `duration` seconds, and returns the 99th percentile."""
    body = json.dumps({"rows": make_table(rows).drop("y").to_dicts()}).encode()

    def request() -> None:
        connection.request("POST", "/v1/deployments/model/predict", body, headers)
        response = connection.getresponse()
        content = response.read()
        if response.status != 200:
            raise RuntimeError(f"a request got {response.status}: {content[:500]!r}")

    headers = {"Content-Type": "application/json"}
    times = []
    end = time.monotonic() + duration
    with closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        while time.monotonic() < end:
            times.append(seconds(request))
            time.sleep(PAUSE_SECONDS)
    return 1000 * float(np.quantile(times, 0.99))


def compare_latencies(program: Path, directory: Path, duration: float) -> None:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    address = f"127.0.0.1:{port}"
    dml = Dml(program, directory, "--cluster", address)
    with Dml(program, directory, "--data", "data").background("up", "--listen", address):
        wait_for(port)
        dml.train_model()
        dml.run("deploy", "model", "--name", "model")
        make_table(BACKGROUND_ROWS).write_csv(directory / "large.csv")
        dml.run("dataset", "add", "large.csv")
        idle = [p99_ms(port, rows, duration) for rows in REQUEST_ROWS]
        with dml.background("train", "large", "--target", "y", "--effort", "best"):
            time.sleep(WARM_UP_SECONDS)
            busy = [p99_ms(port, rows, duration) for rows in REQUEST_ROWS]
    print("| Rows per request | p99 beside a training | p99 when idle | Ratio |\n|---:|---:|---:|---:|")
    for rows, beside, alone in zip(REQUEST_ROWS, busy, idle, strict=True):
        print(f"| {rows} | {beside:.1f} ms | {alone:.1f} ms | {beside / alone:.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("dml", type=Path, help="the program")
    parser.add_argument("--runs", type=int, default=3, help="runs of each prediction (default: %(default)s)")
    parser.add_argument("--seconds", type=float, default=10, help="time per p99 (default: %(default)s)")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        compare_predictions(options.dml, Path(directory), options.runs)
    with tempfile.TemporaryDirectory() as directory:
        compare_latencies(options.dml, Path(directory), options.seconds)


if __name__ == "__main__":
    main()
