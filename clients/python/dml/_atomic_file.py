"""Output files that appear only once they are complete."""

from __future__ import annotations

import contextlib
import os
import pathlib
import sys
import uuid
from collections.abc import Iterable


def write(path: str | os.PathLike[str], chunks: Iterable[bytes]) -> None:
    """Writes a file. An existing one is replaced after the last chunk, and keeps its permissions."""
    target = pathlib.Path(path)
    if target.exists() and not target.is_file():
        # A pipe or a device cannot be replaced.
        with target.open("wb") as device:
            device.writelines(chunks)
        return
    target = target.resolve()
    partial = target.with_name(f".dml-{uuid.uuid4().hex}.part")
    # A replacement is private until it gets the permissions of the original.
    mode = 0o600 if target.exists() else 0o666
    try:
        with open(partial, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            file.writelines(chunks)
            with contextlib.suppress(OSError):
                _copy_permissions(target.stat(), file.fileno())
        partial.replace(target)
    finally:
        partial.unlink(missing_ok=True)


def _copy_permissions(original: os.stat_result, descriptor: int) -> None:
    if sys.platform != "win32":
        mode = original.st_mode & 0o777
        try:
            os.fchown(descriptor, -1, original.st_gid)
        except OSError:
            # The rights of one group must not pass to another.
            mode &= 0o707
        os.fchmod(descriptor, mode)
        os.fchown(descriptor, original.st_uid, -1)
