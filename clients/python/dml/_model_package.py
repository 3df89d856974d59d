"""Model files and MLflow model directories as the bytes that DML imports."""

from __future__ import annotations

import io
import json
import os
import pathlib
import zipfile
from collections.abc import Mapping
from typing import Any, TypeAlias

Spec: TypeAlias = Mapping[str, Any]
"""A declaration of what a model file lacks, such as `columns` and `labels`."""

SPEC_FILE = "dml.spec.json"


def pack(model: str | os.PathLike[str] | bytes, spec: Spec | None = None) -> bytes:
    """Returns a file's content. A directory, or a file with a declaration, becomes a ZIP archive."""
    if isinstance(model, bytes) or not os.path.isdir(model):
        content = model if isinstance(model, bytes) else pathlib.Path(model).read_bytes()
        if not spec:
            return content
        if content.startswith(b"PK\x03\x04"):
            raise ValueError(f"an archive takes no spec: extract it, or add the declaration as {SPEC_FILE}")
        files = {"model": content}
    else:
        directory = pathlib.Path(model)
        if not (directory / "MLmodel").is_file():
            raise ValueError(f"{directory} is not an MLflow model directory: it has no file MLmodel")
        paths = filter(pathlib.Path.is_file, sorted(directory.rglob("*")))
        files = {path.relative_to(directory).as_posix(): path.read_bytes() for path in paths}
    if spec:
        files[SPEC_FILE] = json.dumps({**json.loads(files.get(SPEC_FILE, b"{}")), **spec}).encode()
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        for name, content in files.items():
            archive.writestr(zipfile.ZipInfo(name), content)
    return packed.getvalue()
