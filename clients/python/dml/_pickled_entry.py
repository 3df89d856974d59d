"""The file `model.py` of a pickled model. It runs on a worker, and imports nothing of DML."""

from __future__ import annotations

import functools
import pathlib
import pickle
from typing import Any, TypeAlias

import pandas as pd

Value: TypeAlias = Any
"""What a model takes or returns."""


@functools.cache
def _load() -> tuple[Any, Any]:
    return pickle.loads(pathlib.Path(__file__).with_name("model.pkl").read_bytes())


def restore(frame: pd.DataFrame, layout: dict[str, Any]) -> Value:
    """Gives queries the container, the names and the types of the model's training rows."""
    frame = frame.copy().set_axis(layout["columns"], axis=1)
    for name, dtype in zip(layout["columns"], layout["dtypes"], strict=True):
        values = frame[name]
        if name in layout["with_empty_strings"]:
            values = frame[name] = values.astype(object).where(values.notna(), "")
        if isinstance(dtype, pd.CategoricalDtype):
            # Known categories keep their codes, and the model sees the others as unknown instead of missing.
            unknown = pd.Index(values.dropna().unique()).difference(dtype.categories)
            categories = dtype.categories.append(unknown) if len(unknown) else dtype.categories
            frame[name] = pd.Categorical(values, categories, ordered=dtype.ordered)
        elif isinstance(dtype, pd.DatetimeTZDtype):
            frame[name] = values.dt.tz_convert(dtype.tz).astype(dtype)
        elif dtype.kind == "O" and values.dtype.kind == "M":
            frame[name] = values.dt.date
        elif dtype.kind in "MO" or isinstance(dtype, pd.api.extensions.ExtensionDtype):
            frame[name] = values.astype(dtype)
    if layout["container"] == "vector":
        return frame.iloc[:, 0]
    return frame.to_numpy() if layout["container"] == "matrix" else frame


def predict(frame: pd.DataFrame) -> Value:
    model, layout = _load()
    return model.predict(restore(frame, layout))


def _predict_proba(frame: pd.DataFrame) -> Value:
    model, layout = _load()
    return model.predict_proba(restore(frame, layout))


def __getattr__(name: str) -> object:
    if name == "predict_proba" and hasattr(_load()[0], name):
        return _predict_proba
    raise AttributeError(name)
