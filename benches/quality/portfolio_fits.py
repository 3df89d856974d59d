"""Fits candidates with the `dml` program, and caches their validation and test predictions."""

import hashlib
import io
import tempfile
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pandas as pd
from portfolio_candidates import Candidate
from quality_dml import run_command
from quality_results import stopwatch
from quality_tables import Table, materialize

# The maximum number of validation rows, and of test rows.
MAX_HELD_OUT = 3000
# A training must hold out some rows of its own.
OWN_HOLDOUT_ROWS = 30


@dataclass(frozen=True)
class Fit:
    """Each held-out row's residual, or probability of the true class. An ensemble averages either."""

    validation: np.ndarray
    test: np.ndarray
    cpu_seconds: float


class Problem:
    """A table that is split into training, validation and test rows, with its cache."""

    def __init__(self, table: Table, scratch: Path, max_rows: int) -> None:
        source = materialize(table, scratch)
        train, test = (
            pd.read_csv(source / name, dtype=str, keep_default_na=False) for name in ["train.csv", "test.csv"]
        )
        rows = min(max_rows, 3 * len(train) // 4)
        validation = train[rows : rows + MAX_HELD_OUT]
        self.table = table
        self.is_regression = table.task == "regression"
        self.training = train[:rows]
        self.held_out = pd.concat([validation, test[:MAX_HELD_OUT]])
        self.validation_rows = len(validation)
        self.directory = source / f"portfolio-{rows}"
        self.directory.mkdir(exist_ok=True)

    def supports(self, candidate: Candidate) -> bool:
        targets = self.training[self.table.target]
        return candidate.supports(
            self.is_regression, targets.astype(float) if self.is_regression else targets
        )

    def path(self, candidate: Candidate) -> Path:
        digest = hashlib.sha256(candidate.argument(*self.training.shape).encode()).hexdigest()
        return self.directory / f"{candidate.family}-{digest[:16]}.npz"

    def load(self, candidate: Candidate) -> Fit:
        with np.load(self.path(candidate)) as stored:
            validation, test = np.split(stored["scores"], [self.validation_rows])
            return Fit(validation, test, float(stored["cpu_seconds"]))

    def fit(self, program: str, candidate: Candidate) -> None:
        """Trains the candidate in an empty data directory, and stores its predictions."""
        with tempfile.TemporaryDirectory(dir=self.directory) as temporary:
            work = Path(temporary)
            self.training.to_csv(work / "train.csv", index=False)
            self.held_out.drop(columns=self.table.target).to_csv(work / "new.csv", index=False)
            options = ["--target", self.table.target, "--name", "candidate"]
            options += ["--task", "regression" if self.is_regression else "classification"]
            options += ["--model", candidate.argument(*self.training.shape)]
            options += ["--holdout", f"{min(0.2, max(0.02, OWN_HOLDOUT_ROWS / len(self.training))):.3f}"]
            with stopwatch() as duration:
                run_command(program, work / "data", "train", work / "train.csv", *options)
            output = run_command(program, work / "data", "predict", "candidate", work / "new.csv")
            scores = self.score(pd.read_csv(io.StringIO(output)))
            np.savez(work / "fit.npz", scores=scores, cpu_seconds=duration.cpu_seconds)
            (work / "fit.npz").replace(self.path(candidate))

    def score(self, output: pd.DataFrame) -> np.ndarray:
        targets = self.held_out[self.table.target]
        if self.is_regression:
            return output["prediction"].to_numpy(float) - targets.astype(float).to_numpy()
        probabilities = output.filter(regex="^probability_")
        columns = probabilities.columns.get_indexer("probability_" + targets)
        if targets[columns < 0].isin(self.training[self.table.target]).any():
            raise ValueError(f"{self.table.name}: a class is missing from {list(probabilities)}")
        return np.where(columns >= 0, probabilities.to_numpy(float)[np.arange(len(targets)), columns], 0.0)
