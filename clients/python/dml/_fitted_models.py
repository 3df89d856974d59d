"""Converts fitted models of other libraries to files that DML imports, and verifies the result."""

from __future__ import annotations

import contextlib
import copy
import dataclasses
import importlib
import json
import pathlib
import tempfile
import textwrap
import warnings
from collections.abc import Callable, Sequence
from types import ModuleType
from typing import Any, TypeAlias

import numpy as np

from . import _model_file
from ._cluster import Cluster
from ._frames import is_instance
from ._http import Problem
from ._loaded_model import LoadedModel, to_frame
from ._model_package import Spec, pack
from ._notes import DMLWarning, warn
from ._program import ProgramError
from ._tables import library_of, materialize
from ._types import ArrayLike, Scalar

Fitted: TypeAlias = Any
"""A fitted model of LightGBM, XGBoost, CatBoost or scikit-learn."""

MAX_EXAMPLE_ROWS = 10_000
MAX_PROBED_COLUMNS = 200
PROBE_ROWS = 10

TREE_TOLERANCE = 1e-5
ONNX_TOLERANCE = 1e-4
"""ONNX computes with 32-bit floats."""


@dataclasses.dataclass
class _Export:
    file: bytes | str
    """A model file, or the path of an MLflow model directory."""
    spec: dict[str, Any]
    """Has at least the `columns`."""
    rows: ArrayLike
    """The example, with the columns in that order."""
    predict: Callable[[ArrayLike], ArrayLike]
    tolerance: float = TREE_TOLERANCE


class _Unconvertible(ValueError):
    """The model has no equal among the files that DML imports."""


def convert(model: Fitted, example: ArrayLike, spec: Spec, cluster: Cluster) -> bytes:
    """Returns the model as a file with the same predictions for the example, or else as Python code."""
    if spec.get("runtime") == "python":
        return _as_python(model, example, spec)
    try:
        return _converted(model, example, spec, cluster)
    except _Unconvertible as error:
        file = _as_python(model, example, spec)
        _warn_of_python(str(error))
        return file


def _as_python(model: Fitted, example: ArrayLike, spec: Spec) -> bytes:
    if not hasattr(model, "predict"):
        raise TypeError(f"cannot register a {type(model).__name__}: it has no method predict")
    for module in ("pandas", "pyarrow"):
        _require(module, "a model as Python code")
    from . import _pickled_model

    if _is_vector(example):
        rows, names = (
            _require("pandas", "texts").Series(example),
            [str(getattr(example, "name", None) or "text")],
        )
    else:
        rows, names = _arrange(_example_rows(example), list(getattr(model, "feature_names_in_", ())), "x{}")
    return _pickled_model.package(model, rows, names, _labels(model), spec)


def _is_vector(example: ArrayLike) -> bool:
    """Returns whether the example has one value per row, as that of a pipeline for texts does."""
    is_texts = isinstance(example, list) and bool(example) and isinstance(example[0], str)
    return is_texts or getattr(example, "ndim", None) == 1


def _labels(model: Fitted) -> list[str]:
    """Returns the classes of a classifier with one output."""
    classes = getattr(model, "classes_", None)
    return [] if classes is None or np.ndim(classes[0]) else [_label(value) for value in classes]


def _warn_of_python(reason: str) -> None:
    message = (
        f"the model runs as Python code, on workers with `--allow-exec python3`, because "
        f"{textwrap.shorten(reason, 300)}; spec={{'runtime': 'python'}} confirms this"
    )
    warn([{"code": "python-model", "message": message, "warning": True}])


