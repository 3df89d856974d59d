"""Passes rows to the extension module, with as little conversion as their form allows."""

from __future__ import annotations

from collections.abc import Collection, Sequence

import numpy as np

from ._frames import ArrowFrame, Frame, MatrixFrame, PolarsFrame, has_pyarrow, is_instance
from ._native import Rows
from ._sparse_frame import SparseFrame
from ._types import ArrayLike, DataFrame


def directly(table: ArrayLike, names: Sequence[str] | None, text_features: Collection[str]) -> Rows | None:
    """Converts a matrix or frame of floats, or one simple row, without an Arrow array for each column."""
    if is_instance(table, "pandas", "DataFrame"):
        names = names or list(map(str, table.columns.tolist()))
        if len(table) == 1:
            return _frame_row(table, names, text_features)
        if len(names) == table.shape[1] and _has_one_float_type(table):
            table = table.to_numpy()
    if type(table) is not np.ndarray or table.dtype not in (np.float32, np.float64) or not names:
        return None
    if len(table) == 1:
        return Rows.single(names, table[0].tolist())
    if not len(table) or not has_pyarrow():
        return None
    return _matrix(table, names)


def from_frame(frame: Frame) -> Rows:
    return _in_memory(frame) or Rows.file(b"".join(frame.prediction_chunks()), frame.prediction_options())


def for_training(frame: Frame) -> Rows:
    """Converts a table so that it is read as its upload would be."""
    types = [("type", f"{name}={type_name}") for name, type_name in frame.declared_types().items()]
    return _in_memory(frame) or Rows.file(b"".join(frame.chunks()), [*frame.read_options(), *types])


def _in_memory(frame: Frame) -> Rows | None:
    if isinstance(frame, ArrowFrame):
        return Rows.arrow(frame._table)
    if isinstance(frame, PolarsFrame) and has_pyarrow():
        return Rows.arrow(frame._frame.to_arrow())
    if isinstance(frame, SparseFrame):
        # Only the matrix, without the further columns.
        matrix = frame._matrix
        starts, columns = (each.astype(np.uint32).tobytes() for each in (matrix.indptr, matrix.indices))
        return Rows.sparse(matrix.shape[1], starts, columns, matrix.data.tobytes())
    if not isinstance(frame, MatrixFrame):
        return None
    width = frame._matrix.shape[1]
    rows = _matrix(frame._matrix, frame.names[:width])
    if not frame._more:
        return rows
    return rows.beside(Rows.arrow(ArrowFrame.from_columns(frame.names[width:], frame._more)._table))


def _matrix(table: np.ndarray, names: Sequence[str]) -> Rows:
    import pyarrow

    is_row_major = not table.flags.f_contiguous
    flat = pyarrow.array(table.ravel("C" if is_row_major else "F"))
    return Rows.matrix(names, pyarrow.table([flat], names=["values"]), is_row_major)


def _has_one_float_type(frame: DataFrame) -> bool:
    dtypes = frame.dtypes.tolist()
    return all(isinstance(dtype, np.dtype) and dtype.kind == "f" and dtype == dtypes[0] for dtype in dtypes)


def _frame_row(frame: DataFrame, names: Sequence[str], text_features: Collection[str]) -> Rows | None:
    values = frame.to_numpy(dtype=object)[0].tolist()
    for at, name in enumerate(names if text_features else ()):
        value = values[at]
        is_number = name in text_features and isinstance(value, (int, float)) and value == value
        # The values of a categorical column are labels, even if they are numbers.
        if is_number and frame.iloc[:, at].dtype == "category":
            if type(value) is not int:
                return None
            values[at] = str(value)
    return Rows.single(names, values) if names else None
