"""Saving a response to a file."""

from __future__ import annotations

import os

from . import _atomic_file
from ._http import Answer
from ._progress import Progress


def save(answer: Answer, path: str | os.PathLike[str]) -> None:
    """Streams the body to `path`. An existing file is replaced only when the body is complete."""
    with Progress(f"downloading {os.path.basename(path)}") as bar:
        _atomic_file.write(path, bar.track(answer.pieces(), int(answer.headers.get("content-length", 0))))
