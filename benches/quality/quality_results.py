"""The loss, the stopwatch and the cache of results that all contenders share."""

import json
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

import numpy as np
import pandas as pd
from quality_tables import Table, read

# Probabilities are clipped here, so that one confident mistake does not make the log loss infinite.
MIN_PROBABILITY = 1e-6


@dataclass
class Duration:
    wall_seconds: float = 0.0
    # User and system time, including that of child processes.
    cpu_seconds: float = 0.0


@dataclass(frozen=True)
class Result:
    """The outcome of one contender on one table."""

    test_loss: float
    wall_seconds: float
    cpu_seconds: float
    # The selected model or, for a peer, its version.
    description: str
    # The contender's own estimate of its loss, made without the test rows.
    reported_loss: float | None = None

    def __str__(self) -> str:
        reported = "" if self.reported_loss is None else f" (reported {self.reported_loss:.5g})"
        times = f"{self.wall_seconds:.1f} s, {self.cpu_seconds:.1f} s of CPU"
        return f"test loss {self.test_loss:.5g}{reported}; {times}; {self.description}"

    def save(self, directory: Path, contender: str) -> None:
        temporary = directory / f"{contender}.tmp"
        temporary.write_text(json.dumps(asdict(self)) + "\n")
        temporary.replace(directory / f"{contender}.json")

    @staticmethod
    def load(directory: Path, contender: str) -> "Result | None":
        path = directory / f"{contender}.json"
        return Result(**json.loads(path.read_text())) if path.exists() else None

    @staticmethod
    def discard(directory: Path, contender: str) -> None:
        (directory / f"{contender}.json").unlink(missing_ok=True)


@contextmanager
def stopwatch() -> Iterator[Duration]:
    """Yields a duration that is filled in when the block ends."""
    duration = Duration()
    wall_start = time.perf_counter()
    cpu_start = sum(os.times()[:4])
    yield duration
    duration.wall_seconds = time.perf_counter() - wall_start
    duration.cpu_seconds = sum(os.times()[:4]) - cpu_start


def loss_on_test_rows(table: Table, directory: Path, predictions: pd.DataFrame) -> float:
    """Returns the RMSE of a single column of values, or the log loss of one column per class label."""
    targets = read(table, directory, "test")[table.target]
    values = predictions.to_numpy(float)
    if table.task == "regression":
        return float(np.sqrt(np.mean(np.square(values[:, 0] - targets.to_numpy(float)))))
    columns = predictions.columns.get_indexer(targets)
    # A class that is absent from the training rows has no column, and so a probability of zero.
    probabilities = np.where(columns >= 0, values[np.arange(len(targets)), columns], 0.0)
    return float(-np.mean(np.log(probabilities.clip(min=MIN_PROBABILITY))))
