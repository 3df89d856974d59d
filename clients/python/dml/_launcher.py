"""Lets an embedded cluster run this interpreter's function steps and models, and no other code.

Other users of the machine may reach an embedded cluster, so allowing it to run Python would give them this
account. Its `python3` is therefore a launcher that accepts only the scripts in a private directory.
"""

import hashlib
import json
import os
import pathlib
import shlex
import shutil
import sys
import tempfile
from collections.abc import Iterable

PREFIX = "dml-steps-"

REFUSAL = (
    "this embedded cluster runs only the function steps that its own interpreter has run or applied: "
    "apply the workflow again, or pass options=['--allow-exec', sys.executable] to dml.local()"
)

MODEL_REFUSAL = (
    "this embedded cluster runs only the models that its own interpreter has registered since it started: "
    "pass options=['--allow-exec', f'python3={sys.executable}'] to dml.local()"
)

# The files that declare a model, which the cluster rewrites.
DECLARATIONS = ("dml.spec.json", "dml.python-1.json")


class Launcher:
    """The private directory, with the launcher at ``path``."""

    def __init__(self) -> None:
        self._directory = pathlib.Path(tempfile.mkdtemp(prefix=PREFIX))
        self.path = self._directory / "python3"
        # -I keeps this package's directory off the path, where its modules would hide others.
        command = shlex.join([sys.executable, "-I", __file__, str(self._directory)])
        self.path.write_text(f'#!/bin/sh\nexec {command} "$@"\n', encoding="utf-8")
        self.path.chmod(0o700)

    def allow(self, scripts: Iterable[str]) -> None:
        """Accepts these scripts from now on."""
        for script in scripts:
            (self._directory / _digest(script.encode())).write_text(script, encoding="utf-8")

    def close(self) -> None:
        """Removes the directory."""
        shutil.rmtree(self._directory, ignore_errors=True)


def _digest(script: bytes) -> str:
    return f"{hashlib.sha256(script).hexdigest()}.py"


def listing(files: Iterable[tuple[str, bytes]]) -> str:
    """Returns a text that identifies the files of a model."""
    digests = [(name, _digest(content)) for name, content in files if name not in DECLARATIONS]
    return json.dumps(sorted(digests))


def _launch_for_model(directory: str, arguments: list[str]) -> None:
    """Runs the worker's probe in an accepted model's directory, and then its host beside that."""
    model = pathlib.Path.cwd()
    model = model / "model" if "dml_host.py" in arguments else model
    # The host's directory has been probed before the model could write to it.
    probed = pathlib.Path(directory, _digest(os.fsencode(model)) + ".probed")
    if not probed.exists():
        paths = filter(pathlib.Path.is_file, model.rglob("*"))
        found = listing((path.relative_to(model).as_posix(), path.read_bytes()) for path in paths)
        if not pathlib.Path(directory, _digest(found.encode())).exists():
            sys.exit(MODEL_REFUSAL)
        probed.touch()
    os.execv(sys.executable, [sys.executable, *arguments])


def _launch(directory: str, arguments: list[str]) -> None:
    # No step can choose a working directory with such a name.
    if any(path.name.startswith("dml-model-") for path in (pathlib.Path.cwd(), pathlib.Path.cwd().parent)):
        _launch_for_model(directory, arguments)
    if len(arguments) != 2 or arguments[0] != "-u":
        sys.exit(REFUSAL)
    allowed = pathlib.Path(directory, _digest(pathlib.Path(arguments[1]).read_bytes()))
    if not allowed.exists():
        sys.exit(REFUSAL)
    # A step's stored code must not replace the modules of an accepted script.
    os.environ.pop("PYTHONPATH", None)
    os.execv(sys.executable, [sys.executable, "-u", str(allowed)])


if __name__ == "__main__":
    _launch(sys.argv[1], sys.argv[2:])
