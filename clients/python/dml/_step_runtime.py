"""The code that calls a step's function on a worker.

Each script gets a copy of the functions that it needs. They therefore import what they use, and stay short,
because they count toward the size limit of a definition.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ._types import DataFrame, Scalar


def call(function: Callable[..., Any], readers: dict[str, Callable[[str], DataFrame]]) -> Scalar:
    """Calls the function with its JSON arguments and its tables. A null table has no file."""
    import json
    import os

    arguments = json.loads(os.environ["DML_VAR_ARGUMENTS"])
    for name, read in readers.items():
        path = os.environ.get("DML_INPUT_" + name.upper())
        arguments[name] = path and read(path)
    return function(**arguments)


def warn(message: str) -> None:
    """Adds a warning to the step."""
    import os

    with open(os.environ["DML_WARNINGS"], "a") as file:
        print(message, file=file)


def read_pandas(path: str, seen: dict[str, Any], nullable: bool) -> DataFrame:
    """Reads a table without rounding an integer. Adds each column's type and null count to `seen`."""
    import pandas as pd
    import pyarrow.parquet as pq

    table = pq.read_table(path)
    frame = table.to_pandas()
    for name in frame:
        column = table[name]
        seen[name] = column.type, column.null_count
        if column.type == "bool" and nullable:
            frame[name] = frame[name].astype("boolean")
        # Even without missing values, a join or a shift would turn long integers into floats.
        if column.type == "int64" and (nullable or (abs(frame[name] * 1.0) >= 2**53).any()):
            frame[name] = pd.Int64Dtype().__from_arrow__(column)
    return frame


def check_index(table: DataFrame) -> None:
    """Warns if `flatten` will drop an index that is not pandas' default."""
    if hasattr(type(table), "iloc") and len(table):
        keys = table.index.get_level_values(-1)
        is_default = getattr(keys, "step", 0) == 1 and keys[0] == 0
        if keys.name is None and keys.dtype.kind in "iu" and not is_default:
            warn(
                "the result's unnamed integer index was dropped: keep it with rename_axis('NAME'), "
                "or call reset_index(drop=True)"
            )


def flatten(frame: DataFrame) -> DataFrame:
    """Gives a pandas frame one level of column names, and moves its keys from the index to columns."""
    index = frame.index
    frame = frame.reset_index(drop=True)
    frame.columns = [
        "_".join(filter(None, map(str, name))) if isinstance(name, tuple) else str(name) for name in frame
    ]
    for level in reversed(range(index.nlevels)):
        keys = index.get_level_values(level).to_series(index=frame.index)
        name = str(keys.name)
        if keys.name is None:
            # Filtering and sorting leave row numbers in the last level.
            if level == index.nlevels - 1 and (keys.dtype.kind in "iu" or keys.empty and keys.dtype == "O"):
                continue
            name = f"level_{level}" if index.nlevels > 1 else "index"
        if name in frame:
            # An aggregate of the key, such as its count, has the key's name.
            if frame[name].equals(keys):
                continue
            frame = frame.rename(columns={name: name + "_value"})
        frame.insert(0, name, keys)
    if frame.columns.has_duplicates:
        raise ValueError(f"rename the repeated columns among {list(frame)}")
    return frame


def from_pandas(frame: DataFrame, seen: dict[str, Any]) -> DataFrame:
    """Converts a frame to Arrow. A column whose type pandas lost gets that of the input of its name."""
    import pandas as pd
    import pyarrow as pa

    frame = flatten(frame)
    for name, column in frame.items():
        kind, nulls = seen.get(name, (None, 0))
        labels = getattr(column.dtype, "categories", column).dtype.name
        if labels.startswith("interval"):
            frame[name] = column.astype("string")
        elif labels.startswith("period"):
            frame[name] = column.dt.to_timestamp()
        elif kind and column.dtype == "O" and column.isna().all():
            frame[name] = pd.arrays.ArrowExtensionArray(pa.nulls(len(frame), kind))
        elif kind == "int64" and column.dtype == "float64" and (nulls or column.hasnans):
            if not ((column % 1 > 0) | (abs(column) >= 2**53)).any():
                frame[name] = column.astype("Int64")
    return pa.Table.from_pandas(frame, preserve_index=False)


