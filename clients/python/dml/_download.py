"""Saving a response to a file."""

from __future__ import annotations

import os
import pathlib
import uuid

from ._http import Answer
from ._progress import Progress


def save(answer: Answer, path: str | os.PathLike[str]) -> None:
    """Streams the body to `path`. An existing file is replaced only when the body is complete."""
    target = pathlib.Path(path)
    if target.exists() and not target.is_file():
        # A pipe or a device cannot be replaced.
        with target.open("wb") as device:
            device.writelines(answer.pieces())
        return
    target = target.resolve()
    partial = target.with_name(f".dml-{uuid.uuid4().hex}.part")
    try:
        with partial.open("xb") as file, Progress(f"downloading {target.name}") as bar:
            file.writelines(bar.track(answer.pieces(), int(answer.headers.get("content-length", 0))))
        if target.exists():
            partial.chmod(target.stat().st_mode)
        partial.replace(target)
    finally:
        partial.unlink(missing_ok=True)
