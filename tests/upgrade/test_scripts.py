"""The scripts in scripts.toml give the same output and exit code with each release's programs and today's."""

import functools
import os
import socket
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
import tomllib

HERE = Path(__file__).parent
SUITE = tomllib.loads((HERE / "scripts.toml").read_text())
RELEASES = (HERE.parent / "compat/releases.txt").read_text().split()[::2]
CASES = [
    (name, release)
    for name, script in SUITE["scripts"].items()
    for release in RELEASES[RELEASES.index(script.get("since", RELEASES[0])) :]
]
CONNECTIONS = '[warehouse]\nurl = { env = "WAREHOUSE_URL" }\npassword = { env = "PGPASSWORD" }\n'


def shell(script, directory, environment):
    command = ["bash", "-e", "-o", "pipefail", "-c", script]
    return subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, timeout=300
    )


def start_cluster(programs, directory, stack):
    """Starts `dml up` with the suite's files, and returns the environment of its scripts."""
    for name, content in {**SUITE["files"], "connections.toml": CONNECTIONS}.items():
        (directory / name).write_text(content)
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    environment = {**os.environ, "PATH": f"{programs}:{os.environ['PATH']}"}
    cluster = subprocess.Popen(
        [programs / "dml", "up", "--listen", address],
        cwd=directory,
        env={**environment, "DML_CONNECTIONS": "connections.toml"},
    )
    stack.enter_context(cluster)
    stack.callback(cluster.kill)
    environment["DML_CLUSTER"] = f"http://{address}"
    deadline = time.monotonic() + 60
    while shell('curl -sf "$DML_CLUSTER/readyz"', directory, environment).returncode:
        assert cluster.poll() is None and time.monotonic() < deadline
        time.sleep(0.2)
    setup = shell(SUITE["setup"], directory, environment)
    assert setup.returncode == 0, setup.stderr
    return environment


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    with ExitStack() as stack:

        @functools.cache
        def cluster(programs):
            directory = tmp_path_factory.mktemp("cluster")
            return directory, start_cluster(programs, directory, stack)

        @functools.cache
        def outcome(name, programs):
            finished = shell(SUITE["scripts"][name]["run"], *cluster(programs))
            print(f"{programs}: {finished.stderr}")
            return finished.returncode, finished.stdout

        yield outcome


@pytest.mark.parametrize(("name", "release"), CASES)
def test_a_script_gives_what_it_gave(run, name, release):
    script = SUITE["scripts"][name]
    today = run(name, Path(os.environ["DML_BIN"]))
    released = run(name, Path(os.environ["DML_RELEASES"], release))
    assert today[0] == script.get("exit", 0)
    if release in script.get("differs", {}):
        assert today != released, "this difference no longer exists"
        assert today[1] == script["prints"]
    else:
        assert today == released
