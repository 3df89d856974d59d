"""Runs one model for a worker. The arguments are the time limit of a call and the memory limit.

Requests arrive on the standard input, in the frames of `onnx/wire.rs`. A run has one Arrow stream, or
image files, or nothing for the model's example. Its response has an Arrow stream and the output's form.
"""

from __future__ import annotations

import contextlib
import faulthandler
import importlib
import json
import os
import pathlib
import sys
import traceback
from collections.abc import Callable
from typing import Any, BinaryIO, TypeAlias

import numpy as np
import pandas as pd
import pyarrow as pa

MAX_TRACEBACK_CHARACTERS = 4000
MAX_COLUMNS = 10_000
TOLERANCE = 1e-4

# The number of rows of the example that are also predicted alone.
PROBED_ROWS = 5

# The columns that tasks and logs add to predictions.
RESERVED = ("row", "file", "error")

MLFLOW_TYPES = {"float": "float32", "integer": "int32"}

Value: TypeAlias = Any
"""What a model takes or returns, such as a frame, a tensor or a class."""

Output = tuple[pa.Table, dict[str, Any]]


class OutputError(Exception):
    """What the model returned cannot be used. It has no traceback worth showing."""


class Model:
    def __init__(self) -> None:
        self.manifest = json.loads(pathlib.Path("dml.python-1.json").read_bytes())
        self.is_mlflow = os.path.exists("MLmodel")
        self.example: Any = None
        self.predict_proba: Callable[[Any], Any] | None = None
        self.predict: Callable[[Any], Any] = self.load_mlflow() if self.is_mlflow else self.load_script()
        if os.path.exists("dml.example.arrow"):
            self.example = self.frame(read_table(pathlib.Path("dml.example.arrow").read_bytes()))

    def load_script(self) -> Callable[[Any], Any]:
        module = importlib.import_module("model")
        if not callable(getattr(module, "predict", None)):
            raise OutputError("model.py defines no function predict(frame)")
        self.predict_proba = getattr(module, "predict_proba", None)
        return module.predict

    def load_mlflow(self) -> Callable[[Any], Any]:
        model = importlib.import_module("mlflow.pyfunc").load_model(os.getcwd())
        self.example = model.metadata.load_input_example(os.getcwd())
        if "sklearn" in model.metadata.flavors:
            self.predict_proba = getattr(model.get_raw_model(), "predict_proba", None)
        inputs = model.metadata.get_input_schema()

        def predict(data: Value) -> Value:
            if isinstance(data, pd.DataFrame) and inputs is not None and inputs.is_tensor_spec():
                [tensor] = inputs.inputs
                matrix = data.to_numpy(dtype=tensor.type)
                data = matrix.ravel() if len(tensor.shape) == 1 else matrix
                data = {tensor.name: data} if tensor.name else data
            elif isinstance(data, pd.DataFrame) and inputs is not None and self.manifest.get("image"):
                data = data.set_axis(inputs.input_names(), axis=1)
            elif isinstance(data, pd.DataFrame) and inputs is None and is_positional(data):
                data = data.set_axis(range(data.shape[1]), axis=1)
            return model.predict(data)

        return predict

    def frame(self, queries: pa.Table) -> pd.DataFrame:
        """Returns the queries with the types that pandas gives to a CSV file, unless others are declared."""
        frame = queries.to_pandas(date_as_object=False, use_threads=False)
        for name, dtype in frame.dtypes.items():
            declared = self.manifest.get("types", {}).get(name)
            if dtype.kind == "M":
                frame[name] = frame[name].astype("datetime64[ns]")
                if declared == "datetime_utc":
                    frame[name] = frame[name].dt.tz_localize("UTC")
            elif declared in MLFLOW_TYPES and (declared == "float" or dtype.kind == "i"):
                narrow = frame[name].astype(MLFLOW_TYPES[declared])
                if declared == "integer" and not narrow.eq(frame[name]).all():
                    raise OutputError(f"a value of {name!r} does not fit into 32 bits")
                frame[name] = narrow
            elif dtype == np.dtype(object) and not self.is_mlflow:
                frame[name] = frame[name].where(frame[name].notna(), np.nan)
        return frame

    def run(self, data: Value, count: int | None) -> Output:
        labels = self.manifest.get("labels")
        # The model may change its argument.
        container, fields = split(self.predict(data.copy() if labels else data), self.is_mlflow)
        predicts_target = len(fields) == 1 and self.manifest.get("target") and not self.is_mlflow
        if predicts_target:
            # A workflow may replace such a model, so its clients always get the same form.
            [values] = fields.values()
            container, fields = (
                "array",
                {"prediction": values.ravel() if values.shape[1:] == (1,) else values},
            )
        form: dict[str, Any] = {"container": container, "fields": [], "label_type": None}
        columns: dict[str, pa.Array] = {}
        for name, values in fields.items():
            if count is not None and len(values) != count:
                raise OutputError(f"the model returned {len(values)} predictions for {count} rows")
            own = "prediction" if len(fields) == 1 else name + "_" * (name in RESERVED)
            matrix = values.reshape(len(values), -1)
            width = matrix.shape[1]
            if not 0 < width <= MAX_COLUMNS - len(columns):
                raise OutputError(
                    f"a prediction must have 1 to {MAX_COLUMNS} values, but {name!r} has {width}"
                )
            form["fields"].append((name, width if values.ndim > 1 else None))
            names = [own] if width == 1 else [f"{own}_{at}" for at in range(width)]
            columns.update(zip(names, to_columns(matrix, is_required=len(fields) == 1), strict=True))
        if labels and list(columns) == ["prediction"]:
            form["label_type"] = self.add_classes(columns, labels, data)
        if predicts_target and not labels:
            # A regressor may return only integers in one call, and fractions in the next.
            columns = {name: as_floats(column) for name, column in columns.items()}
        return pa.table(columns), form

    def add_classes(self, columns: dict[str, pa.Array], labels: list[str], data: Value) -> str:
        """Spells the predictions as the declared labels, adds the probabilities, and returns their type."""
        predicted = columns["prediction"]
        spelled = [spell(value) for value in predicted.to_pylist()]
        unknown = set(spelled) - set(labels)
        if unknown:
            raise OutputError(f"the model predicted {min(unknown)!r}, which is not among its `labels`")
        columns["prediction"] = pa.array(spelled, pa.string())
        if self.predict_proba is not None:
            probabilities = np.asarray(self.predict_proba(data), dtype=float)
            if probabilities.shape != (len(spelled), len(labels)):
                raise OutputError(
                    f"predict_proba returned the shape {probabilities.shape} for {len(labels)} labels"
                )
            names = [f"probability_{label}" for label in labels]
            columns.update(zip(names, to_columns(probabilities, is_required=True), strict=True))
        return {pa.string(): "BYTES", pa.bool_(): "BOOL"}.get(predicted.type, "INT64")

    def check_example(self) -> dict[str, list[str]]:
        """Fails if the example's predictions are not the registered ones. Returns what it has shown."""
        if self.example is None:
            return {}
        is_table = isinstance(self.example, (pd.DataFrame, np.ndarray))
        expected = pathlib.Path("dml.expected.json")
        if expected.exists():
            _, fields = split(self.predict(self.example.copy()), self.is_mlflow)
            found = np.hstack([values.reshape(len(values), -1).astype(object) for values in fields.values()])
            for row, (own, wanted) in enumerate(
                zip(found.tolist(), json.loads(expected.read_bytes()), strict=True), 1
            ):
                if not are_close(own, wanted):
                    raise OutputError(
                        f"for row {row} of its example, the model predicts {own[:5]} here, but {wanted[:5]} "
                        "where it was registered: pin its packages, and make it deterministic"
                    )
        whole, _ = self.run(self.example.copy() if is_table else self.example, None)
        if not is_table or len(self.example) < 2 or len(whole) != len(self.example):
            return {"dml.example": []}
        for row in range(min(PROBED_ROWS, len(whole))):
            part = self.example[row : row + 1].copy()
            alone, _ = self.run(part.reset_index(drop=True) if isinstance(part, pd.DataFrame) else part, 1)
            if not are_close(*(list(each.to_pylist()[0].values()) for each in (alone, whole.slice(row, 1)))):
                return {"dml.example": []}
        return {"dml.example": [], "dml.row_wise": []}

    def run_table(self, queries: pa.Table) -> Output:
        """A missing integer or boolean changes its column's type, so such rows get calls of their own."""
        fragile = [
            each for each in queries.columns if each.type in (pa.int64(), pa.bool_()) and each.null_count
        ]
        if not fragile:
            return self.run(self.frame(queries), len(queries))
        missing = np.column_stack([column.is_null().to_numpy(zero_copy_only=False) for column in fragile])
        patterns = np.unique(missing, axis=0, return_inverse=True)[1].ravel()
        groups = [np.flatnonzero(patterns == pattern) for pattern in range(patterns.max() + 1)]
        outputs = [self.run(self.frame(queries.take(rows)), len(rows)) for rows in groups]
        table = concatenate([table for table, _ in outputs])
        return table.take(np.argsort(np.concatenate(groups))), outputs[0][1]

    def answer(self, files: list[bytes]) -> list[bytes]:
        if not files:
            table, form = self.run(self.example, None)
        elif self.manifest.get("image"):
            table, form = self.run(pd.DataFrame({"image": files}), len(files))
        else:
            table, form = self.run_table(read_table(files[0]))
        sink = pa.BufferOutputStream()
        with pa.ipc.new_stream(sink, table.schema) as writer:
            writer.write_table(table.combine_chunks())
        return [sink.getvalue().to_pybytes(), json.dumps(form).encode()]


