"""Finding and running the `dml` program."""

from __future__ import annotations

import functools
import importlib.metadata
import json
import os
import pathlib
import shutil
import sys

NOT_INSTALLED = (
    "the dml program is not installed: put it on PATH, set DML_PROGRAM to its path, or use the package "
    "'dml-cluster' instead of 'dml-client': run `pip uninstall dml-client`, then "
    "`pip install dml_cluster-*.whl` or `pip install git+URL`, where URL is DML's repository"
)


class ProgramError(RuntimeError):
    """The `dml` program is not installed, or has failed."""


def find() -> str | None:
    """Returns the path of the program: `DML_PROGRAM`, the one from this package's wheel, or one on PATH."""
    program = os.environ.get("DML_PROGRAM") or _bundled() or shutil.which("dml")
    return os.path.abspath(program) if program else None


def environment() -> dict[str, str]:
    """Returns the environment without the `DML_*` variables, which the program reads as options."""
    # The program looks for ONNX Runtime in this environment, which need not be activated.
    return {"VIRTUAL_ENV": sys.prefix} | {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("DML_") or name.startswith("DML_ONNX_")
    }


def error_message(output: bytes) -> str:
    """Returns the error in the output of a command that ran with `--json`."""
    text = output.decode(errors="replace").strip()
    try:
        error = json.loads(text.splitlines()[-1])
        return "; ".join(filter(None, [error["detail"], error.get("hint")]))
    except (ValueError, LookupError, TypeError):
        return text


@functools.cache
def _bundled() -> str | None:
    # The installer's record covers every layout, and the environment need not be activated.
    try:
        files = importlib.metadata.files("dml-cluster") or []
    except importlib.metadata.PackageNotFoundError:
        return None
    # `pip install --target` moves the scripts without correcting the record.
    target = pathlib.Path(__file__).parents[1] / "bin"
    for file in files:
        if file.name in ("dml", "dml.exe"):
            for path in (target / file.name, pathlib.Path(str(file.locate()))):
                if path.is_file():
                    return str(path.resolve())
    return None
