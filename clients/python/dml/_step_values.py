"""Writes a constant as the Python expression that recreates it on a worker."""

from __future__ import annotations

import copyreg
import datetime
import enum
import functools
import logging
import math
import os
import pathlib
import pickle
import re
import sys
import types
import typing
import zoneinfo
from collections.abc import Callable

from ._frames import is_instance
from ._step_source import is_library
from ._types import Scalar

RESTORE = "_dml_restore"

PRIMITIVES = (type(None), type(...), bool, int, float, str, bytes)


class Unsupported(Exception):
    """The argument is a value that has no such expression."""


def expression(value: Scalar, part: Callable[[Scalar], str]) -> str:
    """Returns the expression for a value. ``part`` returns that for an item, a class or a function in it."""

    def call(function: Scalar, *args: Scalar, **kwargs: Scalar) -> str:
        arguments = [*map(part, args), *(f"{name}={part(item)}" for name, item in kwargs.items() if item)]
        return f"{part(function)}({', '.join(arguments)})"

    kind = type(value)
    if kind is float and not math.isfinite(value):
        return call(float, str(value))
    if kind in PRIMITIVES:
        return repr(value)
    if kind is list:
        return f"[{', '.join(map(part, value))}]"
    if kind is tuple:
        return f"({', '.join(map(part, value))}{',' if len(value) == 1 else ''})"
    if kind is dict:
        return f"{{{', '.join(f'{part(key)}: {part(item)}' for key, item in value.items())}}}"
    if kind in (set, frozenset):
        # The order of a set differs between interpreters, which would make each `apply` a new version.
        return call(kind, sorted(value, key=repr))
    if kind is types.MappingProxyType:
        return f"{part(types)}.MappingProxyType({part(dict(value))})"
    if value is types.NoneType:
        return call(type, None)
    if kind is typing.TypeVar:
        return call(kind, value.__name__)
    if value is os.environ:
        return f"{part(os)}.environ"
    if isinstance(value, logging.Logger):
        return call(logging.getLogger, value.name)
    if kind is re.Pattern:
        return call(re.compile, value.pattern, value.flags)
    if isinstance(value, enum.Enum):
        return call(kind, value.value)
    if kind is datetime.date:
        return call(kind, value.year, value.month, value.day)
    if kind in (datetime.datetime, datetime.time):
        day = () if kind is datetime.time else (value.year, value.month, value.day)
        time = (value.hour, value.minute, value.second, value.microsecond)
        return call(kind, *day, *time, tzinfo=value.tzinfo, fold=value.fold)
    if kind is zoneinfo.ZoneInfo and value.key:
        return call(kind, value.key)
    if isinstance(value, pathlib.Path):
        return call(pathlib.Path, value.as_posix())
    if kind is functools._lru_cache_wrapper:
        return f"{call(functools.lru_cache, *value.cache_parameters().values())}({part(value.__wrapped__)})"
    if is_instance(value, "pandas", "Timestamp"):
        return f"{call(kind, value.isoformat(), tz=value.tzinfo)}.as_unit({value.unit!r})"
    if is_instance(value, "pandas", "Index") and value.nlevels == 1:
        return call(sys.modules["pandas"].Index, value.tolist(), dtype=str(value.dtype), name=value.name)
    if kind.__module__ == "numpy" and hasattr(value, "tolist") and value.dtype.kind != "V":
        array = call(sys.modules["numpy"].array, value.tolist(), str(value.dtype))
        return f"{array}.reshape({value.shape})" if value.ndim else f"{array}[()]"

    create, args, state, items, entries = _reduce(value)
    if state is None and items is None and entries is None:
        return call(create, *args)
    parts = map(part, (state, list(items or ()), list(entries or ())))
    return f"{RESTORE}({call(create, *args)}, {', '.join(parts)})"


def export(value: Scalar) -> tuple[str, str] | None:
    """Returns the outermost package that exports a value, since private paths change, and its name there."""
    singleton = {"NAType": "NA", "NaTType": "NaT"}.get(type(value).__name__)
    if not singleton and not callable(value):
        return None
    name = singleton or getattr(value, "__name__", None)
    module = getattr(value, "__module__", None) or type(value).__module__
    if not isinstance(name, str) or not isinstance(module, str) or module == "__main__":
        return None
    parts = module.split(".")
    for length in range(1, len(parts) + 1):
        package = ".".join(parts[:length])
        if getattr(sys.modules.get(package), name, None) is value:
            return package, name
    return None


def _reduce(value: Scalar) -> tuple[Scalar, ...]:
    """Returns the five parts of an object in the protocol of `pickle`."""
    kind = type(value)
    package = kind.__module__.partition(".")[0]
    # Other packages' objects, such as sessions and fitted models, hold credentials or private state.
    is_known = package in (
        *sys.stdlib_module_names,
        "numpy",
        "pandas",
        "polars",
        "pyarrow",
        "dateutil",
        "pytz",
    )
    is_table = is_known and kind.__name__ in ("DataFrame", "LazyFrame", "Series", "Table", "RecordBatch")
    if is_table or not is_known and is_library(kind.__module__) and not hasattr(kind, "__dataclass_fields__"):
        raise Unsupported(value)
    try:
        reducer = copyreg.dispatch_table.get(kind)
        parts = reducer(value) if reducer else value.__reduce_ex__(4)
    except (TypeError, NotImplementedError, pickle.PicklingError):
        raise Unsupported(value) from None
    if not isinstance(parts, tuple) or len(parts) > 5:
        raise Unsupported(value)
    return (*parts, None, None, None)[:5]
