"""Measures how much sooner jobs finish on more machines, beside distributed LightGBM and XGBoost.

The machines are emulated: each is a process with one thread and a fraction of a core. A DML cluster has three
db nodes besides its workers. Its time is that of the whole command, and a peer's that of binning and fitting.
Fails if one of DML's results depends on the cluster. Needs root, numpy, polars, lightgbm, xgboost and, for
the plot, matplotlib.
"""

import argparse
import hashlib
import json
import subprocess
import sys
import tempfile
import time
import urllib.request
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

import numpy as np
from emulation import Machine, Site
from latency import HOST, free_port
from shapes import TARGET, Shape, write_table

HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
START_SECONDS = 30
COLUMNS = 28
SMALL_ROWS = 20_000
PEERS = ["LightGBM", "XGBoost"]


@dataclass(frozen=True)
class Job:
    label: str
    rows: int
    command: str


TRAIN = f"train table --target {TARGET}"
JOBS = {
    "boost": Job("One boosted model", 1_000_000, f"{TRAIN} --model gradient_boosting"),
    "train": Job("Default training", 1_000_000, TRAIN),
    "best": Job("--effort best", 10_000, f"{TRAIN} --effort best"),
    "tune": Job("Tuning, 50 trials", SMALL_ROWS, f"tune table --target {TARGET}"),
    "predict": Job("Prediction", 1_000_000, "predict model table --output out.csv"),
}


@dataclass(frozen=True)
class Run:
    seconds: float
    # The digests of the models or of the predictions.
    result: object


def table_file(directory: Path, rows: int) -> Path:
    path = directory / f"{rows}.csv"
    if not path.exists():
        write_table(Shape(rows, COLUMNS), rows, 2, path)
    return path


def start_node(site: Site, program: Path, *options: str | Path) -> tuple[int, str]:
    """Starts a db node or a worker, and returns its port and the address at which others reach it."""
    port = free_port()
    address = site.address_of(port)
    machine = site.start(program, "--listen", f"{HOST}:{port}", "--advertise", address, *options)
    deadline = time.monotonic() + START_SECONDS
    while machine.process.poll() is None and time.monotonic() < deadline:
        try:
            HTTP.open(f"http://{HOST}:{port}/readyz", timeout=5).close()
            return port, address
        except OSError:
            time.sleep(0.05)
    raise machine.failure()


def start_cluster(site: Site, programs: Path, workers: int) -> str:
    """Returns the URL of a worker of a new cluster. No link separates a db node from its first worker."""
    dbs: list[tuple[int, str]] = []
    for index in range(3 if workers > 1 else 1):
        joins = ["--join", dbs[0][1]] if dbs else []
        dbs.append(start_node(site, programs / "db", "--data", site.directory / f"db{index}", *joins))
    for index in range(workers):
        db_port, db_address = dbs[index % len(dbs)]
        join = f"{HOST}:{db_port}" if index < len(dbs) else db_address
        port, _ = start_node(site, programs / "worker", "--join", join, "--slots", "1")
    return f"http://{HOST}:{port}"


def run_dml(name: str, workers: int, options: argparse.Namespace) -> Run:
    job = JOBS[name]
    with Site(options.link if workers > 1 else None) as site:
        url = start_cluster(site, options.programs, workers)

        def dml(command: str) -> None:
            words = [options.programs / "dml", "--cluster", url, "--json", *command.split()]
            process = subprocess.run(words, cwd=site.directory, capture_output=True, text=True)
            if process.returncode != 0:
                raise RuntimeError(f"dml {command}: {process.stderr or process.stdout}")

        dml(f"cluster wait --nodes {len(site.machines) - workers}")
        dml(f"dataset add {table_file(options.scratch, job.rows)} --name table")
        if name == "predict":
            small = table_file(options.scratch, SMALL_ROWS)
            dml(f"train {small} --target {TARGET} --model gradient_boosting:n_estimators=500 --name model")
        clock = site.start_clock(options.cores, workers == 1)
        dml(job.command)
        seconds = clock.elapsed()
        if name == "predict":
            return Run(seconds, hashlib.sha256((site.directory / "out.csv").read_bytes()).hexdigest())
        with HTTP.open(f"{url}/v1/models") as response:
            return Run(seconds, sorted(str(model["digest"]) for model in json.load(response)["items"]))


def read_line(machine: Machine, prefix: str) -> str:
    output: IO[str] | None = machine.process.stdout
    for line in output or []:
        if line.startswith(prefix):
            return line
    raise machine.failure()


