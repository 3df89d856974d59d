"""Times sharded boosting and LightGBM's data-parallel mode with a delay between their hosts.

Each host is a process with one thread, and DML's also have a db node. Times exclude reading and binning the
table. Every sharded model must have the metrics of the unsharded one. Needs numpy, polars and lightgbm.
"""

import argparse
import json
import multiprocessing
import os
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from latency import HOST, Relay, free_port, in_namespace, is_supported
from shapes import TARGET, Shape, write_table

COLUMNS = 28
HOLDOUT = 0.02
START_SECONDS = 30


@dataclass
class Result:
    seconds: float
    # The traffic of all hosts, which only relays count.
    round_trips: int = 0
    bytes: int = 0
    metrics: object = None


class Network:
    """The routes between hosts, through relays unless `relay_ms` is 0."""

    def __init__(self, relay_ms: float) -> None:
        self.relay_ms = relay_ms
        self.relays: list[Relay] = []

    def address_of(self, port: int) -> str:
        if self.relay_ms > 0:
            self.relays.append(Relay(port, self.relay_ms))
            port = self.relays[-1].port
        return f"{HOST}:{port}"

    def take_result(self, seconds: float) -> Result:
        """Returns a result with the traffic since the last one."""
        result = Result(seconds)
        for relay in self.relays:
            result.round_trips += relay.round_trips
            result.bytes += relay.bytes
            relay.round_trips = relay.bytes = 0
        return result


def environment(threads: int) -> dict[str, str]:
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("DML_")}
    return inherited | {"RAYON_NUM_THREADS": str(threads), "TOKIO_WORKER_THREADS": str(threads)}


