#!/usr/bin/env python3
"""Measures a db node's memory per finished default training, then lists and idle CPU with many resources.

Needs Linux. It runs the programs in BIN_DIR on loopback, with TLS and, if they support it, isolated owners.
It fails if a training takes 100 kB or a list takes 200 ms.
"""

from __future__ import annotations

import argparse
import concurrent.futures
import contextlib
import http.client
import json
import os
import pathlib
import random
import socket
import ssl
import statistics
import subprocess
import tempfile
import time

MAX_KB = 100
MAX_MS = 200
UPLOADERS = 8
LISTS = ["/datasets", "/datasets?search=absent", "/trainings", "/models", "/models?search=absent"]


def free_address() -> str:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"


class Cluster:
    """Db nodes and one worker."""

    def __init__(self, programs: pathlib.Path, directory: str, dbs: int) -> None:
        self.programs = programs
        self.directory = directory
        self.env = {"HOME": directory, "TMPDIR": directory}
        self.dbs = [free_address() for _ in range(dbs)]
        self.api = free_address()
        self.processes: list[subprocess.Popen[bytes]] = []
        self.dml("cluster", "init", "--out", "keys")
        self.tls = ssl.create_default_context(cafile=f"{directory}/keys/ca.pem")
        self.tls.verify_flags &= ~ssl.VERIFY_X509_STRICT

    def dml(self, *args: str) -> str:
        command = [str(self.programs / "dml"), "--cluster", f"https://{self.api}", *args]
        return subprocess.check_output(
            command, cwd=self.directory, env=self.env, text=True, stderr=subprocess.DEVNULL
        ).strip()

    def administer(self, *args: str) -> str:
        return self.dml("--identity", "keys/admin.pem", *args)

    def restart(self) -> None:
        self.stop()
        for number, address in enumerate([*self.dbs, self.api]):
            program, option = ("worker", "--cache") if address == self.api else ("db", "--data")
            command = [str(self.programs / program), "--listen", address, option, str(number)]
            command += ["--identity", "keys/cluster.pem"]
            command += [f"--join={db}" for db in self.dbs if db != address]
            quiet = subprocess.DEVNULL
            self.processes.append(
                subprocess.Popen(command, cwd=self.directory, env=self.env, stdout=quiet, stderr=quiet)
            )
        for _ in range(600):
            with contextlib.suppress(OSError):
                Session(self, "").call("/readyz")
                # Let the nodes compare their replicas, and the allocator return what that took.
                time.sleep(10)
                return
            time.sleep(0.1)
        raise SystemExit("error: the cluster did not start")

    def stop(self) -> None:
        while self.processes:
            process = self.processes.pop()
            process.terminate()
            process.wait()

    def db_files(self, name: str) -> list[str]:
        return [pathlib.Path(f"/proc/{db.pid}/{name}").read_text() for db in self.processes[:-1]]

    def db_kb(self, field: str = "RssAnon:") -> float:
        return statistics.mean(int(text.split(field)[1].split()[0]) for text in self.db_files("status"))

    def db_cpu_seconds(self) -> float:
        ticks = [sum(map(int, text.split()[13:15])) for text in self.db_files("stat")]
        return statistics.mean(ticks) / os.sysconf("SC_CLK_TCK")


