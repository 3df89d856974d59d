"""The synthetic tables of end_to_end.py, and the size of the model that is fitted to each."""

from dataclasses import dataclass
from pathlib import Path

import numpy as np

TARGET = "y"
# Tables are written in blocks, so that the largest need not fit in memory.
BLOCK_CELLS = 10_000_000


@dataclass(frozen=True)
class Shape:
    rows: int
    numeric: int
    classes: int = 2
    # The number of categories of each text column.
    categories: tuple[int, ...] = ()
    is_sparse: bool = False
    iterations: int = 100
    leaves: int = 31
    learning_rate: float = 0.1

    @property
    def sampling_rate(self) -> float:
        """The share of the training rows that DML samples by default: see docs/reference/boosting.md."""
        rate = max(80_000, 10_000 * self.classes, 1_500 * self.leaves) / (0.8 * self.rows)
        return max(rate, 0.2) if rate <= 0.5 else 1.0

    def __str__(self) -> str:
        parts = [f"{self.rows:,} × {self.numeric + len(self.categories):,}"]
        if self.classes > 2:
            parts.append(f"{self.classes} classes")
        if self.categories:
            parts.append(f"up to {max(self.categories):,} categories")
        if self.is_sparse:
            parts.append(f"{1 - densities(self.numeric).mean():.0%} zeros")
        if self.iterations != Shape.iterations:
            parts.append(f"{self.iterations:,} trees of {self.leaves} leaves")
        return ", ".join(parts)


SHAPES = {
    "tall": Shape(1_000_000, 28),
    "multiclass": Shape(100_000, 30, classes=20),
    "wide": Shape(20_000, 1_000),
    "categories": Shape(400_000, 8, categories=(4, 12, 50, 200, 1_000, 10_000) * 2),
    "sparse": Shape(100_000, 500, is_sparse=True),
    "deep": Shape(30_000, 16, iterations=2_000, leaves=127, learning_rate=0.005),
    "huge": Shape(10_000_000, 28),
}


def densities(columns: int) -> np.ndarray:
    """Returns each column's share of nonzero values, which follows a power law as word counts do."""
    return np.random.default_rng(0).permutation(0.5 * np.arange(1, columns + 1) ** -0.65)


def draw(shape: Shape, rows: int, random: np.random.Generator) -> dict[str, np.ndarray]:
    """Draws columns of features, and a class from a softmax that is the same in every call."""
    truth = np.random.default_rng(1)
    # The class with the highest score plus Gumbel noise is a sample from the softmax of the scores.
    scores = random.gumbel(size=(shape.classes, rows))
    if shape.is_sparse:
        is_present = random.random((shape.numeric, rows)) < densities(shape.numeric)[:, None]
        numbers = np.zeros(is_present.shape, dtype=np.int32)
        numbers[is_present] = np.ceil(random.lognormal(1.5, 1.2, is_present.sum()))
        # Every other column is an indicator, and the rest are counts.
        numbers[::2] = is_present[::2]
        relevant = truth.choice(shape.numeric, shape.numeric // 5, replace=False)
        scores[1] += truth.standard_normal(len(relevant)) @ np.log1p(numbers[relevant])
        columns = {f"x{index}": values for index, values in enumerate(numbers)}
    else:
        normal = random.standard_normal((shape.numeric, rows))
        for score in scores[1:]:
            x = normal[truth.choice(shape.numeric, 7, replace=False)]
            slope = np.where(x[5] > 0.3, 0.8, -0.4)
            score += 1.5 * x[0] - x[1] + x[2] * x[3] + np.sin(2 * x[4]) + slope * x[6]
        columns = {f"x{index}": values for index, values in enumerate(normal)}
    for index, count in enumerate(shape.categories):
        zipf = 1 / np.arange(1, count + 1)
        codes = random.choice(count, rows, p=zipf / zipf.sum())
        scores[1] += truth.normal(scale=0.4, size=count)[codes]
        columns[f"c{index}"] = np.array([f"k{name}" for name in truth.permutation(count)])[codes]
    return {**columns, TARGET: scores.argmax(axis=0)}


def write_table(shape: Shape, rows: int, seed: int, path: Path) -> None:
    import polars as pl

    random = np.random.default_rng(seed)
    block_rows = BLOCK_CELLS // shape.numeric
    temporary = path.with_suffix(".tmp")
    with temporary.open("wb") as file:
        for first in range(0, rows, block_rows):
            block = pl.DataFrame(draw(shape, min(block_rows, rows - first), random))
            block.write_csv(file, include_header=first == 0, float_precision=6)
    temporary.replace(path)


def prepare(name: str, directory: Path) -> tuple[Path, Path]:
    """Returns the training file and the test file of a shape, after writing those that do not exist."""
    shape = SHAPES[name]
    table = directory / f"{name}.csv"
    test = directory / f"{name}-test.csv"
    if not table.exists():
        write_table(shape, shape.rows, 2, table)
    if not test.exists():
        write_table(shape, min(shape.rows, 50_000), 3, test)
    # Every contender then reads the file from the page cache.
    with table.open("rb") as file:
        while file.read(1 << 24):
            pass
    return table, test
