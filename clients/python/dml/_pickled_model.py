"""Packages a fitted model as Python code, with its own modules, its pinned packages and an example."""

from __future__ import annotations

import importlib
import io
import json
import re
import sys
import sysconfig
import types
from collections.abc import Iterable, Sequence
from importlib import metadata, resources
from typing import TYPE_CHECKING, Any

import numpy as np
import pandas as pd
import pyarrow as pa

from ._model_package import SPEC_FILE, Spec, archive
from ._pickled_entry import restore
from ._types import ArrayLike

if TYPE_CHECKING:
    from ._fitted_models import Fitted

EXAMPLE_ROWS = 100

# The packages that a worker needs to call any model.
HOST_PACKAGES = ("numpy", "pandas", "pyarrow")

# The declared type, and the one of Arrow, for each kind of values that pandas infers.
TYPES = {
    "string": ("string", pa.string()),
    "integer": ("long", pa.int64()),
    "floating": ("double", pa.float64()),
    "mixed-integer-float": ("double", pa.float64()),
    "boolean": ("boolean", pa.bool_()),
    "date": ("date", pa.date32()),
    "datetime64": ("datetime", pa.timestamp("ms")),
}


def package(model: Fitted, rows: ArrayLike, names: Sequence[str], labels: Sequence[str], spec: Spec) -> bytes:
    """Returns the archive of a model, unless it predicts differently once ``rows`` have been a request."""
    rows = rows[:EXAMPLE_ROWS]
    frame = pd.DataFrame(rows).reset_index(drop=True).copy()
    declared = dict(spec)
    columns = _declared_columns(names, declared.pop("columns", names))
    if declared.pop("labels", labels) != labels:
        raise ValueError("a model that runs as Python code keeps its own labels: remove them from the spec")
    extra = declared.pop("requirements", ())
    container = "frame" if hasattr(rows, "columns") else "matrix" if rows.ndim == 2 else "vector"
    layout = {"container": container, "columns": list(frame.columns), "dtypes": list(frame.dtypes)}
    # An empty string reaches a worker as a missing value. Text vectorizers take no missing values at all.
    texts = frame.select_dtypes(["object", "string", "category"])
    empty = [name for name, values in texts.items() if container == "vector" or values.isin([""]).any()]
    layout["with_empty_strings"] = empty
    for name in empty:
        frame[name] = frame[name].mask(frame[name].isin([""]))
    kinds, example = _as_request(frame.set_axis(columns, axis=1))
    expected = np.asarray(model.predict(rows)).reshape(len(frame), -1)
    _check_request(model, layout, example, kinds, expected)
    pickled, modules = _pickle((model, layout))
    own: dict[str, object] = {
        "columns": columns,
        "types": kinds,
        "python": f"{sys.version_info.major}.{sys.version_info.minor}",
    }
    if labels:
        own |= {"labels": labels, "probabilities": hasattr(model, "predict_proba")}
    stream = io.BytesIO()
    with pa.ipc.new_stream(stream, example.schema) as writer:
        writer.write_table(example)
    files = {
        "model.py": resources.files(__package__).joinpath("_pickled_entry.py").read_bytes(),
        "model.pkl": pickled,
        "requirements.txt": _pins(modules, extra).encode(),
        "dml.example.arrow": stream.getvalue(),
        "dml.expected.json": json.dumps(expected.tolist(), default=str).encode(),
        SPEC_FILE: json.dumps(own | declared).encode(),
    }
    return archive(files)


def _declared_columns(own: Sequence[str], declared: Sequence[str]) -> list[str]:
    """A declaration may rename the columns. Their order is always that of the training."""
    if len(declared) != len(own):
        raise ValueError(f"the spec has {len(declared)} columns, but the model takes {len(own)}")
    return list(own if set(own) == set(declared) else declared)


def _as_request(frame: pd.DataFrame) -> tuple[dict[str, str], pa.Table]:
    """Returns the declared type of each column, and the rows as a worker passes them."""
    kinds = {}
    arrays = {}
    for name, values in frame.items():
        is_categorical = isinstance(values.dtype, pd.CategoricalDtype)
        inferred = pd.api.types.infer_dtype(values.cat.categories if is_categorical else values)
        inferred = "string" if inferred == "empty" else inferred
        if inferred not in TYPES:
            raise ValueError(
                f"the column {name!r} has {inferred} values: convert it to numbers, text, booleans or times"
            )
        kind, arrow_type = TYPES[inferred]
        if isinstance(values.dtype, pd.DatetimeTZDtype):
            kind, values = "datetime_utc", values.dt.tz_convert(None)
        kinds[str(name)] = "float" if values.dtype == np.float32 else kind
        values = values.astype(object) if is_categorical else values
        arrays[name] = pa.array(values, from_pandas=True).cast(arrow_type, safe=inferred == "integer")
    return kinds, pa.table(arrays)


