#!/usr/bin/env python3
"""Runs a year of an hourly import, train and predict workflow back to back, with cleanup.

Needs Linux. It runs the programs in BIN_DIR on loopback, and backfills the hours of a paused schedule.
Each run imports a new table.
It fails if memory, disk or ledger size at the end exceed 1.2 times those after a tenth.
"""

from __future__ import annotations

import argparse
import datetime
import http.server
import json
import os
import pathlib
import random
import tempfile
import threading
import time
from typing import Any

from growth import Cluster, Session

MAX_RATIO = 1.2
KEEP_RUNS = 10
BACKFILL_RUNS = 100
FIRST_HOUR = datetime.datetime(2000, 1, 1)

WORKFLOW = """
name = "hourly"
trigger.cron = "0 * * * *"
steps.fetch.import = { connection = "source", path = "rows.csv" }
steps.score.predict = { model = "${fit.model}", dataset = "${fetch.dataset}" }
[steps.fit.train]
dataset = "${fetch.dataset}"
target = "y"
models = [{ kind = "ridge" }]
validation.holdout = 0.2
"""


class Source(http.server.BaseHTTPRequestHandler):
    """Responds to each request with a new table of 60 rows."""

    def do_GET(self) -> None:
        body = "x,y\n" + "".join(f"{x + random.random():.4f},{x + random.random():.4f}\n" for x in range(60))
        self.send_response(200)
        self.send_header("Content-Type", "text/csv")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, format: str, *args: object) -> None:
        pass


def call(session: Session, path: str, body: object = None) -> dict[str, Any]:
    return dict(json.loads(session.call(path, json.dumps(body) if body else None, "application/json")))


def run_hours(session: Session, hours: range) -> None:
    first, last = ((FIRST_HOUR + datetime.timedelta(hours=hours[end])).isoformat() for end in (0, -1))
    request = {"from": first, "to": last}
    runs = call(session, "/v1/workflows/hourly/backfill", request)["runs"]
    while call(session, f"/v1/runs/{runs[-1]['id']}?wait=60s")["state"] in ("queued", "running"):
        pass
    # The ledger remembers the outcomes of the runs that have expired.
    runs = call(session, "/v1/workflows/hourly/backfill", request | {"dry_run": True})["runs"]
    states = [run.get("expired_state") or call(session, f"/v1/runs/{run['id']}")["state"] for run in runs]
    if states != ["succeeded"] * len(hours):
        raise SystemExit(f"error: the runs from {first} ended as {states}")


def disk_kib(directory: pathlib.Path) -> float:
    return sum(path.stat().st_blocks for path in directory.rglob("*")) / 2


def measure(cluster: Cluster, session: Session) -> dict[str, float]:
    directories = [pathlib.Path(cluster.directory, str(number)) for number in range(len(cluster.dbs))]
    worker = pathlib.Path(f"/proc/{cluster.processes[-1].pid}/status").read_text()
    parts = [
        f"{part.name} {disk_kib(part) or part.stat().st_blocks / 2:,.0f}" for part in directories[0].iterdir()
    ]
    print(f"KiB on one disk: {', '.join(sorted(parts))}")
    return {
        "memory per db node, KiB": cluster.db_kb("VmRSS:"),
        "memory of the worker, KiB": int(worker.split("VmRSS:")[1].split()[0]),
        "disk per db node, KiB": sum(map(disk_kib, directories)) / len(directories),
        "ledger, bytes": call(session, "/v1/ledger")["bytes"],
        "datasets": len(call(session, "/v1/datasets?limit=1000")["items"]),
    }


def run_year(cluster: Cluster, options: argparse.Namespace) -> list[dict[str, float]]:
    """Returns the measurements after a tenth of the runs, and after all."""
    token = cluster.administer("token", "add", "bench", "--scope", "admin")
    settings = f"keep_runs = {KEEP_RUNS}\n" + ("" if options.no_cleanup else "cleanup = true")
    call(Session(cluster, token), "/v1/workflows", {"source": settings + WORKFLOW, "paused": True})
    started = time.monotonic()
    results = []
    for begin, end in [(0, options.runs // 10), (options.runs // 10, options.runs)]:
        for first in range(begin, end, BACKFILL_RUNS):
            hours = range(first, min(first + BACKFILL_RUNS, end))
            run_hours(Session(cluster, token), hours)
            memory = cluster.db_kb("VmRSS:")
            print(
                f"{hours.stop} runs, {time.monotonic() - started:.0f} s, {memory:,.0f} KiB per db node",
                flush=True,
            )
        time.sleep(options.settle)
        results.append(measure(cluster, Session(cluster, token)))
    return results


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", metavar="BIN_DIR", type=pathlib.Path)
    parser.add_argument("runs", metavar="RUNS", type=int, nargs="?", default=8760)
    parser.add_argument("--dbs", type=int, default=3, help="the number of db nodes")
    parser.add_argument(
        "--settle", type=float, default=75, help="seconds for blobs to expire before measuring"
    )
    parser.add_argument("--no-cleanup", action="store_true", help="measure the growth without cleanup")
    options = parser.parse_args()
    source = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Source)
    threading.Thread(target=source.serve_forever, daemon=True).start()
    with tempfile.TemporaryDirectory() as directory:
        connections = pathlib.Path(directory, "connections.toml")
        connections.write_text(f'[source]\nurl = "http://127.0.0.1:{source.server_port}/"\n')
        cluster = Cluster(options.programs.resolve(), directory, options.dbs)
        cluster.env["DML_CONNECTIONS"] = os.fspath(connections)
        try:
            cluster.restart()
            early, late = run_year(cluster, options)
        finally:
            cluster.stop()
    print(f"{'runs':28}{options.runs // 10:12,}{options.runs:12,}   ratio")
    for name, value in late.items():
        print(f"{name:28}{early[name]:12,.0f}{value:12,.0f}{value / max(early[name], 1):8.2f}")
    if not options.no_cleanup and any(value > MAX_RATIO * early[name] for name, value in late.items()):
        raise SystemExit(f"error: a ratio exceeds {MAX_RATIO}")


if __name__ == "__main__":
    main()
