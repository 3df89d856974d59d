"""Learns a portfolio of models from the tables of the quality benchmark, and ablates each family of models.

Predictions are cached, so another run continues where this one stops, and retries failed fits. The report
covers the tables on which every candidate has been tried. The cache outlives a rebuild of the program:
see --forget.
"""

import argparse
import os
import shutil
import sys
from itertools import chain, zip_longest
from pathlib import Path
from typing import get_args

from portfolio_candidates import ALTERNATIVES, BASE, STUMP, Candidate, shipped
from portfolio_fits import Problem
from portfolio_selection import FOLDS, Library, report
from quality_dml import DmlError
from quality_tables import CORE, SMALL, Table, Task

# The last tables take longest, because of their text or their many classes.
SLOW = ["police", "tweets", "birds", "pitches"]


def ordered_tables() -> dict[str, Table]:
    """Returns the tables with alternating tasks, so that a short run covers all of them."""
    by_task = [[table for table in CORE + SMALL if table.task == task] for task in get_args(Task)]
    tables = [table for table in chain(*zip_longest(*by_task)) if table]
    return {table.name: table for table in sorted(tables, key=lambda table: table.name in SLOW)}


def parse_options(names: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    add = parser.add_argument
    add("--dml", default="target/release/dml", help="the program")
    add("--scratch", type=Path, default="target/quality", help="holds tables and predictions")
    add("--tables", nargs="+", default=names, choices=names, metavar="NAME", help="the tables")
    add("--cpu-minutes", type=float, default=10, help="start no fit after this time; 0 only reports")
    add("--max-rows", type=int, default=3000, help="training rows per table, at least 100")
    add("--candidate", type=Candidate.parse, action="append", default=[], help="as --model of dml train")
    add("--forget", nargs="+", default=[], metavar="FAMILY", help="discard these cached predictions")
    options = parser.parse_args()
    options.candidates = list(dict.fromkeys([*BASE, *shipped(), *ALTERNATIVES, *options.candidate]))
    families = sorted({candidate.family for candidate in options.candidates})
    if not set(options.forget) <= set(families):
        parser.error(f"--forget takes these families: {', '.join(families)}")
    if options.max_rows < 100:
        parser.error("--max-rows must be at least 100")
    if options.cpu_minutes > 0 and not shutil.which(options.dml):
        parser.error(f"{options.dml} is not a program: build it, or pass --dml")
    return options


def cpu_minutes() -> float:
    return sum(os.times()[:4]) / 60


def complete(problem: Problem, options: argparse.Namespace, failures: list[str]) -> Library | None:
    """Runs a table's missing fits. Returns None if time runs out, or if a base model fails."""
    fits = {}
    for candidate in filter(problem.supports, [STUMP, *options.candidates]):
        path = problem.path(candidate)
        failure = path.with_suffix(".failed")
        if not path.exists() and cpu_minutes() < options.cpu_minutes:
            print(f"[{cpu_minutes():.1f} min] {problem.table.name}: {candidate}", file=sys.stderr)
            try:
                problem.fit(options.dml, candidate)
            except DmlError as error:
                print(f"    failed: {error}", file=sys.stderr)
                failure.write_text(str(error).strip())
        if path.exists():
            fits[candidate] = problem.load(candidate)
            continue
        if not failure.exists():
            return None
        failures.append(f"{problem.table.name}: {candidate}: {failure.read_text()}")
        if candidate in [STUMP, *BASE]:
            return None
    return Library(problem.is_regression, fits)


def main() -> int:
    # Idle threads spin, which would count as CPU time.
    os.environ.setdefault("RAYON_NUM_THREADS", "1")
    tables = ordered_tables()
    options = parse_options(list(tables))
    for family in options.forget:
        for path in options.scratch.glob(f"*/portfolio-*/{family}-*"):
            path.unlink()
    libraries = {}
    failures: list[str] = []
    for name in options.tables:
        if library := complete(Problem(tables[name], options.scratch, options.max_rows), options, failures):
            libraries[name] = library
    for failure in failures:
        print(f"Left out: {failure}\n")
    if len(libraries) < FOLDS:
        print(f"A report needs {FOLDS} complete tables, but there are {len(libraries)}.", file=sys.stderr)
        return 1
    print(report(libraries, options.candidates))
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
