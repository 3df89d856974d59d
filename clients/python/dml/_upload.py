"""Tables and forms as request bodies."""

from __future__ import annotations

import math
import os
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, TypeAlias

from ._frames import ARROW_STREAM, Frame
from ._http import PIECE, Body, Problem, encoded
from ._progress import Progress
from ._table_log import warn_of_table_log
from ._types import ArrayLike, Scalar

Row: TypeAlias = Mapping[str, Any]
Table: TypeAlias = str | os.PathLike[str] | bytes | Iterable[Row] | Any
"""A file's path, CSV or Arrow as bytes, rows as dictionaries, or a data frame."""

FormField: TypeAlias = tuple[str, str, bytes | Callable[[], Iterable[bytes]]]
"""A name, a media type and the content."""


def encode_table(table: Table) -> tuple[Body, str, str | None]:
    """Returns the body, the media type and the default name of a table that is not a data frame."""
    if isinstance(table, bytes):
        is_arrow = table.startswith((b"ARROW1", b"\xff\xff\xff\xff"))
        return table, ARROW_STREAM if is_arrow else "text/csv", None
    if isinstance(table, (str, os.PathLike)):
        name = os.path.basename(table)
        for extension in (".gz", ".zst"):
            name = name.removesuffix(extension)
        stem, extension = os.path.splitext(name)
        if extension == ".parquet":
            warn_of_table_log(table)
        # The cluster detects every other format from the content.
        media_type = "application/x-ndjson" if extension in (".ndjson", ".jsonl") else "text/csv"
        stem = "".join(char for char in stem if char.isalnum() or char in " -_.,+()=#@").lstrip(". ")[:66]
        return open(table, "rb"), media_type, stem or "table"
    return b"\n".join(map(encoded, json_rows(table))), "application/x-ndjson", None


def encode_frame(frame: Frame, retyped: Sequence[str]) -> tuple[Body, str, None]:
    """Like `encode_table`. Declared types go into a form, which has more space than a query.

    The caller states the types of the columns `retyped`.
    """
    types = {name: type_name for name, type_name in frame.declared_types().items() if name not in retyped}
    if not types:
        return frame.chunks, frame.media_type, None
    declarations = "\n".join(f"{name}={type_name}" for name, type_name in types.items()).encode()
    form = multipart([("read.type", "text/plain", declarations), ("file", frame.media_type, frame.chunks)])
    return *form, None


def multipart(fields: Sequence[FormField]) -> tuple[Body, str]:
    """Returns the body and media type of a form (RFC 7578)."""
    boundary = uuid.uuid4().hex

    def chunks() -> Iterator[bytes]:
        for name, media_type, content in fields:
            disposition = f'content-disposition: form-data; name="{name}"'
            yield f"--{boundary}\r\n{disposition}\r\ncontent-type: {media_type}\r\n\r\n".encode()
            yield from content() if callable(content) else [content]
            yield b"\r\n"
        yield f"--{boundary}--\r\n".encode()

    return chunks, f"multipart/form-data; boundary={boundary}"


def tracked(body: Body, bar: Progress) -> Body:
    """Returns the same body, which updates ``bar`` while it is sent."""
    if isinstance(body, bytes):
        return body

    def chunks() -> Iterator[bytes]:
        if callable(body):
            return bar.track(body(), None)
        total = body.seek(0, os.SEEK_END)
        body.seek(0)
        return bar.track(iter(lambda: body.read(PIECE), b""), total)

    return chunks


def json_rows(rows: Iterable[Row]) -> list[dict[str, Any]]:
    """Converts the values of rows with `json_value`."""
    try:
        return [{name: json_value(value) for name, value in row.items()} for row in rows]
    except AttributeError:
        raise TypeError(
            f"cannot read a {type(rows).__name__} as a table: pass a data frame, a path or a list of dicts"
        ) from None


def json_value(value: Scalar) -> Scalar:
    """Converts NumPy scalars to Python's, dates to ISO 8601, and NaN, NaT and NA to None."""
    if type(value).__name__ in ("NaTType", "NAType"):
        return None
    if hasattr(value, "item"):
        value = value.item()
    if isinstance(value, float) and math.isnan(value):
        return None
    if hasattr(value, "isoformat"):
        return value.isoformat()
    return value


def in_batches(rows: ArrayLike, size: int, send: Callable[[Any], Any]) -> list[Any]:
    """Calls `send` with `size` rows at a time, and halves a batch that is too large for one request."""
    results = []
    for start in range(0, max(len(rows), 1), size):
        batch = rows[start : start + size]
        try:
            results.append(send(batch))
        except Problem as problem:
            if problem.status != 413 or len(batch) < 2:
                raise
            results += in_batches(batch, (len(batch) + 1) // 2, send)
    return results