def _converted(model: Fitted, example: ArrayLike, spec: Spec, cluster: Cluster) -> bytes:
    exporter = _exporter(model)
    is_pipeline = exporter is _sklearn and hasattr(getattr(model, "best_estimator_", model), "steps")
    if is_pipeline and _is_vector(example):
        raise _Unconvertible("it takes one value per row")
    export = exporter(model, _example_rows(example))
    try:
        file = _verified(model, export, spec, cluster)
    except (ValueError, Problem) as error:
        is_graph_fault = not isinstance(error, Problem) or error.code in ("bad-model", "inference-failed")
        if is_pipeline and is_graph_fault:
            raise _Unconvertible("its conversion to ONNX does not predict the same values") from error
        raise
    if exporter is _sklearn and (probes := _with_missing_values(export)) is not None:
        try:
            _verified(model, dataclasses.replace(export, rows=probes), spec, cluster)
        except (ValueError, Problem):
            message = (
                "the converted model differs from the original on rows with missing values; "
                "if queries can have any, add a SimpleImputer to the pipeline"
            )
            warn([{"code": "imported-model", "message": message, "warning": True}])
    return file


def _with_missing_values(export: _Export) -> ArrayLike:
    """Returns example rows with a missing value in each column that accepts one, or None if none does."""
    rows = export.rows[:PROBE_ROWS]
    is_frame = hasattr(rows, "columns")
    accepted = []
    for at in range(min(rows.shape[1], MAX_PROBED_COLUMNS)):
        mask = np.zeros(rows.shape, dtype=bool)
        mask[:, at] = True
        with contextlib.suppress(ValueError, TypeError), warnings.catch_warnings():
            warnings.simplefilter("ignore")
            probe = rows.mask(mask) if is_frame else np.where(mask, np.nan, rows)
            export.predict(probe)
            accepted.append(probe)
    if not accepted:
        return None
    return _require("pandas", "a data frame").concat(accepted) if is_frame else np.concatenate(accepted)


def _verified(model: Fitted, export: _Export, spec: Spec, cluster: Cluster) -> bytes:
    classes = getattr(model, "classes_", None)
    labels = [] if classes is None else [_label(value) for value in classes]
    declared = {**export.spec, **({"labels": labels} if labels else {}), **spec}
    file = pack(export.file, declared)
    # A declaration may rename the columns, but one that reorders them must fail the comparison.
    own = export.spec["columns"]
    frame = to_frame(export.rows, own if set(own) == set(declared["columns"]) else declared["columns"])
    with warnings.catch_warnings():
        # Registration repeats the warnings about the model.
        warnings.simplefilter("ignore", DMLWarning)
        try:
            found = LoadedModel(file)._columns(frame)
        except ProgramError:
            found = _model_file.columns_on_cluster(cluster, file, frame)
    _compare(model, export, found, dict(zip(labels, declared.get("labels", ()), strict=False)))
    return file


def from_mlflow(uri: str, example: ArrayLike, spec: Spec, cluster: Cluster) -> bytes:
    """Downloads a model from MLflow, and converts it. Loading it may unpickle it, in this process."""
    mlflow = _require("mlflow", "an MLflow URI")
    with tempfile.TemporaryDirectory(prefix="dml-mlflow-") as scratch:
        directory = mlflow.artifacts.download_artifacts(artifact_uri=uri, dst_path=scratch)
        logged = mlflow.models.Model.load(directory)
        if example is None:
            example = logged.load_input_example(directory)
        inputs = logged.get_input_schema()
        has_names = inputs is not None and not inputs.is_tensor_spec() and inputs.has_input_names()
        names = list(map(str, inputs.input_names())) if has_names else []
        if "onnx" in logged.flavors and spec.get("runtime") != "python":
            try:
                export = _onnx(directory, logged.flavors["onnx"]["data"], example, names, spec)
                if export is not None:
                    return _verified(None, export, spec, cluster)
                reason = "DML does not return its outputs as one value or as class probabilities per row"
            except Problem as problem:
                # Only a deployment can run some graphs. Registration refuses one that is invalid.
                if problem.code not in ("bad-model", "imported-model"):
                    raise
                reason = problem.detail
            message = f"the predictions of {uri} were not compared: {reason}"
            warn([{"code": "imported-model", "message": message, "warning": True}])
            return pack(directory, spec)
        supported = ("lightgbm", "xgboost", "catboost", "sklearn")
        flavor = next((name for name in supported if name in logged.flavors), None)
        if flavor is None or spec.get("runtime") == "python":
            return pack(directory, {**spec, "runtime": "python"})
        function = logged.flavors.get("python_function", {}).get("predict_fn", "predict")
        if function != "predict":
            _warn_of_python(f"MLflow serves its method {function}")
            return pack(directory, {**spec, "runtime": "python"})
        model = importlib.import_module(f"mlflow.{flavor}").load_model(directory)
        try:
            return _from_flavor(model, flavor, example, names, spec, cluster)
        except _Unconvertible as error:
            _warn_of_python(str(error))
            classes = {"labels": _labels(model), "probabilities": hasattr(model, "predict_proba")}
            return pack(directory, {**(classes if _labels(model) else {}), **spec, "runtime": "python"})


