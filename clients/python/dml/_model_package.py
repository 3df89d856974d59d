"""Model files, MLflow model directories and Python code as the bytes that DML imports."""

from __future__ import annotations

import contextlib
import io
import json
import os
import pathlib
import zipfile
from collections.abc import Iterator, Mapping
from typing import Any, TypeAlias

from ._launcher import listing

Spec: TypeAlias = Mapping[str, Any]
"""A declaration of what a model file lacks, such as `columns` and `labels`."""

SPEC_FILE = "dml.spec.json"

ZIP_MAGIC = b"PK\x03\x04"


def pack(model: str | os.PathLike[str] | bytes, spec: Spec | None = None) -> bytes:
    """Returns a file's content. A directory, a script, or a file with a declaration becomes a ZIP archive."""
    if isinstance(model, bytes) or not os.path.isdir(model):
        content = model if isinstance(model, bytes) else pathlib.Path(model).read_bytes()
        if not spec and not is_script(model):
            return content
        if content.startswith(ZIP_MAGIC):
            raise ValueError(f"an archive takes no spec: extract it, or add the declaration as {SPEC_FILE}")
        files = {"model.py" if is_script(model) else "model": content}
    else:
        directory = pathlib.Path(model)
        if not any((directory / name).is_file() for name in ("MLmodel", "model.py")):
            raise ValueError(
                f"{directory} is not an MLflow model directory: it has no file MLmodel, and no model.py"
            )
        files = read_directory(directory)
    if spec:
        files[SPEC_FILE] = json.dumps({**json.loads(files.get(SPEC_FILE, b"{}")), **spec}).encode()
    return archive(files)


def is_script(model: str | os.PathLike[str] | bytes) -> bool:
    return not isinstance(model, bytes) and os.fspath(model).endswith(".py")


def read_directory(directory: pathlib.Path) -> dict[str, bytes]:
    """Returns the files of some code. Hidden files may hold secrets, and are left out like caches."""
    files: dict[str, bytes] = {}
    for path in sorted(directory.iterdir()):
        if path.name.startswith(".") or path.name == "__pycache__" or (path / "pyvenv.cfg").is_file():
            continue
        if path.is_dir():
            files |= {f"{path.name}/{name}": content for name, content in read_directory(path).items()}
        elif path.is_file():
            files[path.name] = path.read_bytes()
    return files


def archive(files: Mapping[str, bytes]) -> bytes:
    """Returns a ZIP archive, which is always the same for the same files."""
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as writer:
        for name, content in files.items():
            writer.writestr(zipfile.ZipInfo(name), content)
    return packed.getvalue()


def listings(model: bytes | os.PathLike[str]) -> Iterator[str]:
    """Yields the text by which the launcher of an embedded cluster recognizes an archive of Python code."""
    if isinstance(model, bytes) and model.startswith(ZIP_MAGIC):
        with contextlib.suppress(zipfile.BadZipFile), zipfile.ZipFile(io.BytesIO(model)) as reader:
            if {"model.py", "requirements.txt"} & set(reader.namelist()):
                yield listing((name, reader.read(name)) for name in reader.namelist())
