"""Recognizes an estimator's training rows among the rows that it scores, without keeping them."""

from __future__ import annotations

import math
import numbers
import zlib

import numpy as np

from . import _notes
from ._frames import Frame, is_missing
from ._types import Scalar

_SAMPLE_ROWS = 256
_MAX_COLUMNS = 64
"""Of a wider table, evenly spaced columns identify a row."""

_MIN_FOUND = 3
_MIN_SHARE = 0.5
_MULTIPLIER = np.uint64(0x9E3779B97F4A7C15)


def sample(frame: Frame) -> tuple[int, bytes]:
    """Returns the number of rows, and the hashes of evenly spaced ones."""
    positions = np.linspace(0, len(frame) - 1, min(len(frame), _SAMPLE_ROWS)).astype(int)
    return len(frame), _hashes(frame.take(positions)).tobytes()


def warn_if_scored(training: tuple[int, bytes], frame: Frame) -> None:
    """Warns if `frame` includes the training table, or if most of its rows are estimated to be from there."""
    rows, sampled = training[0], np.frombuffer(training[1], "<u8")
    found = int(np.isin(sampled, _hashes(frame)).sum())
    has_all = found == len(sampled) and len(frame) >= rows
    # In a table with few distinct rows, new rows also equal training rows.
    are_distinct = len(np.unique(sampled)) >= 0.99 * len(sampled)
    has_many = found >= _MIN_FOUND and found / len(sampled) * rows >= _MIN_SHARE * len(frame)
    if has_all or are_distinct and has_many:
        message = (
            "X has rows that the model was fitted to, so this score is optimistic: "
            "score other rows, or use metrics_ or cross_val_score"
        )
        _notes.warn([{"code": "compared-on-training-data", "warning": True, "message": message}])


def _hashes(frame: Frame) -> np.ndarray:
    hashes = np.zeros(len(frame), "<u8")
    step = math.ceil(len(frame.names) / _MAX_COLUMNS)
    for column in frame.identifying_values(step):
        hashes = (hashes ^ _bits(column)) * _MULTIPLIER
        hashes ^= hashes >> np.uint64(32)
    return hashes


def _bits(column: np.ndarray) -> np.ndarray:
    """Returns the same bits for a value whatever the array's type, which depends on its other values."""
    if column.dtype.kind not in "biufmM":
        column = np.fromiter(map(_number, column), "float64", len(column))
    values = column.astype("float64")
    return np.where(np.isnan(values), np.inf, values).view("u8")


def _number(value: Scalar) -> float:
    if isinstance(value, numbers.Real):
        return float(value)
    return math.nan if is_missing(value) else zlib.crc32(str(value).encode(errors="replace"))
