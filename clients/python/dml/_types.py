"""Names for the types of optional libraries, which annotations cannot import."""

from typing import Any, TypeAlias

DataFrame: TypeAlias = Any
"""A pandas or polars frame, or a pyarrow table."""

Column: TypeAlias = Any
"""A pandas series, or a one-dimensional array of NumPy or pyarrow."""

ArrayLike: TypeAlias = Any
"""Whatever scikit-learn accepts as data: an array, a list, a series or a frame."""

Scalar: TypeAlias = Any
"""A value in a table or a parameter, of Python, NumPy or pandas."""