def write_table(table: DataFrame, name: str, seen: dict[str, Any]) -> None:
    """Writes a frame or a series of any library as the output `name`."""
    import os

    path = os.environ["DML_OUTPUT_" + name.upper()]
    # Methods are looked up on the class, because a pandas frame also has its columns as attributes.
    if hasattr(type(table), "collect"):
        table = table.collect()
    if hasattr(type(table), "to_frame"):
        table = table.to_frame("value" if table.name in (None, "") else table.name)
    if hasattr(table, "iloc"):
        table = from_pandas(table, seen)
    if not getattr(table, "columns", None):
        raise TypeError(f"the result {name!r}, a {type(table).__name__}, must be a frame with columns")
    if hasattr(table, "write_parquet"):
        table.write_parquet(path)
    else:
        import pyarrow.parquet as pq

        pq.write_table(table, path)


def split(result: Scalar, keys: list[Any], length: int | None) -> tuple[list[DataFrame], Scalar]:
    """Returns the tables at `keys`, and the rest: a list of `length` with nulls for them, or else a dict."""
    if length is not None:
        if not isinstance(result, (tuple, list)) or len(result) != length:
            raise TypeError(f"return a tuple of {length} values, as annotated")
        return [result[key] for key in keys], [None if at in keys else result[at] for at in range(length)]
    if hasattr(result, "__dataclass_fields__"):
        result = {name: getattr(result, name) for name in result.__dataclass_fields__}
    if not isinstance(result, dict):
        raise TypeError(f"return a dict with the keys {keys}, not a {type(result).__name__}")
    return [result.get(key) for key in keys], {key: result[key] for key in result if key not in keys}


def plain(value: Scalar) -> Scalar:
    """Converts a result to JSON values. Every kind of missing value becomes null."""
    kinds = {kind.__name__ for kind in type(value).__mro__}
    if value is None or kinds & {"NAType", "NaTType"} or "float" in kinds and value != value:
        return None
    if "int" in kinds and not -(2**63) <= value < 2**64:
        raise ValueError(f"{value} has more than 64 bits: return it as a string")
    if kinds & {"str", "int", "float"}:
        return value
    if "dict" in kinds:
        if any(isinstance(key, tuple) for key in value):
            raise TypeError("JSON has no tuples as keys: return a data frame")
        return {plain(key): plain(item) for key, item in value.items()}
    if kinds & {"list", "tuple"}:
        return [plain(item) for item in value]
    if kinds & {"set", "frozenset"}:
        return sorted(map(plain, value))
    if "Enum" in kinds:
        return plain(value.value)
    if kinds & {"Decimal", "UUID", "PurePath", "Period", "Interval"}:
        return str(value)
    if hasattr(value, "__dataclass_fields__"):
        return {name: plain(getattr(value, name)) for name in value.__dataclass_fields__}
    if kinds >= {"Series", "NDFrame"} and (any(value.index.names) or value.index.dtype.kind not in "iu"):
        warn(
            "a Series became a list without its keys: call to_dict() or tolist(), "
            "or annotate the result as a DataFrame"
        )
    # NumPy converts times in nanoseconds to integers.
    if kinds & {"ndarray", "datetime64"} and value.dtype == "M8[ns]":
        value = value.astype("M8[us]")
    for method in ("tolist", "to_list", "as_py", "isoformat"):
        if hasattr(type(value), method):
            return plain(getattr(value, method)())
    raise TypeError(
        f"cannot return a {type(value).__name__}: return JSON, or annotate a data frame, "
        "or name the frames of a dict in step(outputs=[...])"
    )


def write_result(result: Scalar) -> None:
    """Writes the step's `result`."""
    import json
    import os

    with open(os.environ["DML_RESULT"], "w") as file:
        json.dump(plain(result), file, allow_nan=False)


def _dml_restore(value: Scalar, state: Scalar, items: list[Any], entries: list[Any]) -> Scalar:
    """Completes an object from the parts that its `__reduce__` returned."""
    for item in items:
        value.append(item)
    for key, item in entries:
        value[key] = item
    if state is not None and hasattr(type(value), "__setstate__"):
        value.__setstate__(state)
    elif state is not None:
        attributes, slots = state if isinstance(state, tuple) else (state, {})
        if attributes:
            value.__dict__.update(attributes)
        for key, item in slots.items():
            object.__setattr__(value, key, item)
    return value
