"""Validation of the estimators' `X`, `y` and `sample_weight`, and their conversion to a table."""

from __future__ import annotations

import functools
import numbers
import unicodedata
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from scipy.sparse import issparse
from sklearn.base import BaseEstimator
from sklearn.utils.validation import check_array, column_or_1d, validate_data

from ._frames import Frame, MatrixFrame, has_pyarrow, is_missing
from ._loaded_model import to_frame
from ._sparse_frame import SparseFrame, check_size, to_dense
from ._tables import library_of, materialize
from ._types import ArrayLike, Scalar

MAX_LABEL_BYTES = 256
"""Length up to which the cluster tells categories apart."""

MAX_REPEATED_CELLS = 100_000
"""Size up to which integer weights are applied by repeating rows."""

SPARSE_BATCH_CELLS = 4_000_000


@dataclass(frozen=True)
class Samples:
    """The rows to train on."""

    features: Frame
    y: np.ndarray
    weights: np.ndarray | None
    origins: np.ndarray | None = None
    """For repeated rows, the row that each is a copy of."""
    groups: np.ndarray | None = None

    def take(self, rows: np.ndarray) -> Samples:
        optional = (
            None if each is None else each[rows] for each in (self.weights, self.origins, self.groups)
        )
        return Samples(self.features.take(rows), self.y[rows], *optional)

    def repeated(self) -> Samples:
        """Replaces the integer weights of a small table by copies of its rows.

        scikit-learn defines an integer weight as that many copies. DML weights the loss, but counts rows for
        scaling, bins and leaf sizes, and the difference is largest in a small table.
        """
        weights = self.weights
        if weights is None or weights.sum() * len(self.features.names) > MAX_REPEATED_CELLS:
            return self
        if (weights != weights.round()).any():
            return self
        rows = np.repeat(np.arange(len(weights)), weights.astype("int64"))
        return replace(self.take(rows), weights=None, origins=rows if weights.max() > 1 else None)

    def table(self, target: str) -> tuple[Frame, dict[str, str]]:
        """Returns the table to upload, and the options of a training that name its special columns."""
        table = self.features.with_column(target, self.y)
        options = {}
        # As a group, the copies of a row stay on one side of each validation split.
        groups = self.origins if self.groups is None else self.groups
        for option, values in (("weight", self.weights), ("group", groups)):
            if values is not None:
                options[option] = unused_name(option, table.names)
                table = table.with_column(options[option], values)
        return table, options


def features(
    estimator: BaseEstimator, X: ArrayLike, *, reset: bool, categorical: ArrayLike = None
) -> tuple[ArrayLike, list[str]]:
    """Validates `X` as scikit-learn does. Returns a frame or matrix, and the model's column names.

    A sparse matrix stays sparse, unless it has category codes.
    """
    X = materialize(X)
    if library_of(X) is None:
        X = _array(estimator, X)
    elif 0 in X.shape:
        raise ValueError(f"X has the shape {X.shape}, but at least one row and one column are required")
    validate_data(estimator, X, reset=reset, skip_check_array=True)
    has_codes = np.ndim(categorical) == 1 and len(categorical) > 0 or vars(estimator).get("_coded_columns_")
    if has_codes and issparse(X):
        X = to_dense(X, "categorical_feature needs a dense table")
    if categorical is not None:
        estimator._coded_columns_ = _coded_columns(X, categorical)
    if coded := vars(estimator).get("_coded_columns_"):
        X = _with_categories(X, coded)
    given = getattr(estimator, "feature_names_in_", None)
    return X, list(_column_names(("",) * X.shape[1] if given is None else tuple(given)))


def frame(estimator: BaseEstimator, X: ArrayLike, *, reset: bool, categorical: ArrayLike = None) -> Frame:
    """Like `features`, and returns a table with the model's column names."""
    rows, names = features(estimator, X, reset=reset, categorical=categorical)
    if issparse(rows):
        return SparseFrame.copy_of(rows, names)
    if type(rows) is np.ndarray and rows.dtype == np.float64 and has_pyarrow():
        return MatrixFrame(rows, names)
    return to_frame(rows, names)


