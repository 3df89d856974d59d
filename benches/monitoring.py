"""Measures the cost of a prediction log, and the join with its outcomes.

Usage: python benches/monitoring.py BIN_DIR [--rows 10000000]. It needs Linux, NumPy and scikit-learn.
"""

import argparse
import json
import re
import socket
import statistics
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import numpy as np
from sklearn.metrics import mean_absolute_error, r2_score, root_mean_squared_error

FEATURES = [f"x{n}" for n in range(8)]
BATCH_ROWS = 20_000
PIPELINED_REQUESTS = 32
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Server:
    """One `dml up` on a loopback port."""

    def __init__(self, program: Path, data: Path) -> None:
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            self.address = probe.getsockname()
        listen = f"127.0.0.1:{self.address[1]}"
        self.program = program
        self.url = f"http://{listen}"
        command = [str(program), "--data", str(data), "up", "--listen", listen, "--exit-with-stdin"]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)

    def run(self, *args: str) -> None:
        subprocess.run([str(self.program), "--cluster", self.url, *args], check=True, capture_output=True)

    def call(self, path: str, table: str | None = None) -> bytes:
        body = None if table is None else table.encode()
        with HTTP.open(
            urllib.request.Request(self.url + path, body, {"Content-Type": "text/csv"})
        ) as response:
            return bytes(response.read())

    def wait(self) -> None:
        for _ in range(600):
            try:
                self.call("/v1/deployments")
                return
            except OSError:
                time.sleep(0.1)
        raise TimeoutError("dml up did not start")

    def peak_mib(self) -> float:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) / 1024


@contextmanager
def serving(program: Path, data: Path) -> Iterator[Server]:
    server = Server(program, data)
    try:
        server.wait()
        yield server
    finally:
        server.process.communicate()


def request_rate(server: Server, name: str, seconds: float) -> float:
    """Returns single-row requests per second. They are pipelined, so that Python is not the bottleneck."""
    ids = {"id": "order-1234567"} if name == "given" else {}
    body = json.dumps({"rows": [{**ids, **dict.fromkeys(FEATURES, 0.5)}]})
    request = (
        f"POST /v1/deployments/{name}/predict HTTP/1.1\r\nHost: 127.0.0.1:{server.address[1]}\r\n"
        f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}"
    ).encode()
    done = 0
    with socket.create_connection(server.address, timeout=30) as connection:
        started = time.perf_counter()
        while time.perf_counter() - started < seconds:
            connection.sendall(request * PIPELINED_REQUESTS)
            received = b""
            while received.count(b"HTTP/1.1 200") < PIPELINED_REQUESTS:
                chunk = connection.recv(1 << 16)
                if not chunk:
                    raise ConnectionError(received[-500:])
                received += chunk
            done += PIPELINED_REQUESTS
        return done / (time.perf_counter() - started)


def measure_overhead(server: Server, seconds: float) -> None:
    rounds = [
        {name: request_rate(server, name, seconds) for name in ("off", "given", "generated")}
        for _ in range(5)
    ]
    print(f"without a log: {statistics.median(rates['off'] for rates in rounds):,.0f} requests/s")
    for name in ("given", "generated"):
        cost = statistics.median(1 - rates[name] / rates["off"] for rates in rounds)
        dropped = json.loads(server.call(f"/v1/deployments/{name}/quality"))["dropped"]
        print(f"logging with {name} IDs costs {cost:.1%} of the throughput, and dropped {dropped} rows")


def fill(server: Server, lines: list[str], rows: int) -> dict[str, float]:
    """Logs predictions and their outcomes, and returns scikit-learn's metrics for them."""
    predicted = np.empty(rows)
    truth = np.random.default_rng(2).normal(size=rows)
    for start in range(0, rows, BATCH_ROWS):
        end = min(start + BATCH_ROWS, rows)
        queries = "".join(f"o{n},{lines[n - start]}\n" for n in range(start, end))
        response = server.call("/v1/deployments/large/invocations", f"id,{','.join(FEATURES)}\n{queries}")
        predicted[start:end] = json.loads(response)["predictions"]
        truth[start:end] += predicted[start:end]
        outcomes = "".join(f"o{n},{value}\n" for n, value in enumerate(truth[start:end].tolist(), start))
        server.call("/v1/deployments/large/outcomes", f"id,y\n{outcomes}")
        print(f"logged {end:,} rows", end="\r", flush=True)
    scorers = {"rmse": root_mean_squared_error, "mae": mean_absolute_error, "r2": r2_score}
    return {name: float(score(truth, predicted)) for name, score in scorers.items()}


def measure_join(server: Server, rows: int, expected: dict[str, float]) -> None:
    started = time.perf_counter()
    (version,) = json.loads(server.call("/v1/deployments/large/quality"))["versions"]
    seconds = time.perf_counter() - started
    print(
        f"joined {version['outcomes']:,} rows in {seconds:.1f} s, with a peak of {server.peak_mib():.0f} MiB"
    )
    assert version["predictions"] == version["outcomes"] == rows
    for name, value in expected.items():
        np.testing.assert_allclose(version["metrics"][name], value, rtol=1e-9)
    times = []
    for n in range(9):
        # A live log is always ahead of its report.
        server.call("/v1/deployments/large/outcomes", f"id,y\no{n},0\n")
        started = time.perf_counter()
        server.call("/deployments/large")
        times.append(time.perf_counter() - started)
    print(f"the deployment's page opens in {1000 * statistics.median(times):.0f} ms")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bin_dir", type=Path)
    parser.add_argument("--rows", type=int, default=10_000_000)
    parser.add_argument("--seconds", type=float, default=3, help="the length of one throughput measurement")
    args = parser.parse_args()
    features = np.random.default_rng(1).normal(size=(BATCH_ROWS, len(FEATURES))).round(3).tolist()
    lines = [",".join(map(str, row)) for row in features]
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory)
        labeled = "".join(f"{lines[n]},{sum(features[n])}\n" for n in range(2000))
        (root / "t.csv").write_text(f"{','.join(FEATURES)},y\n{labeled}")
        with serving(args.bin_dir / "dml", root / "data") as server:
            options = ["--target", "y", "--name", "t", "--model", "gradient_boosting", "--effort", "fast"]
            server.run("train", str(root / "t.csv"), *options)
            server.run("deploy", "t", "--name", "off")
            server.run("deploy", "off@1", "--name", "generated", "--log-predictions")
            for name in ("given", "large"):
                server.run("deploy", "off@1", "--name", name, "--log-predictions", "--id-column", "id")
            measure_overhead(server, args.seconds)
            expected = fill(server, lines, args.rows)
        # A new process shows the peak memory of the join alone.
        with serving(args.bin_dir / "dml", root / "data") as server:
            measure_join(server, args.rows, expected)


if __name__ == "__main__":
    main()