def is_positional(frame: pd.DataFrame) -> bool:
    """Returns True if a request had no column names, so that its columns are named by their positions."""
    return list(frame.columns) == [str(position) for position in range(frame.shape[1])]


def read_table(stream: bytes) -> pa.Table:
    return pa.ipc.open_stream(stream).read_all()


def split(output: Value, is_mlflow: bool) -> tuple[str, dict[str, np.ndarray]]:
    """Returns the container of an output, and each field as an array with one element per row."""
    if isinstance(output, list) and output and all(isinstance(row, dict) for row in output):
        output = pd.DataFrame(output)
    elif isinstance(output, pd.Series) and is_mlflow:
        output = output.to_frame()
    if isinstance(output, (pd.DataFrame, dict)):
        fields = {str(name): to_array(values) for name, values in output.items()}
        if not fields:
            raise OutputError("the model returned no columns")
        return "columns" if isinstance(output, dict) else "records", fields
    return "array", {"prediction": to_array(output)}


def to_array(values: Value) -> np.ndarray:
    if hasattr(values, "detach"):
        values = values.detach().cpu()
    # NumPy would turn a list of numbers and strings into strings.
    array = np.array(values, dtype=object) if isinstance(values, (list, tuple)) else np.asarray(values)
    if array.ndim == 1 and array.size and isinstance(array[0], (list, tuple, np.ndarray)):
        if len({np.shape(row) for row in array}) > 1:
            raise OutputError("the model returned lists of different lengths: pad them, or return JSON text")
        array = np.stack(list(array))
    if array.ndim > 2:
        raise OutputError(f"the model returned the shape {array.shape}: reshape it to one list per row")
    if array.ndim == 0:
        raise OutputError(f"the model returned one {type(values).__name__}, not a prediction per row")
    return array