def _coded_columns(X: ArrayLike, categorical: ArrayLike) -> list[int]:
    """Returns the positions of the columns in `categorical_feature` that hold numbers."""
    if isinstance(categorical, str) and categorical in ("auto", "from_dtype"):
        return []
    if np.ndim(categorical) != 1:
        raise ValueError("categorical_feature must be a list of column names or positions")
    if np.asarray(categorical).dtype == bool and len(categorical) == X.shape[1]:
        categorical = np.flatnonzero(categorical)
    names = list(getattr(X, "columns", []))
    positions = set()
    for column in categorical:
        at = names.index(column) if isinstance(column, str) and column in names else column
        if isinstance(at, bool) or not isinstance(at, numbers.Integral) or not 0 <= int(at) < X.shape[1]:
            raise ValueError(f"categorical_feature has {column!r}, which is no column of X")
        values = _column(X, int(at))
        is_boxed = values.dtype == object and not any(isinstance(value, str) for value in values)
        if values.dtype.kind in "iuf" or is_boxed:
            positions.add(int(at))
    return sorted(positions)


def _column(X: ArrayLike, at: int) -> ArrayLike:
    if library_of(X) not in (None, "pandas"):
        raise ValueError("categorical_feature needs an array or a pandas frame: use string columns instead")
    return X[:, at] if isinstance(X, np.ndarray) else X.iloc[:, at]


def _with_categories(X: ArrayLike, positions: Sequence[int]) -> ArrayLike:
    """Returns a copy of `X` with strings in place of the category codes in these columns."""
    columns = {at: np.array([_category(code) for code in _column(X, at)], dtype=object) for at in positions}
    X = X.astype(object) if isinstance(X, np.ndarray) else X.copy(deep=False)
    for at, labels in columns.items():
        if isinstance(X, np.ndarray):
            X[:, at] = labels
        else:
            X.isetitem(at, labels)
    return X


def _category(code: Scalar) -> str | None:
    if is_missing(code):
        return None
    if not float(code).is_integer():
        raise ValueError(f"a column in categorical_feature has {code}, but category codes must be integers")
    return str(int(code))


