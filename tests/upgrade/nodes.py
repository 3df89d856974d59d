"""Nodes as processes, whose addresses and directories outlast an upgrade."""

import os
import signal
import socket
import subprocess
import time
from contextlib import ExitStack, suppress
from pathlib import Path

import dml

RELEASE = Path(os.environ["DML_RELEASE_BIN"]).resolve()
CURRENT = Path(os.environ["DML_BIN"]).resolve()
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("DML_")}
ENVIRONMENT |= {"DML_NO_DISCOVERY": "true", "DML_SLOTS": "1", "NO_COLOR": "1"}
TIMEOUT = 180


def until(what, check):
    """Returns the first result of `check` that is true. A cluster's errors count as false."""
    deadline = time.monotonic() + TIMEOUT
    failure = None
    while time.monotonic() < deadline:
        try:
            if result := check():
                return result
        except (dml.Problem, dml.NoAnswer) as error:
            failure = error
        time.sleep(0.05)
    raise TimeoutError(f"not within {TIMEOUT} s: {what}; last error: {failure}")


def reserve_address(stack):
    """Returns a loopback address. A member also listens on the next port, so that is reserved too."""
    while True:
        first, second = stack.enter_context(socket.socket()), stack.enter_context(socket.socket())
        first.bind(("127.0.0.1", 0))
        port = first.getsockname()[1]
        with suppress(OSError, OverflowError):
            second.bind(("127.0.0.1", port + 1))
            # Linux now lets a program listen on the ports, but does not pick them for anything else.
            for reserved in (first, second):
                reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            return f"127.0.0.1:{port}"


class Node:
    """A directory with one installed program, at first the release's. `stack` ends its process."""

    def __init__(self, program: str, directory: Path, stack: ExitStack):
        directory.mkdir()
        self.program = RELEASE / program
        self.directory = directory
        self.address = reserve_address(stack)
        self._stack = stack
        self._log = directory / "log"
        self._log.touch()
        stack.callback(lambda: print(f"--- {directory.name}\n{self.log()[-6000:]}"))

    def start(self, *arguments):
        environment = ENVIRONMENT | {"DML_LISTEN": self.address, "TMPDIR": str(self.directory)}
        with self._log.open("a") as log:
            self._process = subprocess.Popen(
                [self.program, *arguments], cwd=self.directory, env=environment, stdout=log, stderr=log
            )
        self._stack.enter_context(self._process)
        self._stack.callback(self._process.kill)

    def stop(self):
        self._process.terminate()
        assert self._process.wait(TIMEOUT) == 0

    def upgrade(self, *arguments):
        self.stop()
        self.program = CURRENT / self.program.name
        self.start(*arguments)

    def sleep(self):
        self._process.send_signal(signal.SIGSTOP)

    def wake(self):
        self._process.send_signal(signal.SIGCONT)

    def log(self):
        return self._log.read_text()

    def run(self, *arguments, check=True):
        """Runs a command of the installed release in the node's directory, and returns its output."""
        command = [self.program.with_name("dml"), *arguments]
        done = subprocess.run(
            command, cwd=self.directory, env=ENVIRONMENT, capture_output=True, text=True, timeout=TIMEOUT
        )
        assert not check or done.returncode == 0, done.stderr
        return done.stdout