def _from_flavor(
    model: Fitted, flavor: str, example: ArrayLike, names: list[str], spec: Spec, cluster: Cluster
) -> bytes:
    if is_instance(model, flavor, "Booster"):
        spec = {"default_output": "probabilities", **spec}
    elif flavor == "catboost":
        spec = {"default_output": "label_arrays", **spec}
    if names:
        example, names = _arrange(_example_rows(example), names, "x{}")
        spec = {"columns": names, **spec}
    return _converted(model, example, spec, cluster)


def _exporter(model: Fitted) -> Callable[[Fitted, ArrayLike], _Export]:
    if is_instance(model, "lightgbm", "Booster") or is_instance(model, "lightgbm", "LGBMModel"):
        return _lightgbm
    if is_instance(model, "xgboost", "Booster") or is_instance(model, "xgboost", "XGBModel"):
        return _xgboost
    if is_instance(model, "catboost", "CatBoost"):
        return _catboost
    if is_instance(model, "sklearn.base", "BaseEstimator") and hasattr(model, "predict"):
        return _sklearn
    raise TypeError(
        f"cannot register a {type(model).__name__}: give a model of DML, a model file, "
        "or a fitted predictor of LightGBM, XGBoost, CatBoost or scikit-learn"
    )


def _example_rows(example: ArrayLike) -> ArrayLike:
    """Returns the first rows as a pandas frame or a matrix, which all the libraries accept."""
    library = library_of(example)
    if library is None:
        example = np.asarray(example)
    elif library != "pandas":
        example = materialize(example).to_pandas()
    if example.ndim != 2 or not len(example):
        raise ValueError(
            "the converted model is verified on example rows: "
            "pass example=X, a data frame or a dense matrix with some rows of the features"
        )
    return example.head(MAX_EXAMPLE_ROWS) if library else example[:MAX_EXAMPLE_ROWS]


def _arrange(
    rows: ArrayLike, stored: Sequence[str], pattern: str, spell: Callable[[str], str] = str
) -> tuple[ArrayLike, list[str]]:
    """Returns the example in the order of training, and its column names.

    `stored` are the model's names, which follow `pattern` if it has none. `spell` converts a name to these.
    """
    is_unnamed = all(name == pattern.format(at) for at, name in enumerate(stored))
    if not hasattr(rows, "columns"):
        return rows, list(stored) or [pattern.format(at) for at in range(rows.shape[1])]
    columns = {spell(str(column)): column for column in rows.columns}
    missing = [name for name in stored if name not in columns]
    if missing and not is_unnamed:
        raise ValueError(f"the example lacks the model's columns {missing}")
    if stored and not missing:
        # LightGBM reads by position, so with another order both sides would agree on a wrong answer.
        rows = rows[[columns[name] for name in stored]]
    return rows, [str(column) for column in rows.columns]