class Session:
    """A connection with a token."""

    def __init__(self, cluster: Cluster, token: str) -> None:
        self.connection = http.client.HTTPSConnection(cluster.api, context=cluster.tls, timeout=300)
        self.headers = {"Authorization": f"Bearer {token}"} if token else {}

    def call(self, path: str, body: str | None = None, content_type: str = "text/csv") -> bytes:
        headers = {**self.headers, "Content-Type": content_type}
        self.connection.request("POST" if body else "GET", path, body, headers)
        response = self.connection.getresponse()
        content = response.read()
        if response.status >= 300:
            raise OSError(f"{path}: {response.status} {content[:300]!r}")
        return content

    def milliseconds(self, path: str) -> float:
        started = time.perf_counter()
        self.call(path)
        return (time.perf_counter() - started) * 1000

    def train(self, seeds: range) -> None:
        """Trains the default models on a new table for each seed, as a recurring job does."""
        for seed in seeds:
            rng = random.Random(seed)
            rows = [[round(rng.gauss(0, 1), 3) for _ in range(3)] for _ in range(60)]
            table = "".join(f"{a},{b},{c},{3 * a + b * c + rng.random():.3f}\n" for a, b, c in rows)
            self.call("/v1/datasets?name=hourly", "a,b,c,y\n" + table)
            request = json.dumps({"name": "hourly", "dataset": "hourly", "target": "y"})
            started = json.loads(self.call("/v1/trainings", request, "application/json"))
            state = json.loads(self.call(f"/v1/trainings/{started['id']}?wait=240s"))["state"]
            if state != "succeeded":
                raise SystemExit(f"error: a training is {state}")

    def upload(self, numbers: range) -> None:
        for number in numbers:
            self.call(f"/v1/datasets?name=table-{number}", f"a,b\n{number},1\n")


def measure_trainings(cluster: Cluster, token: str, count: int) -> bool:
    """Prints the growth over the second half of the trainings. The first half fills the caches."""
    samples = []
    half = count // 2
    for first in (0, half):
        print(f"training {first + 1} to {first + half} of {count}", flush=True)
        Session(cluster, token).train(range(first, first + half))
        running = cluster.db_kb()
        cluster.restart()
        samples.append([running, cluster.db_kb(), cluster.db_kb("VmHWM:")])
    costs = [(after - before) / half for before, after in zip(*samples, strict=True)]
    print("kB per training and its dataset: {:.0f} running, {:.0f} restarted, {:.0f} at peak".format(*costs))
    return max(costs) < MAX_KB


def measure_lists(cluster: Cluster, tokens: dict[str, str], datasets: int) -> bool:
    """Prints the times of lists. The trainer's datasets are the oldest, so its lists skip all others."""
    print(f"uploading {datasets} datasets", flush=True)
    with concurrent.futures.ThreadPoolExecutor(UPLOADERS) as pool:
        sessions = [Session(cluster, tokens["uploader"]) for _ in range(UPLOADERS)]
        shares = [range(first, datasets, UPLOADERS) for first in range(UPLOADERS)]
        list(pool.map(Session.upload, sessions, shares))
    time.sleep(10)
    before = cluster.db_cpu_seconds()
    time.sleep(20)
    share = (cluster.db_cpu_seconds() - before) / 20
    print(f"idle db node: {share:.1%} of a core, {cluster.db_kb() / 1024:.0f} MiB")
    medians = []
    for owner, token in tokens.items():
        session = Session(cluster, token)
        for path in [f"/v1{path}" for path in LISTS] + ["/", *LISTS]:
            times = [session.milliseconds(path) for _ in range(5)]
            medians.append(statistics.median(times))
            print(f"{owner:9}{path:28} first {times[0]:4.0f} ms, median {medians[-1]:4.0f} ms")
    return max(medians) < MAX_MS


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", metavar="BIN_DIR", type=pathlib.Path)
    parser.add_argument("--trainings", type=int, default=400)
    parser.add_argument("--resources", type=int, default=30_000)
    parser.add_argument("--dbs", type=int, default=3, choices=[1, 2, 3])
    args = parser.parse_args()
    if not 2 <= args.trainings <= args.resources // 2:
        parser.error("--trainings must be from 2 to half of --resources")
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(args.programs.resolve(), directory, args.dbs)
        try:
            cluster.restart()
            if "isolate" in cluster.dml("cluster", "--help"):
                cluster.administer("cluster", "isolate", "--yes")
            tokens = {
                owner: cluster.administer("token", "add", owner, "--owner", owner, "--scope", "write")
                for owner in ("trainer", "uploader")
            }
            is_small = measure_trainings(cluster, tokens["trainer"], args.trainings)
            is_fast = measure_lists(cluster, tokens, args.resources - 2 * args.trainings)
        finally:
            cluster.stop()
    if not (is_small and is_fast):
        raise SystemExit(f"error: the limits are {MAX_KB} kB per training and {MAX_MS} ms per list")


if __name__ == "__main__":
    main()