def run_peer(library: str, workers: int, options: argparse.Namespace) -> Run:
    import polars as pl
    from xgboost.tracker import RabitTracker

    # DML holds out a fifth of the rows.
    rows = JOBS["boost"].rows
    table = options.scratch / "training.npy"
    if not table.exists():
        frame = pl.read_csv(table_file(options.scratch, rows), n_rows=rows * 4 // 5)
        np.save(table, frame.to_numpy(order="c").astype(np.float32))
    ports = [free_port() for _ in range(workers)]
    shared: dict[str, Any] = {"library": library, "table": str(table), "tracker": {}}
    shared["addresses"] = [f"{HOST}:{port}" for port in ports]
    if library == "XGBoost" and workers > 1:
        tracker = RabitTracker(workers, HOST)
        tracker.start()
        shared["tracker"] = tracker.worker_args()
    with Site(None) as site:
        for rank, port in enumerate(ports):
            place = json.dumps(shared | {"rank": rank, "port": port})
            site.start(sys.executable, Path(__file__).with_name("distributed.py"), place)
        for machine in site.machines:
            read_line(machine, "ready")
        clock = site.start_clock(options.cores, workers == 1)
        for machine in site.machines:
            print(file=machine.process.stdin, flush=True)
        models = {read_line(machine, "model") for machine in site.machines}
        if len(models) > 1:
            raise RuntimeError(f"the machines of {library} did not train one model")
        return Run(clock.elapsed(), models)


def plot(seconds: dict[str, list[float]], workers: list[int], path: Path) -> None:
    import matplotlib.pyplot as plt

    plt.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "dml", "font.size": 10})
    figure, (boosting, jobs) = plt.subplots(1, 2, figsize=(9, 3.8), layout="constrained")
    for name, times in seconds.items():
        if name in ["boost", *PEERS]:
            boosting.plot(workers, times, marker="o", label=name if name in PEERS else "DML")
        if name in JOBS:
            jobs.plot(workers, times[0] / np.array(times), marker="o", label=JOBS[name].label)
    jobs.plot(workers, workers, color="gray", linestyle=":", label="Ideal")
    boosting.set(title="One boosted model on a million rows", ylabel="Seconds", ylim=(0, None))
    jobs.set(title="DML's jobs", ylabel="Speed-up", ylim=(0, None))
    for axes in (boosting, jobs):
        axes.set(xlabel="Emulated machines", xticks=workers)
        axes.spines[["top", "right"]].set_visible(False)
        axes.legend(frameon=False)
    figure.savefig(path, metadata={"Date": None, "Creator": None} if path.suffix == ".svg" else None)


def measure(name: str, options: argparse.Namespace) -> list[float]:
    """Prints a job's line of the report, and returns its seconds for each number of workers."""
    runs = [(run_peer if name in PEERS else run_dml)(name, count, options) for count in options.workers]
    is_identical = all(run.result == runs[0].result for run in runs)
    cells = [f"{run.seconds:.0f} s ({runs[0].seconds / run.seconds:.1f})" for run in runs]
    label = JOBS[name].label if name in JOBS else name
    print(f"| {label} | {' | '.join(cells)} | {'yes' if is_identical else 'no'} |", flush=True)
    if name in JOBS and not is_identical:
        raise SystemExit(f"the result of {name} depends on the number of workers")
    return [run.seconds for run in runs]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    parser.add_argument("programs", type=Path, help="the directory that holds dml, db and worker")
    parser.add_argument(
        "--jobs", nargs="+", choices=[*JOBS, *PEERS], default=[*JOBS, *PEERS], help="the jobs"
    )
    parser.add_argument("--workers", nargs="+", type=int, default=[2, 4, 8], help="cluster sizes besides 1")
    parser.add_argument("--cores", type=float, default=0.15, help="the speed of a machine, from 0.1")
    parser.add_argument("--link", nargs=2, type=float, metavar=("MS", "MBIT"), help="slow DML's network")
    parser.add_argument("--plot", type=Path, help="write a plot to this SVG or PNG file")
    options = parser.parse_args()
    options.programs = options.programs.resolve()
    options.workers = sorted({1, *options.workers})

    print(f"| Job | {' | '.join(map(str, options.workers))} | Same result |")
    print(f"|---|{'---:|' * len(options.workers)}---|")
    with tempfile.TemporaryDirectory() as scratch:
        options.scratch = Path(scratch)
        seconds = {name: measure(name, options) for name in options.jobs}
    if options.plot:
        plot(seconds, options.workers, options.plot)


if __name__ == "__main__":
    main()