def _categories(rows: ArrayLike, column: int) -> list[str] | None:
    """Returns the labels of a categorical column of pandas, in the order of their codes."""
    labels = getattr(rows.dtypes.iloc[column], "categories", None) if hasattr(rows, "dtypes") else None
    return None if labels is None else list(map(_label, labels))


def _lightgbm(model: Fitted, rows: ArrayLike) -> _Export:
    booster = model if is_instance(model, "lightgbm", "Booster") else model.booster_
    rows, columns = _arrange(rows, booster.feature_name(), "Column_{}", lambda name: name.replace(" ", "_"))
    spec: dict[str, Any] = {"columns": columns}
    # The file lists the categories of pandas, but not the columns that they belong to.
    categorical = [name for at, name in enumerate(columns) if _categories(rows, at) is not None]
    stored = [list(map(_label, labels)) for labels in booster.pandas_categorical or ()]
    if len(stored) == len(categorical):
        spec["categories"] = dict(zip(categorical, stored, strict=True))
    return _Export(booster.model_to_string().encode(), spec, rows, model.predict)


def _xgboost(model: Fitted, rows: ArrayLike) -> _Export:
    import xgboost

    booster = model if isinstance(model, xgboost.Booster) else model.get_booster()
    rows, columns = _arrange(rows, booster.feature_names or [], "f{}")
    spec: dict[str, Any] = {"columns": columns}
    missing = getattr(model, "missing", None)
    if missing is not None and not np.isnan(missing):
        spec["missing"] = float(missing)
    version = tuple(map(int, xgboost.__version__.split(".")[:2]))
    for at, feature_type in enumerate(booster.feature_types or ()):
        labels = _categories(rows, at)
        # Before 3.4, XGBoost truncates the labels that it saves unless they are ASCII.
        is_saved = labels and version >= ((3, 1) if "".join(labels).isascii() else (3, 4))
        if feature_type == "c" and not is_saved:
            spec.setdefault("categories", {})[columns[at]] = labels or "codes"

    def predict(rows: ArrayLike) -> ArrayLike:
        rounds = int(booster.attr("best_iteration") or -1) + 1
        matrix = xgboost.DMatrix(rows, enable_categorical=True)
        return booster.predict(matrix, iteration_range=(0, rounds), validate_features=False)

    return _Export(bytes(booster.save_raw("ubj")), spec, rows, predict if model is booster else model.predict)


def _catboost(model: Fitted, rows: ArrayLike) -> _Export:
    with tempfile.TemporaryDirectory(prefix="dml-catboost-") as directory:
        path = pathlib.Path(directory, "model.cbm")
        model.save_model(str(path))
        file = path.read_bytes()
    rows, columns = _arrange(rows, model.feature_names_, "{}")
    # The base class predicts raw scores by default.
    options = {"prediction_type": "Class"} if len(model.classes_) else {}
    return _Export(file, {"columns": columns}, rows, lambda rows: model.predict(rows, **options))


def _onnx(directory: str, file: str, example: ArrayLike, names: list[str], spec: Spec) -> _Export | None:
    """Predicts with ONNX Runtime. Returns None unless the graph takes columns and its scores are final."""
    runtime = _require("onnxruntime", "an ONNX model of MLflow")
    runtime.disable_telemetry_events()
    session = runtime.InferenceSession(pathlib.Path(directory, file), providers=["CPUExecutionProvider"])
    inputs = session.get_inputs()
    stored = json.loads(session.get_modelmeta().custom_metadata_map.get("dml.spec", "{}"))
    is_derived = any({**stored, **spec}.get(key) for key in ("softmax", "top_k", "output"))
    has_columns = all(each.shape[1:] in ([], [1]) for each in inputs)
    is_matrix = len(inputs) == 1 and len(inputs[0].shape) == 2
    scores = [each.name for each in session.get_outputs() if "float" in each.type or "double" in each.type]
    if is_derived or not (has_columns or is_matrix) or len(scores) != 1:
        return None
    if len(inputs) > 1:
        names = stored.get("columns") or [each.name for each in inputs]
    rows, columns = _arrange(_example_rows(example), names or stored.get("columns", []), "x{}")
    dtypes = {"float": "float32", "string": "object"}

    def run(batch: np.ndarray) -> ArrayLike:
        feed = {}
        for each, part in zip(inputs, np.hsplit(batch, len(inputs)), strict=True):
            element = each.type.removeprefix("tensor(").removesuffix(")")
            tensor = part.astype(dtypes.get(element, element))
            feed[each.name] = tensor if len(each.shape) == 2 else tensor.ravel()
        [output] = session.run(scores, feed)
        return [list(row.values()) for row in output] if isinstance(output, list) else output

    def predict(rows: ArrayLike) -> ArrayLike:
        cells = np.asarray(rows, dtype=object)
        size = inputs[0].shape[0]
        if isinstance(size, int):
            return [run(np.tile(row, (size, 1)))[0] for row in cells]
        return run(cells)

    return _Export(directory, {"columns": columns}, rows, predict, ONNX_TOLERANCE)