def to_columns(matrix: np.ndarray, is_required: bool) -> list[pa.Array]:
    """Converts each column to a type that tables have. A number must be finite."""
    columns = []
    if matrix.dtype.kind == "f":
        matrix = matrix.astype(np.float64, order="F")
        if np.isfinite(matrix).all():
            return [pa.array(values) for values in matrix.T]
    for values in matrix.T:
        column = pa.array(values.tolist() if values.dtype == object else values, from_pandas=True)
        if pa.types.is_integer(column.type):
            column = column.cast(pa.int64())
        elif pa.types.is_floating(column.type) or pa.types.is_decimal(column.type):
            column = column.cast(pa.float64())
        elif pa.types.is_nested(column.type) or pa.types.is_binary(column.type):
            raise OutputError(f"the model returned values of the type {column.type}: return numbers or text")
        elif column.type != pa.bool_():
            column = column.cast(pa.string())
        is_float = column.type == pa.float64()
        if (
            is_float
            and not np.isfinite(column.to_numpy(zero_copy_only=False)).all()
            or is_required
            and column.null_count
        ):
            raise OutputError("the model returned NaN, infinity or None: check the query for missing values")
        columns.append(column)
    return columns


def as_floats(column: pa.Array) -> pa.Array:
    """Casts integers to floats, if that changes no value."""
    if column.type == pa.int64():
        with contextlib.suppress(pa.ArrowInvalid):
            return column.cast(pa.float64())
    return column