def batches(X: ArrayLike) -> Iterable[ArrayLike]:
    """Splits a sparse matrix into small dense parts. Anything else is one part."""
    if not issparse(X) or X.ndim != 2 or 0 in X.shape:
        return [X]
    rows = X.tocsr()
    size = max(1, SPARSE_BATCH_CELLS // X.shape[1])
    return (rows[start : start + size].toarray(order="F") for start in range(0, X.shape[0], size))


def group_codes(groups: ArrayLike, rows: int) -> np.ndarray | None:
    """Validates `groups`, and numbers them."""
    if groups is None:
        return None
    values = np.asarray(groups, dtype=object)
    if values.shape != (rows,):
        raise ValueError(f"groups must have one value for each of the {rows} rows, not {values.shape}")
    codes = {group: code for code, group in enumerate(dict.fromkeys(values))}
    if any(map(is_missing, codes)):
        raise ValueError("groups contains NaN or None: give each row a group")
    return np.array([codes[group] for group in values])


def take_class_weights(params: dict[str, Any], classes: np.ndarray, counts: np.ndarray) -> np.ndarray:
    """Removes the class weights other than "balanced" from `params`, and returns one per class."""
    given = params.pop("class_weight") if isinstance(params.get("class_weight"), Mapping) else {}
    labels = classes.tolist()
    unknown = [label for label in given if label not in labels]
    # As in scikit-learn, a fold may lack a class if all the others have a weight.
    if unknown and any(label not in given for label in labels):
        raise ValueError(f"class_weight has the keys {unknown}, but the classes are {labels}")
    factors = np.array([given.get(label, 1) for label in labels], dtype="float64")
    positive = params.pop("scale_pos_weight", 1)
    is_unbalanced = params.pop("is_unbalance", False) not in (False, "false")
    if (positive != 1 or is_unbalanced) and len(labels) != 2:
        raise ValueError("scale_pos_weight and is_unbalance need two classes: use class_weight")
    if positive != 1 and is_unbalanced:
        raise ValueError("scale_pos_weight and is_unbalance both weight the classes: remove one")
    factors[1] *= positive
    if not (np.isfinite(factors) & (factors >= 0)).all() or np.count_nonzero(factors) < 2:
        raise ValueError("class weights must be finite, not negative, and positive for at least two classes")
    return factors * counts.max() / counts if is_unbalanced else factors


def target(estimator: BaseEstimator, y: ArrayLike, rows: int) -> np.ndarray:
    """Validates `y`, and returns it as a one-dimensional array."""
    if y is None:
        name = type(estimator).__name__
        raise ValueError(f"This {name} estimator requires y to be passed, but the target y is None.")
    values = np.asarray(y)
    if values.dtype == object and values.ndim > 0 and any(map(is_missing, set(values.ravel()))):
        raise ValueError("Input y contains NaN or None: drop the rows whose target is missing")
    values = column_or_1d(check_array(values, ensure_2d=False, dtype=None, input_name="y"), warn=True)
    if len(values) != rows:
        raise ValueError(
            f"Found input variables with inconsistent numbers of samples: [{rows}, {len(values)}]"
        )
    return values


def weights(sample_weight: ArrayLike, rows: int) -> np.ndarray | None:
    """Validates `sample_weight`."""
    if sample_weight is None:
        return None
    values = np.asarray(sample_weight, dtype="float64")
    if values.ndim == 0:
        values = np.full(rows, values)
    if values.shape != (rows,):
        raise ValueError(
            f"sample_weight must have one number for each of the {rows} rows, not the shape {values.shape}"
        )
    if not (np.isfinite(values) & (values >= 0)).all():
        raise ValueError("sample_weight must be finite and not negative")
    if not values.any():
        raise ValueError("Sample weights must contain at least one non-zero number.")
    return values


def class_labels(classes: np.ndarray) -> tuple[np.ndarray, list[str]]:
    """Returns the value that stands for each class in the table, and its name in predictions."""
    if classes.dtype == bool:
        return classes, [str(label).lower() for label in classes]
    if classes.dtype.kind in "iuf" and np.abs(classes.astype("float64")).max() < 2**53:
        integers = classes.astype("int64")
        return integers, [str(label) for label in integers]
    names = [str(label) for label in classes]
    if not all(_are_distinct(names)):
        names = numbered_labels(len(classes))
    return np.array(names, dtype=object), names


def numbered_labels(count: int) -> list[str]:
    """Returns names for classes that the cluster would merge or treat as missing, such as "" and " "."""
    return [f"class {code:06}" for code in range(count)]


def unused_name(wanted: str, taken: Iterable[str]) -> str:
    """Appends underscores to `wanted` until the cluster can tell it from the names in `taken`."""
    keys = set(map(_key, taken))
    while _key(wanted) in keys:
        wanted += "_"
    return wanted


def target_name(y: ArrayLike, taken: Iterable[str]) -> str:
    """Returns the name of a series, or else "target"."""
    name = getattr(y, "name", None)
    is_usable = isinstance(name, str) and all(_are_distinct([name]))
    return unused_name(str(name) if is_usable else "target", taken)


def _array(estimator: BaseEstimator, X: ArrayLike) -> ArrayLike:
    if issparse(X):
        check_size(X)
    array = check_array(
        X, accept_sparse="csr", dtype=None, ensure_all_finite="allow-nan", estimator=estimator, input_name="X"
    )
    if array.dtype.kind in "biuf":
        return array.astype("float64", copy=False)
    # NumPy turns the numbers of a list into strings if the list also has a string.
    return np.array(X, dtype=object) if array.dtype.kind in "US" else array


@functools.lru_cache(maxsize=16)
def _column_names(given: tuple[str, ...]) -> list[str]:
    """Replaces each name that the cluster would not keep by `x` and the column's position."""
    is_kept = _are_distinct(given)
    kept = [name for name, keep in zip(given, is_kept, strict=True) if keep]
    return [name if is_kept[at] else unused_name(f"x{at}", kept) for at, name in enumerate(given)]


def _are_distinct(names: Sequence[str]) -> list[bool]:
    """Returns for each name whether the cluster keeps it as it is, and apart from the others."""
    counts = Counter(map(_key, names))
    return [
        counts[_key(name)] == 1
        and name == name.strip()
        and name.isprintable()
        and 0 < len(name.encode()) <= MAX_LABEL_BYTES
        for name in names
    ]


def _key(name: str) -> str:
    """The cluster matches names regardless of case, spacing and Unicode form."""
    return "".join(unicodedata.normalize("NFKC", name).casefold().split())