def _sklearn(model: Fitted, rows: ArrayLike) -> _Export:
    from sklearn.utils.validation import check_is_fitted

    check_is_fitted(model)
    skl2onnx = _require("skl2onnx", "a scikit-learn model")
    rows, columns = _arrange(rows, list(getattr(model, "feature_names_in_", ())), "x{}")
    adapted = _with_empty_strings(model)
    errors = []
    for inputs in _onnx_inputs(model, rows, columns):
        try:
            graph = skl2onnx.convert_sklearn(adapted, "model", initial_types=inputs)
        except (RuntimeError, ValueError, TypeError, AttributeError, LookupError, AssertionError) as error:
            errors.append(error)
        else:
            return _Export(
                graph.SerializeToString(), {"columns": columns}, rows, model.predict, ONNX_TOLERANCE
            )
    raise _Unconvertible(f"skl2onnx cannot convert the model: {errors[0]}") from errors[0]


class _MissingCategory(float):
    """A NaN that skl2onnx still recognizes, but writes as the empty string."""

    def __str__(self) -> str:
        return ""


def _with_empty_strings(model: Fitted) -> Fitted:
    """Returns a copy whose imputers and encoders expect a missing string to be empty, as DML passes it."""
    from sklearn.impute import SimpleImputer
    from sklearn.preprocessing import OneHotEncoder, OrdinalEncoder

    def is_missing(value: object) -> bool:
        return not isinstance(value, str) and str(value) in ("nan", "None", "<NA>")

    # The memo lists every step, however it is nested.
    copies: dict[int, Any] = {}
    adapted = copy.deepcopy(model, copies)
    for step in copies.values():
        if isinstance(step, SimpleImputer) and is_missing(step.missing_values):
            if any(isinstance(value, str) for value in getattr(step, "statistics_", ())):
                step.missing_values = ""
        elif isinstance(step, (OneHotEncoder, OrdinalEncoder)):
            for labels in getattr(step, "categories_", ()):
                if isinstance(labels[0], str) and is_missing(labels[-1]) and "" not in list(labels[:-1]):
                    labels[-1] = _MissingCategory("nan") if isinstance(labels[-1], float) else ""
    return adapted


def _onnx_inputs(model: Fitted, rows: ArrayLike, columns: list[str]) -> list[list[tuple[str, Any]]]:
    """Returns the inputs to try. Integers are floats first, since only those can be missing."""
    from skl2onnx.common.data_types import FloatTensorType, Int64TensorType, StringTensorType

    first: Fitted = getattr(model, "best_estimator_", model)
    while hasattr(first, "steps"):
        first = first.steps[0][1]
    if hasattr(first, "transformers_") and hasattr(rows, "columns"):
        kinds = [getattr(dtype, "categories", rows[name]).dtype.kind for name, dtype in rows.dtypes.items()]
        inputs = [(name, kind, 1) for name, kind in zip(columns, kinds, strict=True)]
    else:
        is_text = any(isinstance(value, str) for value in np.asarray(rows[:100]).flat)
        inputs = [
            ("features", "O" if is_text else np.asarray(rows).dtype.kind.replace("O", "f"), len(columns))
        ]
    candidates = []
    for integer in (FloatTensorType, Int64TensorType):
        types = {"f": FloatTensorType, "i": integer, "u": integer, "b": integer}
        candidates.append(
            [(name, types.get(kind, StringTensorType)([None, width])) for name, kind, width in inputs]
        )
    return candidates


