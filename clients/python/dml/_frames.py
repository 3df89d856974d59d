"""Data frames as request bodies that keep their column types."""

from __future__ import annotations

import importlib.util
import io
import sys
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence

from ._http import PIECE
from ._types import ArrayLike, Column, DataFrame, Scalar

ARROW_STREAM = "application/vnd.apache.arrow.stream"

BATCH_CELLS = 1 << 19
"""Number of values that are encoded at a time, so that an upload does not copy the whole frame."""


class Frame(ABC):
    """An immutable table. Columns are given as pandas series or one-dimensional NumPy arrays."""

    media_type = ARROW_STREAM

    @property
    @abstractmethod
    def names(self) -> list[str]: ...

    @abstractmethod
    def __len__(self) -> int: ...

    @abstractmethod
    def __getitem__(self, rows: slice) -> Frame: ...

    @abstractmethod
    def take(self, rows: ArrayLike) -> Frame:
        """Returns the rows at the positions in a NumPy array."""

    @abstractmethod
    def renamed(self, names: Sequence[str]) -> Frame: ...

    @abstractmethod
    def with_column(self, name: str, values: Column) -> Frame:
        """Appends a column."""

    @abstractmethod
    def chunks(self) -> Iterator[bytes]:
        """Encodes the table in `media_type`."""

    @abstractmethod
    def identifying_values(self, step: int) -> Iterator[ArrayLike]:
        """Yields NumPy arrays that are equal for equal rows, from at least every `step`-th column."""

    def read_options(self) -> list[tuple[str, str]]:
        """Returns the query parameters with which the cluster reads the chunks exactly."""
        return []

    def prediction_chunks(self) -> Iterator[bytes]:
        """Like `chunks`, for a model."""
        return self.chunks()

    def prediction_options(self) -> list[tuple[str, str]]:
        """Like `read_options`, for a model, which reads text in the formats of its training file."""
        return []

    def declared_types(self) -> dict[str, str]:
        """Returns the column types that the chunks do not state. Only an upload needs them."""
        return {}

    def decode_categories(self, name: str) -> Frame | None:
        """Turns a categorical column of numbers or booleans into a plain one. Returns None for any other."""
        return None

    def _batch_rows(self) -> int:
        return max(1, BATCH_CELLS // max(1, len(self.names)))


class ArrowFrame(Frame):
    """A pyarrow table."""

    def __init__(self, table: DataFrame) -> None:
        self._table = table

    @classmethod
    def from_columns(cls, names: Sequence[str], columns: Sequence[Column]) -> ArrowFrame:
        import pyarrow

        return cls(pyarrow.table([_arrow_array(column) for column in columns], names=list(names)))

    @property
    def names(self) -> list[str]:
        return self._table.column_names

    def __len__(self) -> int:
        return self._table.num_rows

    def __getitem__(self, rows: slice) -> Frame:
        return ArrowFrame(self._table[rows])

    def take(self, rows: ArrayLike) -> Frame:
        return ArrowFrame(self._table.take(rows))

    def renamed(self, names: Sequence[str]) -> Frame:
        return ArrowFrame(self._table.rename_columns(list(names)))

    def with_column(self, name: str, values: Column) -> Frame:
        return ArrowFrame(self._table.append_column(name, _arrow_array(values)))

    def identifying_values(self, step: int) -> Iterator[ArrayLike]:
        from pyarrow import types

        for column in self._table.columns[::step]:
            # NumPy would get an arbitrary category for a missing one.
            yield (
                column.cast(column.type.value_type) if types.is_dictionary(column.type) else column
            ).to_numpy()

    def decode_categories(self, name: str) -> Frame | None:
        from pyarrow import types

        position = self._table.schema.get_field_index(name)
        if position < 0 or not types.is_dictionary(self._table.field(position).type):
            return None
        column = self._table.column(position)
        plain = column.type.value_type
        if not (types.is_integer(plain) or types.is_floating(plain) or types.is_boolean(plain)):
            return None
        return ArrowFrame(self._table.set_column(position, name, column.cast(plain)))

    def chunks(self) -> Iterator[bytes]:
        import pyarrow.ipc

        sink = io.BytesIO()
        with pyarrow.ipc.new_stream(sink, self._table.schema) as writer:
            for batch in self._table.to_batches(self._batch_rows()):
                writer.write_batch(batch)
                yield sink.getvalue()
                sink.seek(0)
                sink.truncate()
        yield sink.getvalue()


class MatrixFrame(Frame):
    """A NumPy matrix of floats with further columns. The extension module reads it in place."""

    def __init__(self, matrix: ArrayLike, names: Sequence[str], more: Sequence[Column] = ()) -> None:
        self._matrix = matrix
        self._names = list(names)
        self._more = more

    @property
    def names(self) -> list[str]:
        return self._names

    def __len__(self) -> int:
        return len(self._matrix)

    def __getitem__(self, rows: slice) -> Frame:
        return self.take(rows)

    def take(self, rows: ArrayLike) -> Frame:
        return MatrixFrame(self._matrix[rows], self._names, [column[rows] for column in self._more])

    def renamed(self, names: Sequence[str]) -> Frame:
        return MatrixFrame(self._matrix, names, self._more)

    def with_column(self, name: str, values: Column) -> Frame:
        return MatrixFrame(self._matrix, [*self._names, name], [*self._more, values])

    def identifying_values(self, step: int) -> Iterator[ArrayLike]:
        return iter([*self._matrix.T[::step], *self._more])

    def chunks(self) -> Iterator[bytes]:
        return ArrowFrame.from_columns(self._names, [*self._matrix.T, *self._more]).chunks()


class PolarsFrame(Frame):
    """A polars frame, which is written as Arrow without pyarrow."""

    def __init__(self, frame: DataFrame) -> None:
        self._frame = frame

    @property
    def names(self) -> list[str]:
        return self._frame.columns

    def __len__(self) -> int:
        return self._frame.height

    def __getitem__(self, rows: slice) -> Frame:
        return PolarsFrame(self._frame[rows])

    def take(self, rows: ArrayLike) -> Frame:
        return PolarsFrame(self._frame[rows])

    def renamed(self, names: Sequence[str]) -> Frame:
        return PolarsFrame(self._frame.rename(dict(zip(self.names, names, strict=True))))

    def with_column(self, name: str, values: Column) -> Frame:
        import polars

        # polars would keep an array of Python strings as opaque objects.
        series = polars.Series(name, values.tolist() if values.dtype == object else values)
        return PolarsFrame(self._frame.with_columns(series))

    def identifying_values(self, step: int) -> Iterator[ArrayLike]:
        return (column.to_numpy() for column in self._frame.get_columns()[::step])

    def chunks(self) -> Iterator[bytes]:
        import polars

        sink = io.BytesIO()
        # With string views, a slice would carry all strings of the whole frame.
        self._frame.write_ipc_stream(sink, compat_level=polars.CompatLevel.oldest())
        sink.seek(0)
        return iter(lambda: sink.read(PIECE), b"")


def has_pyarrow() -> bool:
    return importlib.util.find_spec("pyarrow") is not None


def is_instance(value: Scalar, module: str, name: str) -> bool:
    """Tests for a class of an optional library without importing the library."""
    return isinstance(value, getattr(sys.modules.get(module), name, ()))


def plain_series(series: Column) -> Column:
    """Converts the types that only pandas has: sparse values, periods and intervals."""
    import pandas

    dtype = series.dtype
    if dtype.kind == "c":
        raise ValueError(f"Complex data not supported: split column '{series.name}' into two")
    if isinstance(dtype, pandas.SparseDtype):
        return series.sparse.to_dense()
    if isinstance(dtype, pandas.PeriodDtype):
        return series.dt.to_timestamp()
    if isinstance(dtype, pandas.IntervalDtype):
        return plain_series(series.astype("category"))
    if isinstance(dtype, pandas.CategoricalDtype) and dtype.categories.dtype.kind not in "biuf":
        labels = [str(category) for category in dtype.categories]
        return (
            series.cat.rename_categories(labels) if len(set(labels)) == len(labels) else series.astype(object)
        )
    return series


def is_missing(value: Scalar) -> bool:
    """Returns True for None, NaN, NaT and pandas' NA."""
    if value is None or type(value).__name__ == "NAType":
        return True
    return not hasattr(value, "__len__") and bool(value != value)


def _arrow_array(column: Column) -> Column:
    import pyarrow

    try:
        return pyarrow.array(column, from_pandas=True)
    except (pyarrow.ArrowInvalid, pyarrow.ArrowTypeError, pyarrow.ArrowNotImplementedError, OverflowError):
        # As in a file, a column of mixed types is text.
        return pyarrow.array(
            [None if is_missing(value) else str(value) for value in column], pyarrow.string()
        )