@contextmanager
def node(command: list[str], port: int, threads: int) -> Iterator[None]:
    """Runs a db node or a worker, and waits until it is ready."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    deadline = time.monotonic() + START_SECONDS
    with tempfile.TemporaryFile("w+") as log:
        command = [*command, "--listen", f"{HOST}:{port}"]
        process = subprocess.Popen(command, env=environment(threads), stdout=log, stderr=log)
        try:
            while True:
                try:
                    opener.open(f"http://{HOST}:{port}/readyz", timeout=5).close()
                    break
                except OSError as error:
                    if process.poll() is not None or time.monotonic() > deadline:
                        log.seek(0)
                        raise RuntimeError(f"{command[0]} did not start: {log.read()[-500:]}") from error
                    time.sleep(0.05)
            yield
        finally:
            process.kill()
            process.wait()


def run_dml(programs: Path, shards: int, options: argparse.Namespace) -> Result:
    """Fits on one worker per shard, which together have one thread per host."""
    network = Network(options.relay_ms)
    with ExitStack() as stack:
        data = stack.enter_context(tempfile.TemporaryDirectory(dir=options.table.parent))
        port = free_port()
        db = network.address_of(port)
        stack.enter_context(node([f"{programs}/db", "--data", data, "--advertise", db], port, 2))
        for _ in range(shards):
            port = free_port()
            worker = [f"{programs}/worker", "--join", db, "--slots", "1"]
            stack.enter_context(node(worker, port, options.hosts // shards))

        def dml(*arguments: str) -> str:
            command = [f"{programs}/dml", "--cluster", f"http://{HOST}:{port}", "--json", *arguments]
            process = subprocess.run(command, env=environment(1), capture_output=True, text=True)
            if process.returncode != 0:
                raise RuntimeError(
                    f"dml exited with {process.returncode}: {process.stderr or process.stdout}"
                )
            return process.stdout

        def train(iterations: int) -> Result:
            model = f"gradient_boosting:n_estimators={iterations},max_leaves={options.leaves},shards={shards}"
            task = ["--target", TARGET, "--task", "classification", "--holdout", str(HOLDOUT)]
            start = time.perf_counter()
            output = dml("train", "table", *task, "--model", model)
            result = network.take_result(time.perf_counter() - start)
            result.metrics = json.loads(output)["models"][0]["metrics"]
            return result

        dml("dataset", "add", str(options.table), "--name", "table")
        # The first training fills the caches, and the second measures the jobs around the fit.
        train(2)
        fixed = train(1)
        result = train(options.iterations + 1)
    result.seconds -= fixed.seconds
    result.round_trips -= fixed.round_trips
    result.bytes -= fixed.bytes
    return result


def fit_lightgbm_shard(rank: int, port: int, addresses: list[str], options: argparse.Namespace) -> float:
    import lightgbm
    import polars as pl

    count = int(options.rows * (1 - HOLDOUT)) // options.hosts
    rows = pl.read_csv(options.table, skip_rows_after_header=rank * count, n_rows=count)
    # A host finds its rank by looking up its own port.
    addresses[rank] = f"{HOST}:{port}"
    params = {
        "objective": "binary",
        "num_leaves": options.leaves,
        "lambda_l2": 1,
        "num_threads": 1,
        "verbose": -1,
        "tree_learner": "data",
        "pre_partition": True,
        "num_machines": options.hosts,
        "machines": ",".join(addresses),
        "local_listen_port": port,
        "time_out": 1,
    }
    if options.classes > 2:
        params.update(objective="multiclass", num_class=options.classes)
    dataset = lightgbm.Dataset(rows.drop(TARGET).to_numpy(), rows[TARGET].to_numpy(), params=params)
    booster = lightgbm.Booster(params, dataset)
    booster.update()
    start = time.perf_counter()
    for _ in range(options.iterations):
        booster.update()
    seconds = time.perf_counter() - start
    root = booster.dump_model(1)["tree_info"][0]["tree_structure"]
    if root["internal_count"] != count * options.hosts:
        raise RuntimeError("LightGBM did not train on the rows of all hosts")
    return seconds


def run_lightgbm(options: argparse.Namespace) -> Result:
    network = Network(options.relay_ms)
    ports = [free_port() for _ in range(options.hosts)]
    addresses = [network.address_of(port) for port in ports]
    with ProcessPoolExecutor(options.hosts, multiprocessing.get_context("spawn")) as pool:
        fits = [pool.submit(fit_lightgbm_shard, *host, addresses, options) for host in enumerate(ports)]
        return network.take_result(max(fit.result() for fit in fits))


def measure(prefix: list[str], table: Path, *arguments: str) -> dict[str, Result]:
    """Runs the contenders in a new process under a command prefix."""
    command = [*prefix, sys.executable, *sys.argv, "--table", str(table), *arguments]
    output = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
    return {name: Result(**fields) for name, fields in json.loads(output.splitlines()[-1]).items()}


def report(setting: str, results: dict[str, Result], options: argparse.Namespace) -> None:
    trees = options.iterations * (options.classes if options.classes > 2 else 1)
    peer = results.get("LightGBM")
    for name, result in results.items():
        cells = [setting, name, f"{1000 * result.seconds / trees:.1f}"]
        cells.append(f"{result.seconds / peer.seconds:.2f}" if peer else "")
        has_requests = result.round_trips and result is not peer
        cells.append(f"{result.round_trips / trees / options.hosts:.1f}" if has_requests else "")
        cells.append(f"{result.bytes / trees / 1e6:.1f}" if result.bytes else "")
        print(f"| {' | '.join(cells)} |", flush=True)


def compare(table: Path, options: argparse.Namespace) -> None:
    has_netem = is_supported(in_namespace(1))
    isolated = in_namespace(None) if is_supported(in_namespace(None)) else []
    print(f"{options.hosts} hosts, delayed by {'netem' if has_netem else 'relays'}. Figures are per tree.\n")
    print("| Round trip | Programs | ms | Ratio | Requests per worker | MB |\n|---|---|---:|---:|---:|---:|")
    unsharded = measure(isolated, table, "--unsharded")
    report("unsharded", unsharded, options)
    for delay in options.delays:
        if has_netem:
            results = measure(in_namespace(delay), table)
        else:
            results = measure(isolated, table, "--relay-ms", str(delay))
        report(f"{delay:g} ms", results, options)
        for name, expected in unsharded.items():
            if results[name].metrics != expected.metrics:
                raise SystemExit(f"{name}: the sharded model differs from the unsharded one")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    parser.add_argument("programs", nargs="+", type=Path, help="directories that hold dml, db and worker")
    parser.add_argument("--delays", nargs="+", type=float, default=[0, 1, 5], help="round-trip times in ms")
    parser.add_argument("--hosts", type=int, default=2, help="hosts, each of which should have a core")
    parser.add_argument("--rows", type=int, default=1_000_000, help=f"rows of {COLUMNS} columns")
    parser.add_argument("--classes", type=int, default=2, help="classes of the target")
    parser.add_argument("--iterations", type=int, default=80, help="boosting iterations")
    parser.add_argument("--leaves", type=int, default=31, help="leaves per tree")
    # The arguments of the processes that `measure` starts.
    parser.add_argument("--table", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--relay-ms", type=float, default=0, help=argparse.SUPPRESS)
    parser.add_argument("--unsharded", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.hosts < 2 or options.rows < 40_000 * options.hosts:
        parser.error("sharding needs at least two hosts, and 40,000 rows for each")

    if options.table:
        shards = 1 if options.unsharded else options.hosts
        results = {str(programs): run_dml(programs, shards, options) for programs in options.programs}
        if not options.unsharded:
            results["LightGBM"] = run_lightgbm(options)
        print(json.dumps({name: asdict(result) for name, result in results.items()}))
        return
    with tempfile.TemporaryDirectory() as directory:
        table = Path(directory, "table.csv")
        write_table(Shape(options.rows, COLUMNS, options.classes), options.rows, 2, table)
        compare(table, options)


if __name__ == "__main__":
    main()
