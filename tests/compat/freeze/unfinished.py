"""Makes a data directory whose training was interrupted, and records its models after it has resumed."""

from __future__ import annotations

import contextlib
import json
import pathlib
import subprocess
import tarfile
import tempfile
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any

TRAINING = {
    "name": "unfinished",
    "dataset": "orders",
    "target": "returned",
    "weight": "weight",
    "effort": "default",
    "threshold": "f1",
}


@contextlib.contextmanager
def running(*command: str | pathlib.Path) -> Iterator[str]:
    """Gives the address of a node, and kills the node afterwards."""
    with subprocess.Popen([*command, "--listen", "127.0.0.1:0"], stdout=subprocess.PIPE, text=True) as node:
        try:
            assert node.stdout
            yield node.stdout.readline().split("://")[1].strip()
        finally:
            node.kill()


@contextlib.contextmanager
def cluster(programs: pathlib.Path, data: pathlib.Path) -> Iterator[Callable[..., Any]]:
    """Gives a function that sends requests to a db node with one worker."""

    def request(path: str, body: bytes | None = None, content_type: str = "application/json") -> Any:  # noqa: ANN401
        message = urllib.request.Request(f"http://{api}{path}", body, {"Content-Type": content_type})
        with urllib.request.urlopen(message) as response:
            return json.load(response)

    with running(programs / "db", "--data", data) as db:
        with running(programs / "worker", "--slots", "1", "--join", db) as api:
            yield request


def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    member.uid = member.gid = member.mtime = 0
    member.uname = member.gname = ""
    return None if member.name.endswith("/logs") else member


def record(programs: pathlib.Path, fixtures: pathlib.Path) -> None:
    with tempfile.TemporaryDirectory() as scratch:
        data = pathlib.Path(scratch, "unfinished")
        with cluster(programs, data) as request:
            request("/v1/datasets?name=orders", (fixtures / "tables/orders.csv").read_bytes(), "text/csv")
            training = request("/v1/trainings", json.dumps(TRAINING).encode())
            while training["progress"] < 0.4:
                training = request("/v1/trainings/unfinished")
            assert training["state"] == "running", training
        with tarfile.open(fixtures / "unfinished.tar.gz", "w:gz", format=tarfile.GNU_FORMAT) as archive:
            archive.add(data, data.name, filter=anonymous)
        with cluster(programs, data) as request:
            training = request("/v1/trainings/unfinished?wait=300s")
            models = request("/v1/models")["items"]
    assert training["state"] == "succeeded", training
    expected = {field: training[field] for field in ("id", "state", "recipe", "best")}
    expected["digests"] = {model["id"]: model["digest"] for model in models}
    (fixtures / "unfinished.json").write_text(json.dumps(expected, indent=1, sort_keys=True) + "\n")
