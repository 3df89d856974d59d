"""Prediction with the bytes of a native model file, by the `dml` program or by any cluster."""

from __future__ import annotations

import io
import json
import pathlib
import subprocess
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import numpy as np

from . import _program
from ._cluster import Cluster
from ._frames import ARROW_STREAM, Frame, has_pyarrow
from ._http import Body, Problem, with_query
from ._notes import read_warned, warn, without_flags
from ._predict import batch_size
from ._upload import in_batches, multipart


def run_program(program: str, model: bytes, rows: Frame, options: Mapping[str, Any]) -> bytes:
    """Runs `dml predict` with the options that are set, and returns its output."""
    flags = [_flag(name, value) for name, value in rows.prediction_options()]
    for option, value in options.items():
        if value is not None and value is not False:
            flags.append(f"--{option}" if value is True else f"--{option}={value}")
    with tempfile.TemporaryDirectory(prefix="dml-predict-") as name:
        directory = pathlib.Path(name)
        (directory / "model.dml").write_bytes(model)
        with (directory / "rows").open("wb") as file:
            file.writelines(rows.prediction_chunks())
        output = "output.arrows" if has_pyarrow() else "output.ndjson"
        command = [program, "predict", "model.dml", "rows", "--json", "--output", output, *flags]
        done = subprocess.run(
            command, cwd=directory, env=_program.environment(), stdin=subprocess.DEVNULL, capture_output=True
        )
        if done.returncode != 0:
            raise _failure(program, done)
        warn_without_flags(json.loads(done.stdout).get("notes", []))
        return (directory / output).read_bytes()


def warn_without_flags(notes: Iterable[dict[str, Any]]) -> None:
    """Issues the warnings among notes that were written for the command line."""
    warn([note | {"message": without_flags(note["message"])} for note in notes if note.get("warning")])


def problem_without_flags(problem: dict[str, Any]) -> Problem:
    return Problem(problem["status"], problem | {"detail": without_flags(problem["detail"])})


def predict_on_cluster(
    cluster: Cluster, model: bytes | str, rows: Frame, outputs: Sequence[str], interval: float | None = None
) -> np.ndarray:
    """Returns the numeric columns `outputs`. `model` is a model file, or the ID of a model in the cluster."""
    return np.concatenate([_columns(part, outputs) for part in _request(cluster, model, rows, interval)])


def columns_on_cluster(cluster: Cluster, model: bytes, rows: Frame) -> dict[str, np.ndarray]:
    """Returns all output columns of a model file."""
    parts = [all_columns(part) for part in _request(cluster, model, rows, None)]
    return {name: np.concatenate([part[name] for part in parts]) for name in parts[0]}


def all_columns(content: bytes) -> dict[str, np.ndarray]:
    """Reads all columns of predictions."""
    if has_pyarrow():
        import pyarrow.ipc

        table = pyarrow.ipc.open_stream(content).read_all()
        return {name: table[name].to_numpy().copy() for name in table.column_names}
    rows = [json.loads(line) for line in io.BytesIO(content)]
    names = rows[0] if rows else ["prediction"]
    return {name: np.array([np.nan if row[name] is None else row[name] for row in rows]) for name in names}


def _request(cluster: Cluster, model: bytes | str, rows: Frame, interval: float | None) -> list[bytes]:
    accept = ARROW_STREAM if has_pyarrow() else "application/x-ndjson"

    def predict(batch: Frame) -> bytes:
        body: Body
        if isinstance(model, str):
            path = f"/v1/models/{model}/predict"
            body, media_type = batch.prediction_chunks, batch.media_type
        else:
            path = "/v1/model-files/predict"
            file = ("model", "application/octet-stream", model)
            body, media_type = multipart([file, ("rows", batch.media_type, batch.prediction_chunks)])
        path = with_query(path, [*batch.prediction_options(), ("interval", interval)])
        with cluster._workers.send("POST", path, body, media_type, accept) as answer:
            return read_warned(answer)

    return in_batches(rows, batch_size(len(rows.names)), predict)


def _flag(name: str, value: str) -> str:
    """Converts a reading option from a query parameter to a flag."""
    flag = "--" + name.replace("_", "-")
    return flag if value == "true" else f"{flag}={value}"


def _columns(content: bytes, names: Sequence[str]) -> np.ndarray:
    """Reads columns from predictions. A class that no training row had has no column, and gets zeros."""
    if has_pyarrow():
        import pyarrow.ipc

        table = pyarrow.ipc.open_stream(content).read_all()
        present = set(table.column_names)
        return np.column_stack([table[name] if name in present else np.zeros(len(table)) for name in names])
    rows: Iterable[dict[str, Any]] = map(json.loads, io.BytesIO(content))
    values = [[row.get(name, 0.0) for name in names] for row in rows]
    return np.array(values, dtype="float64")


def _failure(program: str, done: subprocess.CompletedProcess[bytes]) -> Exception:
    """Returns the same exception for invalid rows as a cluster would raise."""
    try:
        return problem_without_flags(json.loads(done.stderr.splitlines()[-1]))
    except (ValueError, LookupError, TypeError):
        reason = _program.error_message(done.stderr) or f"it exited with status {done.returncode}"
        return _program.ProgramError(f"{program} cannot predict: {reason}")
