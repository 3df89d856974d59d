"""Compares training from an S3 bucket with training from a db node's disk. `benches/storage.sh` runs it."""

import argparse
import json
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import polars as pl

MAX_RATIO = 1.3
MAX_PEAK_MIB = 256
STORAGES = {"local disk": "", "S3": "s3://dml/benchmark"}


@dataclass
class Run:
    upload_s: float
    train_s: float
    digest: str
    peaks_mib: dict[str, float]


def write_table(path: Path, rows: int, features: int, is_binary: bool) -> None:
    rng = np.random.default_rng(0)
    with path.open("wb") as file:
        for start in range(0, rows, 500_000):
            x = rng.normal(size=(min(500_000, rows - start), features))
            y = x[:, :4].sum(axis=1) + x[:, 4] * x[:, 5] + np.sin(3 * x[:, 6]) + rng.logistic(size=len(x))
            table = pl.DataFrame(x, schema=[f"x{n}" for n in range(features)])
            table = table.with_columns(y=y > 0 if is_binary else y)
            table.write_csv(file, include_header=start == 0, float_precision=4)


def peak_mib(pid: int) -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(re.findall(r"VmHWM:\s+(\d+)", status)[0]) / 1024


@contextmanager
def node(program: Path, storage: str, *arguments: str) -> Iterator[tuple[int, str]]:
    """Runs a db node or a worker, and yields its process ID and its address."""
    command = [str(program), "--listen", "127.0.0.1:0", f"--storage={storage}", *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:
        try:
            assert process.stdout
            yield process.pid, process.stdout.readline().split("://")[1].strip()
        finally:
            process.terminate()


def timed(programs: Path, address: str, *arguments: str) -> tuple[float, Any]:
    command = [str(programs / "dml"), "--cluster", f"http://{address}", "--json", *arguments]
    start = time.monotonic()
    output = subprocess.run(command, check=True, capture_output=True).stdout
    return time.monotonic() - start, json.loads(output)


def run(programs: Path, storage: str, table: Path, algorithm: str) -> Run:
    """Uploads through one worker, and trains on another whose cache is empty."""
    peaks = {}
    with ExitStack() as stack:
        data = stack.enter_context(tempfile.TemporaryDirectory(dir=table.parent))
        db, db_address = stack.enter_context(node(programs / "db", storage, "--data", data))
        with node(programs / "worker", storage, "--join", db_address) as (worker, address):
            upload_s, _ = timed(programs, address, "dataset", "add", str(table), "--name", "table")
            peaks["uploading worker"] = peak_mib(worker)
        with node(programs / "worker", storage, "--join", db_address) as (worker, address):
            train_s, training = timed(programs, address, "train", "table", "-t", "y", "--model", algorithm)
            peaks["training worker"] = peak_mib(worker)
        peaks["db node"] = peak_mib(db)
    return Run(upload_s, train_s, training["models"][0]["digest"], peaks)


def compare(programs: Path, table: Path, algorithm: str, repeats: int) -> tuple[float, float]:
    """Prints the medians of alternating runs. Returns the ratio of training times and S3's peak MiB."""
    runs: dict[str, list[Run]] = {name: [] for name in STORAGES}
    for _ in range(repeats):
        for name, storage in STORAGES.items():
            runs[name].append(run(programs, storage, table, algorithm))
    if len({each.digest for same in runs.values() for each in same}) != 1:
        sys.exit("the models differ")
    seconds = {name: statistics.median(each.train_s for each in same) for name, same in runs.items()}
    for name, same in runs.items():
        upload_s = statistics.median(each.upload_s for each in same)
        peaks = (f"{role} {max(each.peaks_mib[role] for each in same):.0f}" for role in same[0].peaks_mib)
        print(
            f"  {name}: upload {upload_s:.1f} s, training {seconds[name]:.1f} s; peak MiB: {', '.join(peaks)}"
        )
    ratio = seconds["S3"] / seconds["local disk"]
    print(f"  S3 takes {ratio:.2f} times as long to train", flush=True)
    return ratio, max(peak for each in runs["S3"] for peak in each.peaks_mib.values())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path)
    parser.add_argument("work", type=Path)
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies the numbers of rows")
    arguments = parser.parse_args()
    table = arguments.work / "table.csv"

    rows = int(1_000_000 * arguments.scale)
    print(f"Gradient boosting, {rows:,} rows x 28 features")
    write_table(table, rows, 28, is_binary=True)
    ratio, _ = compare(arguments.programs, table, "gradient_boosting", repeats=3)

    print(f"Ridge, {10 * rows:,} rows x 20 features")
    write_table(table, 10 * rows, 20, is_binary=False)
    _, peak = compare(arguments.programs, table, "ridge", repeats=1)
    if ratio > MAX_RATIO or peak >= MAX_PEAK_MIB:
        sys.exit(
            f"missed a target: boosting at most {MAX_RATIO} times as long, ridge below {MAX_PEAK_MIB} MiB"
        )


if __name__ == "__main__":
    main()