def _check_request(
    model: Fitted, layout: dict[str, Any], example: pa.Table, kinds: dict[str, str], expected: np.ndarray
) -> None:
    frame = example.to_pandas(date_as_object=False)
    for name, kind in kinds.items():
        if kind == "datetime_utc":
            frame[name] = frame[name].dt.tz_localize("UTC")
        elif kind == "float":
            frame[name] = frame[name].astype("float32")
        elif frame[name].dtype == np.dtype(object):
            frame[name] = frame[name].where(frame[name].notna(), np.nan)
    found = np.asarray(model.predict(restore(frame, layout))).reshape(expected.shape)
    is_close = np.allclose(found, expected) if expected.dtype.kind == "f" else (found == expected).all()
    if not is_close:
        raise ValueError(
            "the model predicts other values when its example arrives as a request, so nothing was "
            "registered: check that it is deterministic, ignores the row index, "
            "and treats None, NaN and the empty string alike"
        )


def _pickle(value: object) -> tuple[bytes, set[str]]:
    """Returns the pickle, which includes the user's own modules, and the names of the other modules."""
    cloudpickle = _cloudpickle()
    seen: set[str] = set()

    class Recorder(cloudpickle.Pickler):  # type: ignore[name-defined]
        def persistent_id(self, each: object) -> None:
            if isinstance(each, types.ModuleType):
                seen.add(each.__name__)
            elif isinstance(each, (type, types.FunctionType, types.BuiltinFunctionType)):
                seen.add(each.__module__ or "builtins")
            else:
                seen.add(type(each).__module__)

    included = set(cloudpickle.list_registry_pickle_by_value())
    added = []
    try:
        while True:
            file = io.BytesIO()
            Recorder(file).dump(value)
            local = {name for name in seen - included if _is_local(name)}
            if not local:
                return file.getvalue(), {name.partition(".")[0] for name in seen - included}
            included |= local
            for name in local:
                cloudpickle.register_pickle_by_value(sys.modules[name])
                added.append(sys.modules[name])
    finally:
        for module in added:
            cloudpickle.unregister_pickle_by_value(module)


def _cloudpickle() -> types.ModuleType:
    try:
        return importlib.import_module("cloudpickle")
    except ModuleNotFoundError as error:
        message = "registering a model as Python code needs cloudpickle: run `pip install cloudpickle`"
        raise ModuleNotFoundError(message) from error


def _is_local(name: str) -> bool:
    """Returns whether a module is the user's own, which no worker can install."""
    file = getattr(sys.modules.get(name), "__file__", None) or ""
    is_installed = "site-packages" in file or "dist-packages" in file
    is_standard = name.partition(".")[0] in sys.stdlib_module_names and file.startswith(
        sysconfig.get_path("stdlib")
    )
    return name != "__main__" and file.endswith(".py") and not is_installed and not is_standard


def _pins(modules: Iterable[str], extra: Iterable[str]) -> str:
    """Pins the installed versions of the modules' packages, and of all that those require."""
    providers = metadata.packages_distributions()
    for name in extra:
        # This fails for a package that is not installed.
        metadata.version(name)
    pending = [*HOST_PACKAGES, *extra, *(name for module in modules for name in providers.get(module, ()))]
    versions: dict[str, str] = {}
    while pending:
        name = re.sub(r"[-_.]+", "-", pending.pop()).lower()
        if name in versions:
            continue
        try:
            distribution = metadata.distribution(name)
        except metadata.PackageNotFoundError:
            # It is required only on other platforms.
            continue
        versions[name] = distribution.version
        required = (line for line in distribution.requires or () if not re.search(r"\bextra\s*==", line))
        pending += (re.split(r"[^\w.-]", line, maxsplit=1)[0] for line in required)
    return "".join(f"{name}=={version}\n" for name, version in sorted(versions.items()))
