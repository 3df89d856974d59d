"""The configurations from which a portfolio is chosen: today's portfolio and some alternatives."""

import math
import re
from dataclasses import dataclass
from pathlib import Path

import pandas as pd

TUNING = Path(__file__).parents[2] / "dml-compute/src/engine/portfolio/tuning.rs"
ALGORITHMS = {"BOOSTING": "gradient_boosting", "NETWORK": "neural_network"}
# These stand in for the hyperparameters that a training derives from its budget.
SCHEDULES = {
    "gradient_boosting": "n_estimators=1000 learning_rate=0.06 early_stopping=true keep_best=true"
    " validation_fraction=0.12 n_iter_no_change=40",
    "neural_network": "max_iter=48 n_iter_no_change=24",
}
# The first of these hyperparameters that a candidate sets names its family.
FAMILIES = {
    "arithmetic_features": "generated_features",
    "category_crosses": "generated_features",
    "group_statistics": "generated_features",
    "integer_categories": "generated_features",
    "one_hot_max_size": "one_hot",
    "linear_trend": "linear_trend",
    "objective": "transformed_target",
    "random_strength": "split_noise",
    "random_splits": "random_splits",
    "alpha_scale": "sparse_linear",
    "penalty": "sparse_linear",
}


def assignments(text: str) -> dict[str, str]:
    return dict(assignment.split("=", 1) for assignment in text.split())


@dataclass(frozen=True)
class Candidate:
    algorithm: str
    # NAME=VALUE, separated by spaces.
    params: str = ""

    def __str__(self) -> str:
        return f"{self.algorithm} {self.params}".strip()

    @staticmethod
    def parse(text: str) -> "Candidate":
        """Parses the syntax of `dml train --model`."""
        if not re.fullmatch(r"\w+(:[^=,\s]+=[^,\s]+(,[^=,\s]+=[^,\s]+)*)?", text):
            raise ValueError(text)
        algorithm, _, params = text.partition(":")
        return Candidate(algorithm, params.replace(",", " "))

    @property
    def family(self) -> str:
        given = assignments(self.params)
        return next((family for name, family in FAMILIES.items() if name in given), self.algorithm)

    def supports(self, is_regression: bool, targets: pd.Series) -> bool:
        given = assignments(self.params)
        objective = given.get("objective")
        if objective == "absolute_percentage_error":
            return is_regression and targets.min() > 0
        if objective in ["poisson", "tweedie", "squared_log_error"]:
            return is_regression and targets.min() >= 0
        if objective or self.algorithm in ["ridge", "lasso"] or given.get("linear_trend") == "true":
            return is_regression
        return not (is_regression and self.algorithm == "logistic")

    def argument(self, rows: int, columns: int) -> str:
        """Returns the value of `--model` for a table of this size."""
        params = assignments(f"{SCHEDULES.get(self.algorithm, '')} {self.params}")
        if self.algorithm == "logistic" and params.get("penalty") == "l1":
            params.setdefault("C", f"{3 / math.sqrt(2 * rows * math.log(columns)):.4f}")
        listed = ",".join(f"{name}={value}" for name, value in sorted(params.items()))
        return f"{self.algorithm}:{listed}".rstrip(":")


# Its time is the overhead of a training: starting, uploading and preprocessing.
STUMP = Candidate("decision_tree", "max_depth=1")
# Every portfolio starts with these.
BASE = [
    Candidate("ridge"),
    Candidate("logistic"),
    Candidate("random_forest", "n_estimators=40 min_samples_leaf=3"),
]
ALTERNATIVES = [
    Candidate("extra_trees", "n_estimators=40 min_samples_leaf=3"),
    Candidate("gradient_boosting", "max_leaves=8 min_samples_leaf=5 subsample=0.8 random_strength=4.0"),
    Candidate(
        "gradient_boosting", "max_leaves=16 min_samples_leaf=10 colsample_bytree=0.4 category_crosses=12"
    ),
    Candidate("neural_network", "hidden_units=64 hidden_layers=2"),
]


def shipped() -> list[Candidate]:
    """Returns the rows of DML's portfolio, without their conditions on the table."""
    source = TUNING.read_text()
    rows = re.findall(r'^ +entry\("?(\w+)"?,[^"]*"([^"]*)"\)', source, re.MULTILINE)
    if not rows or len(rows) != len(re.findall(r"^ +entry\(", source, re.MULTILINE)):
        raise ValueError(f"cannot parse the portfolio in {TUNING}")
    return [
        Candidate(ALGORITHMS.get(kind, kind), " ".join(text.replace("\\", " ").split()))
        for kind, text in rows
    ]
