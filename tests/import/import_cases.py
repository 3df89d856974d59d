"""Seeded tables for the differential test, and the form of a library's answers."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

ROWS = 300
NUMERIC = ["complete", "gaps", "zeros", "steps"]
CATEGORIES: dict[str, list[Any]] = {
    "plan": ["pro", "basic", "very large"],
    # More than a 32-bit set holds, and of every length that CityHash treats differently.
    "city": [(f"c{n}-" * 50)[: 2 + 4 * n] for n in range(40)],
    "shop": [70, -3, 0, 1, 12, 100_000],
}
UNSEEN = {"plan": "trial", "city": "nowhere", "shop": 5}


@dataclass
class Case:
    """A saved model, rows to predict, and the library's answers."""

    settings: dict[str, Any]
    files: list[Path]
    rows: pd.DataFrame
    # Per row: a value, the probability of the second class, or that of each class.
    predictions: np.ndarray
    labels: list[str]
    # By row, raw score and column, with the expected score last.
    shap: np.ndarray | None
    spec: dict[str, Any] = field(default_factory=dict)


def pick(rng: np.random.Generator, *options: Any) -> Any:
    return options[rng.integers(len(options))]


def table(rng: np.random.Generator, categorical: bool, classes: int) -> tuple[pd.DataFrame, np.ndarray]:
    """Returns features, and a target that depends on all of them. Without classes, it is positive."""
    rows = pd.DataFrame(rng.normal(size=(ROWS, len(NUMERIC))), columns=NUMERIC)
    rows["gaps"] = rows["gaps"].mask(rng.random(ROWS) < 0.2)
    rows["zeros"] = rows["zeros"].mask(rng.random(ROWS) < 0.4, 0.0)
    rows["steps"] = rows["steps"].round(1)
    signal = rows.fillna(pick(rng, -2, 2)).sum(axis=1).to_numpy()
    if categorical:
        for position, (name, values) in enumerate(CATEGORIES.items()):
            codes = rng.integers(len(values), size=ROWS)
            rows.insert(2 * position, name, pd.Categorical.from_codes(codes, values))
            effect = 2 * rng.normal(size=len(values))[codes]
            signal = signal + effect * np.where(rows["complete"] > -0.5, 1, -1)
    rank = signal.argsort().argsort() / ROWS
    return rows, (rank * classes).astype(int) if classes else 5 + 10 * rank


def probes(rng: np.random.Generator, train: pd.DataFrame, splits: list[tuple[str, float]]) -> pd.DataFrame:
    """Returns rows with missing values, unseen categories, and values at and next to the thresholds."""
    rows = train.copy()
    for name in train:
        if name in CATEGORIES:
            values = [*CATEGORIES[name], *[UNSEEN[name], None] * (1 + len(CATEGORIES[name]) // 10)]
            rows[name] = pd.Series([pick(rng, *values) for _ in range(ROWS)], dtype=object)
            continue
        # The libraries separate missing values with a threshold near infinity.
        at = np.array([0.0] + [value for column, value in splits if column == name and abs(value) < 1e30])
        single = at.astype(np.float32)
        near = [at, at, single]
        for direction in (-np.inf, np.inf):
            neighbor = np.nextafter(single, np.float32(direction))
            near += [np.nextafter(at, direction), neighbor, (neighbor.astype(float) + single) / 2]
        column = rows[name].mask(rng.random(ROWS) < 0.7, rng.choice(np.concatenate(near), ROWS))
        rows[name] = column.mask(rng.random(ROWS) < 0.1)
    return rows
