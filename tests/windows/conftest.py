"""Runs the programs and Python of both systems. suite.sh sets the variables that say where they are."""

import json
import os
import pathlib
import shutil
import subprocess
import time

import pytest

ROOT = pathlib.Path(__file__).parents[2]
WINDOWS_BIN = pathlib.Path(os.environ["DML_WINDOWS_BIN"])
WINDOWS_PYTHON = pathlib.Path(os.environ["DML_WINDOWS_PYTHON"])
PROGRAMS = {
    "linux": [pathlib.Path(os.environ["DML_BIN"], "dml")],
    "windows": ["wine", WINDOWS_BIN / "dml.exe"],
}
LIMIT = 180


def windows_path(path):
    return "Z:" + str(path).replace("/", "\\")


ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("DML_")} | {
    "DML_NO_DISCOVERY": "true",
    "DML_LISTEN": "127.0.0.1:0",
    "WINEPATH": ";".join(
        map(windows_path, [WINDOWS_PYTHON, WINDOWS_PYTHON / "Lib/site-packages/duckdb_cli"])
    ),
}


def until(condition):
    deadline = time.monotonic() + LIMIT
    while not (value := condition()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.2)
    return value


class Machine:
    """A working directory on one of the systems."""

    def __init__(self, system, directory):
        self.system, self.directory, self.process = system, directory, None
        directory.mkdir(parents=True)

    def start(self, *arguments, name="command", program=None, **variables):
        command = [*(program or PROGRAMS[self.system]), *arguments]
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        process = subprocess.Popen(command, cwd=self.directory, env=ENVIRONMENT | variables, **streams)
        # Under Wine, Python cannot write to a file of Linux.
        process.copies = []
        for pipe, suffix in [(process.stdout, "out"), (process.stderr, "err")]:
            with pipe, open(self.directory / f"{name}.{suffix}", "wb") as file:
                process.copies.append(subprocess.Popen(["cat"], stdin=pipe, stdout=file))
        return process

    def read(self, name):
        return (self.directory / name).read_text()

    def run(self, *arguments, status=0, **options):
        process = self.start(*arguments, **options)
        try:
            for each in [process, *process.copies]:
                each.wait(LIMIT)
        finally:
            process.kill()
        assert process.returncode == status, self.read("command.err")
        return self.read("command.err" if status else "command.out")

    def json(self, *arguments):
        return json.loads(self.run(*arguments, "--json"))

    def serve(self, *arguments):
        self.process = self.start(*arguments, "--json", name="server")

        def greeting():
            assert self.process.poll() is None, self.read("server.err")
            return self.read("server.out").endswith("}\n")

        until(greeting)
        return json.loads(self.read("server.out"))

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()


@pytest.fixture(scope="session", autouse=True)
def wine():
    """Keeps Wine running between commands, and then ends all that the tests have left."""
    subprocess.run(["wineserver", "--persistent"])
    # Its services and its desktop would otherwise start with some command, and keep that one's pipes open.
    silent = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.DEVNULL)
    subprocess.run(["wineboot"], check=True, **silent)
    subprocess.Popen(["wine", "notepad"], **silent)
    yield
    subprocess.run(["wineserver", "--kill"])


@pytest.fixture
def machine(tmp_path):
    machines = []

    def create(system):
        machines.append(Machine(system, tmp_path / f"{system} größe 数据 {len(machines)}"))
        return machines[-1]

    yield create
    for each in machines:
        each.kill()


@pytest.fixture
def python(machine):
    """Runs a script in the Python of Windows, with the package as in the wheel, and returns its output."""
    windows = machine("windows")
    package = shutil.copytree(ROOT / "clients/python/dml", windows.directory / "package/dml")
    shutil.copy(WINDOWS_BIN / "dml_python.dll", package / "_native.pyd")
    shutil.copytree(ROOT / "data", windows.directory / "data")

    def run(script):
        (windows.directory / "script.py").write_text(script)
        return windows.run(
            "-Xutf8",
            "script.py",
            program=["wine", WINDOWS_PYTHON / "python.exe"],
            PYTHONPATH=windows_path(package.parent),
            DML_PROGRAM=windows_path(WINDOWS_BIN / "dml.exe"),
        )

    return run
