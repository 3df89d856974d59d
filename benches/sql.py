#!/usr/bin/env python3
"""Times a join, a group by and a window: DML between stored datasets, and DuckDB between Parquet files.

Needs Linux, and `duckdb` on PATH. Each side is told that it has 1 GiB. The peak is the sampled anonymous
memory of all its processes. The script fails if the two results differ.
"""

from __future__ import annotations

import argparse
import contextlib
import importlib.util
import os
import pathlib
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator

# The wheel's launcher would add Python's startup to DuckDB's time.
WHEEL = importlib.util.find_spec("duckdb_cli")
DUCKDB = str(pathlib.Path(WHEEL.origin).with_name("duckdb")) if WHEEL and WHEEL.origin else "duckdb"
TABLES = {
    "orders": """select range as id, (hash(range) % ({rows} // 50))::bigint as customer,
        date '2025-01-01' + (hash(range::varchar) % 365)::int as day, range * 7919 % 10007 / 4 as amount
        from range({rows})""",
    "customers": "select range as customer, 'region ' || range % 20 as region from range({rows} // 50)",
}
QUERY = """select customer, region, date_trunc('{period}', day)::date as period, count(*) as n,
    sum(amount) as spent, sum(sum(amount)) over (partition by customer order by period) as running
    from orders join customers using (customer) group by customer, region, period"""


def run(*command: str) -> str:
    return subprocess.check_output(command, text=True, stdin=subprocess.DEVNULL).strip()


def duckdb(script: str) -> list[str]:
    return [DUCKDB, "-no-init", "-csv", "-noheader", "-c", script]


def resident_kib(pid: int) -> int:
    """Returns the anonymous memory of a process and its descendants."""
    total = 0
    process = pathlib.Path(f"/proc/{pid}")
    with contextlib.suppress(OSError, IndexError):
        total = int((process / "status").read_text().split("RssAnon:")[1].split()[0])
        for children in process.glob("task/*/children"):
            total += sum(resident_kib(int(child)) for child in children.read_text().split())
    return total


def measure(command: list[str], server: int | None = None) -> tuple[float, int]:
    """Returns a command's seconds, and its or the server's peak memory in MiB."""
    started = time.perf_counter()
    sampled = started
    peak = 0
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            time.sleep(0.003)
            if time.perf_counter() - sampled > 0.1:
                sampled = time.perf_counter()
                peak = max(peak, resident_kib(server or process.pid))
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, command)
    return time.perf_counter() - started, peak >> 10


@contextlib.contextmanager
def cluster(dml: str) -> Iterator[int]:
    """Starts a cluster that has only the tables, so that it cannot reuse a stored result."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    os.environ.pop("DML_CLUSTER", None)
    with tempfile.TemporaryDirectory() as data:
        command = [dml, "--data", data, "up", "--listen", address, "--memory", "1GiB"]
        server = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        os.environ["DML_CLUSTER"] = f"http://{address}"
        try:
            while subprocess.run([dml, "workflow", "ls"], capture_output=True).returncode:
                if server.poll() is not None:
                    raise SystemExit("error: the cluster did not start")
                time.sleep(0.1)
            for table in TABLES:
                run(dml, "dataset", "add", f"{table}.parquet")
            yield server.pid
        finally:
            server.terminate()
            server.wait()


def compare(dml: str, query: str, repeats: int) -> str:
    views = "".join(f"create view {table} as from '{table}.parquet'; " for table in TABLES)
    baseline = duckdb(f"set memory_limit = '1GiB'; {views} copy ({query}) to 'alone.parquet'")
    command = [dml, "dataset", "sql", query, "--engine", "duckdb"]
    alone = []
    ours = []
    for repeat in range(repeats):
        alone.append(measure(baseline))
        with cluster(dml) as server:
            ours.append(measure(command, server))
            if repeat == 0:
                run(*command, "-o", "dml.parquet")
    [expected, found] = [
        run(*duckdb(f"select count(*), sum(hash(t)) from '{name}.parquet' t")) for name in ("alone", "dml")
    ]
    if found != expected:
        raise SystemExit(f"error: the rows and checksum are {found}, but DuckDB alone has {expected}")
    times = [statistics.median(seconds for seconds, _ in runs) for runs in (alone, ours)]
    peaks = [max(peak for _, peak in runs) for runs in (alone, ours)]
    cells = [f"{seconds:.2f} s, {peak} MiB" for seconds, peak in zip(times, peaks, strict=True)]
    return " | ".join([f"{int(found.split(',')[0]):,}", *cells, f"{times[1] / times[0]:.2f}"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dml", type=os.path.abspath, help="a release build of the program")
    parser.add_argument("--rows", type=int, nargs="+", default=[1_000_000, 10_000_000])
    parser.add_argument("--repeats", type=int, default=3)
    arguments = parser.parse_args()
    os.environ["DML_DUCKDB"] = DUCKDB
    print("| Rows | Grouped by | Result rows | DuckDB alone | DML | Ratio |\n|---|---|---|---|---|---|")
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        for rows in arguments.rows:
            for table, select in TABLES.items():
                run(*duckdb(f"copy ({select.format(rows=rows)}) to '{table}.parquet'"))
            for period in ("month", "day"):
                cells = compare(arguments.dml, QUERY.format(period=period), arguments.repeats)
                print(f"| {rows:,} | {period} | {cells} |", flush=True)


if __name__ == "__main__":
    main()
