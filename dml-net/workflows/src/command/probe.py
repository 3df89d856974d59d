"""Prints what the worker needs to know about this interpreter. It imports only the standard library."""

from __future__ import annotations

import json
import pathlib
import re
import sys
from importlib import metadata


def installed(name: str) -> str | None:
    try:
        return metadata.version(name)
    except metadata.PackageNotFoundError:
        return None


def is_met(requirement: str) -> bool:
    pin = re.fullmatch(r"([\w.-]+)==([\w.+!]+)", requirement)
    return pin is not None and installed(pin[1]) == pin[2]


lock = pathlib.Path("requirements.txt")
lines = lock.read_text(encoding="utf-8-sig").splitlines() if lock.is_file() else []
requirements = filter(None, (line.partition("#")[0].strip() for line in lines))
description = {
    "executable": sys.executable,
    "version": f"{sys.version_info.major}.{sys.version_info.minor}",
    "has_pins": all(map(is_met, requirements)),
    "missing": [name for name in sys.argv[1:] if installed(name) is None],
}
print(json.dumps(description))
