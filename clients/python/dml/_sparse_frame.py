"""A SciPy sparse matrix as a table, and the limits within which it can be made dense."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from ._frames import Frame, MatrixFrame, has_pyarrow
from ._tables import from_columns
from ._types import ArrayLike, Column

MAX_COLUMNS = 1 << 18
MAX_STORED_VALUES = (1 << 32) - 1

MAX_DENSE_CELLS = 250_000_000
"""Rows times columns of a sparse matrix that is made dense at once, which then takes 2 GB."""

MAX_DENSE_COLUMNS = 10_000
"""The limit of any table, which includes its target."""


class SparseFrame(Frame):
    """A CSR matrix of floats, with sorted indices and no stored zeros, and further columns."""

    def __init__(self, matrix: ArrayLike, names: Sequence[str], more: Sequence[Column] = ()) -> None:
        self._matrix = matrix
        self._names = list(names)
        self._more = more

    @classmethod
    def copy_of(cls, matrix: ArrayLike, names: Sequence[str]) -> SparseFrame:
        """Converts a sparse matrix of any format."""
        rows = matrix.tocsr().astype("float64", copy=True)
        rows.sum_duplicates()
        rows.eliminate_zeros()
        return cls(rows, names)

    @property
    def names(self) -> list[str]:
        return self._names

    def __len__(self) -> int:
        return self._matrix.shape[0]

    def __getitem__(self, rows: slice) -> Frame:
        return self.take(rows)

    def take(self, rows: ArrayLike) -> Frame:
        return SparseFrame(self._matrix[rows], self._names, [column[rows] for column in self._more])

    def renamed(self, names: Sequence[str]) -> Frame:
        return SparseFrame(self._matrix, names, self._more)

    def with_column(self, name: str, values: Column) -> Frame:
        return SparseFrame(self._matrix, [*self._names, name], [*self._more, values])

    def identifying_values(self, step: int) -> Iterator[ArrayLike]:
        import numpy as np

        # Most rows are zero in any few columns, so all columns are summed, each with its own factor.
        factors = np.random.RandomState(0).random_sample(self._matrix.shape[1])
        return iter([self._matrix @ factors, *self._more])

    def chunks(self) -> Iterator[bytes]:
        raise TypeError("a sparse matrix must be made dense before it is sent")

    def split(self) -> tuple[list[str], Frame]:
        """Returns the names of the matrix's columns, and a table of the further ones."""
        width = self._matrix.shape[1]
        return self._names[:width], from_columns(self._names[width:], self._more)

    def dense_columns(self, names: Collection[str]) -> Frame:
        """Returns a dense table of a few of the matrix's columns, and the further ones."""
        import numpy as np

        width = self._matrix.shape[1]
        positions = [at for at in range(width) if self._names[at] in names]
        entries = self._matrix[:, positions].tocoo()
        columns = np.zeros((len(positions), len(self)))
        columns[entries.col, entries.row] = entries.data
        kept = [self._names[at] for at in positions]
        return from_columns(kept + self._names[width:], [*columns, *self._more])

    def can_be_dense(self) -> bool:
        return _fits_dense(self._matrix, len(self._more))

    def dense(self, reason: str) -> Frame:
        """Returns the dense table. `reason` is for the error if that is too large."""
        matrix = to_dense(self._matrix, reason, len(self._more))
        if has_pyarrow():
            return MatrixFrame(matrix, self._names, self._more)
        return from_columns(self._names, [*matrix.T, *self._more])


def densified(frame: Frame, reason: str) -> Frame:
    """Makes a sparse table dense, and keeps any other."""
    return frame.dense(reason) if isinstance(frame, SparseFrame) else frame


def check_size(matrix: ArrayLike) -> None:
    if matrix.shape[-1] > MAX_COLUMNS or matrix.nnz > MAX_STORED_VALUES:
        raise ValueError(
            f"the sparse matrix X has the shape {matrix.shape} and {matrix.nnz:,} values, over the limit of "
            f"{MAX_COLUMNS:,} columns or {MAX_STORED_VALUES:,} values: select or hash to fewer columns"
        )


def to_dense(matrix: ArrayLike, reason: str, more_columns: int = 0) -> ArrayLike:
    """Returns an array of floats, or raises an error that starts with `reason`."""
    if not _fits_dense(matrix, more_columns):
        raise ValueError(
            f"{reason}, but the sparse matrix X has the shape {matrix.shape}, over the limit of "
            f"{MAX_DENSE_CELLS:,} cells or {MAX_DENSE_COLUMNS:,} columns with the target: do without that, "
            "or select fewer columns"
        )
    return matrix.astype("float64").toarray(order="F")


def _fits_dense(matrix: ArrayLike, more_columns: int) -> bool:
    rows, columns = matrix.shape
    return bool(rows * columns <= MAX_DENSE_CELLS and columns + more_columns <= MAX_DENSE_COLUMNS)