def concatenate(tables: list[pa.Table]) -> pa.Table:
    """Joins the predictions of several calls, in some of which a column may be empty or have no fractions."""
    if any(table.column_names != tables[0].column_names for table in tables):
        raise OutputError("the model returned other columns for rows with missing values")
    columns = {}
    for name in tables[0].column_names:
        parts = [table[name] for table in tables]
        types = {part.type for part in parts if part.null_count < len(part)} or {parts[0].type}
        if len(types) > 1 and types != {pa.int64(), pa.float64()}:
            raise OutputError(f"the model returned {' and '.join(sorted(map(str, types)))} as {name!r}")
        common = pa.float64() if len(types) > 1 else types.pop()
        columns[name] = pa.chunked_array([chunk for part in parts for chunk in part.cast(common).chunks])
    return pa.table(columns)


def spell(label: Value) -> str:
    """Spells a class as DML does."""
    if isinstance(label, bool):
        return str(label).lower()
    return str(int(label)) if isinstance(label, float) and label.is_integer() else str(label)


def are_close(found: list[Any], expected: list[Any]) -> bool:
    numbers = [abs(value) for value in expected if isinstance(value, float)]
    # A value near zero may be the difference of larger ones.
    scale = sum(numbers) / max(len(numbers), 1)

    def agree(own: Value, wanted: Value) -> bool:
        if isinstance(wanted, float) and isinstance(own, (int, float, np.number)):
            return bool(abs(own - wanted) <= TOLERANCE * (abs(wanted) + scale))
        return pd.isna(own) and pd.isna(wanted) or str(own) == str(wanted)

    return len(found) == len(expected) and all(map(agree, found, expected))


def describe(error: BaseException) -> str:
    """Returns the cause first, because long messages are cut, and then the model's own frames."""
    if isinstance(error, OutputError):
        return str(error)
    frames = [frame for frame in traceback.extract_tb(error.__traceback__) if frame.filename != __file__]
    cause = "".join(traceback.format_exception_only(type(error), error)).strip()
    stack = "".join(traceback.format_list(frames)).replace(os.getcwd() + os.sep, "").rstrip()
    half = MAX_TRACEBACK_CHARACTERS // 2
    if len(stack) > MAX_TRACEBACK_CHARACTERS:
        stack = f"{stack[:half]}\n  …\n{stack[-half:]}"
    return cause[:half] + (f"\nTraceback (most recent call last):\n{stack}" if stack else "")


def receive(pipe: BinaryIO) -> list[bytes] | None:
    prefix = pipe.read(4)
    if len(prefix) < 4:
        return None
    header = json.loads(pipe.read(int.from_bytes(prefix, "little")))
    return [pipe.read(tensor["bytes"]) for tensor in header["tensors"]]


def send(pipe: BinaryIO, message: Value, files: list[bytes]) -> None:
    tensors = [{"name": "", "datatype": "UINT8", "shape": [len(file)], "bytes": len(file)} for file in files]
    header = json.dumps({"message": message, "tensors": tensors}).encode()
    pipe.writelines([len(header).to_bytes(4, "little"), header, *files])
    pipe.flush()


def main() -> None:
    seconds, memory = float(sys.argv[1]), int(sys.argv[2])
    # Whatever the model prints or reads must not touch the frames.
    requests, responses = os.fdopen(os.dup(0), "rb"), os.fdopen(os.dup(1), "wb")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(2, 1)
    faulthandler.enable(all_threads=False)
    if memory and sys.platform == "linux":
        import resource

        resource.setrlimit(resource.RLIMIT_DATA, (memory, memory))
    os.chdir("model")
    sys.path.insert(0, os.getcwd())
    model = None
    while (files := receive(requests)) is not None:
        message: Any
        outputs: list[bytes] = []
        try:
            if model is None:
                model = Model()
                message = {"Loaded": {"inputs": [], "outputs": [], "metadata": model.check_example()}}
            else:
                # The worker reports the last output of a host that it stops.
                faulthandler.dump_traceback_later(0.9 * seconds)
                message, outputs = "Outputs", model.answer(files)
        except MemoryError:
            traceback.print_exc()
            message = {"Failed": "OutOfMemory"}
        except (Exception, SystemExit) as error:
            message = {"Failed": {"Rejected": describe(error).encode(errors="replace").decode()}}
        faulthandler.cancel_dump_traceback_later()
        send(responses, message, outputs)


if __name__ == "__main__":
    main()
