"""Prints the share of new rows that 90 % prediction intervals cover, by scenario.

Usage: python benches/quality/coverage.py target/release/dml

The tables follow Friedman's first function, with noise that grows along one feature. The exit status
is 1 if the mean coverage of a scenario is not from 88 to 93 %.
"""

import argparse
import io
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pandas as pd
from quality_dml import run_command

TEST_ROWS = 4000


class Scenario(NamedTuple):
    """A training table and the flags of `dml train`."""

    rows: int
    noise: float
    flags: str = ""


SCENARIOS = {
    "small": Scenario(500, 0.3),
    "low-noise": Scenario(2000, 0.3),
    "high-noise": Scenario(2000, 4.0),
    "mae-weighted": Scenario(2000, 0.3, "--metric mae --weight weight"),
    "holdout": Scenario(6000, 0.3),
    "fast": Scenario(2000, 0.3, "--effort fast"),
    "bagged": Scenario(500, 0.3, "--effort best"),
}


def draw(random: np.random.Generator, rows: int, noise: float) -> pd.DataFrame:
    """Returns a table with the target `y`, and a column `weight` that is unrelated to it."""
    x = random.random((5, rows))
    mean = 10 * np.sin(np.pi * x[0] * x[1]) + 20 * (x[2] - 0.5) ** 2 + 10 * x[3] + 5 * x[4]
    y = random.normal(mean, noise * (0.2 + 1.6 * x[0]))
    return pd.DataFrame(x.T).add_prefix("x").assign(weight=random.uniform(0.5, 2, rows), y=y)


def coverage(program: str, scenario: Scenario, seed: int) -> float:
    """Trains on one table, and returns the coverage on another."""
    random = np.random.default_rng(seed)
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        draw(random, scenario.rows, scenario.noise).to_csv(directory / "train.csv", index=False)
        test = draw(random, TEST_ROWS, scenario.noise)
        test.drop(columns="y").to_csv(directory / "test.csv", index=False)
        data = directory / "data"
        options = ["--target", "y", "--name", "coverage", *scenario.flags.split()]
        run_command(program, data, "train", directory / "train.csv", *options)
        output = run_command(
            program, data, "predict", "coverage", directory / "test.csv", "--interval", "0.9"
        )
    bounds = pd.read_csv(io.StringIO(output))
    return float(test["y"].between(bounds["lower"], bounds["upper"]).mean())


def main() -> int:
    """Runs the scenarios, and returns the exit status."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("program", help="the path of dml")
    parser.add_argument("--seeds", type=int, default=10, help="the number of tables per scenario")
    parser.add_argument("--scenarios", nargs="+", choices=list(SCENARIOS), default=list(SCENARIOS))
    arguments = parser.parse_args()
    if arguments.seeds < 1:
        parser.error("--seeds must be at least 1")
    print(f"{'scenario':<14}{'mean':>8}{'lowest':>8}{'highest':>8}")
    is_within = True
    for name in arguments.scenarios:
        shares = [coverage(arguments.program, SCENARIOS[name], seed) for seed in range(arguments.seeds)]
        mean = sum(shares) / len(shares)
        is_within &= 0.88 <= mean <= 0.93
        print(f"{name:<14}{mean:8.1%}{min(shares):8.1%}{max(shares):8.1%}", flush=True)
    return 0 if is_within else 1


if __name__ == "__main__":
    sys.exit(main())