def _compare(model: Fitted, export: _Export, found: dict[str, np.ndarray], declared: dict[str, str]) -> None:
    """Fails unless DML's columns match the model's answers. `declared` maps its classes to DML's labels."""
    count = len(export.rows)
    expected = np.asarray(export.predict(export.rows)).reshape(count, -1)
    probabilities = np.array([found[name] for name in found if name.startswith("probability_")]).T
    if declared:
        if hasattr(model, "predict_proba"):
            _check_close(model.predict_proba(export.rows), probabilities, export.tolerance)
        labels = np.array([declared.get(_label(value), _label(value)) for value in expected[:, 0]])
        agree = labels == found["prediction"]
        if probabilities.size:
            # Rounding may break a tie either way.
            agree |= np.ptp(np.sort(probabilities)[:, -2:], axis=1) <= export.tolerance
        _check(agree, labels, found["prediction"])
    elif not probabilities.size:
        values = np.array([found[name] for name in found if name.startswith("prediction")], dtype=float).T
        _check_close(expected, values, export.tolerance)
    else:
        # A booster gives all probabilities, that of the second class, or the index of the class.
        if expected.shape[1] == 1:
            is_index = np.array_equal(expected, expected.round())
            probabilities = probabilities.argmax(axis=1)[:, None] if is_index else probabilities[:, 1:]
        _check_close(expected, probabilities, export.tolerance)


def _check_close(expected: np.ndarray, found: np.ndarray, tolerance: float) -> None:
    if expected.shape != found.shape:
        raise ValueError(
            f"the converted model's output has the shape {found.shape} instead of {expected.shape}, "
            "so nothing was registered"
        )
    # A value near zero may be the difference of larger ones.
    close = np.isclose(found, expected, rtol=tolerance, atol=tolerance * float(np.abs(expected).mean()))
    _check(close.all(axis=1), expected, found)


def _check(agree: ArrayLike, expected: np.ndarray, found: np.ndarray) -> None:
    wrong = np.flatnonzero(~agree)
    if len(wrong):
        row = wrong[0]
        raise ValueError(
            f"the converted model differs on {len(wrong)} of {len(agree)} example rows, so nothing was "
            f"registered: for row {row + 1}, it predicts {found[row]} instead of {expected[row]}. "
            "Check for custom prediction code, missing values, and values that need more than 32-bit floats, "
            "or run the model itself with spec={'runtime': 'python'}"
        )


def _label(value: Scalar) -> str:
    """Spells a class or a category as DML does."""
    if isinstance(value, (bool, np.bool_)):
        return str(value).lower()
    return str(value).removesuffix(".0") if isinstance(value, (float, np.floating)) else str(value)


def _require(module: str, purpose: str) -> ModuleType:
    try:
        return importlib.import_module(module)
    except ModuleNotFoundError as error:
        packages = "skl2onnx 'scikit-learn<1.10'" if module == "skl2onnx" else module
        raise ModuleNotFoundError(
            f"registering {purpose} needs {module}: run `pip install {packages}`"
        ) from error
    except ImportError as error:
        if module != "skl2onnx":
            raise
        raise ImportError(
            f"skl2onnx does not support the installed scikit-learn ({error}): run "
            "`pip install skl2onnx 'scikit-learn<1.10'`, as the extra `onnx` does, and fit the model again"
        ) from error
