"""Times DML, and polars with LightGBM and with XGBoost, from a CSV file to a boosted model and its score.

Needs numpy, polars, lightgbm and xgboost. docs/internals/benchmarks.md has the method.
"""

import argparse
import multiprocessing
import os
import sys
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from statistics import median
from typing import TypeVar

from boosters import PEERS, THREADS, Run, run_dml, run_peer
from shapes import SHAPES, prepare

T = TypeVar("T")
# The runs of each contender on one shape.
Runs = dict[str, list[Run]]


def in_new_process(function: Callable[[], T]) -> T:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        return pool.submit(function).result()


def measure(name: str, options: argparse.Namespace) -> Runs:
    """Runs the contenders on one shape. They alternate, so that other load affects them alike."""
    table, test = in_new_process(partial(prepare, name, options.scratch))
    contenders = {"DML": partial(run_dml, options.dml)}
    contenders |= {peer: partial(run_peer, peer) for peer in options.peers}
    runs: Runs = {contender: [] for contender in contenders}
    for number in range(1, options.repeat + 1):
        for contender, function in contenders.items():
            run = in_new_process(partial(function, SHAPES[name], table, test))
            runs[contender].append(run)
            times = f"{run.cost.wall_seconds:.1f} s, {run.cost.cpu_seconds:.1f} s of CPU"
            print(f"{name}, run {number} of {options.repeat}: {contender} {times}", file=sys.stderr)
    return runs


def wall_seconds(runs: list[Run]) -> float:
    return median(run.cost.wall_seconds for run in runs)


def summarize(name: str, runs: Runs) -> dict[str, str]:
    """Returns one row of the report by heading. Ratios are against the peer with the lowest median time."""
    cells = {"Table": str(SHAPES[name])}
    cells |= {contender: f"{wall_seconds(own):.1f} s" for contender, own in runs.items()}
    dml, *peers = runs.values()
    if peers:
        pairs = list(zip(dml, min(peers, key=wall_seconds), strict=True))
        wall = [own.cost.wall_seconds / peer.cost.wall_seconds for own, peer in pairs]
        cpu = [own.cost.cpu_seconds / peer.cost.cpu_seconds for own, peer in pairs]
        spread = f" ({min(wall):.2f}–{max(wall):.2f})" if len(wall) > 1 else ""
        cells["Ratio"] = f"{median(wall):.2f}{spread}"
        cells["CPU ratio"] = f"{median(cpu):.2f}"
    cells["Log losses"] = " / ".join(f"{own[0].log_loss:.4f}" for own in runs.values())
    cells["Peak MiB"] = " / ".join(f"{max(run.cost.peak_mib for run in own):,.0f}" for own in runs.values())
    return cells


def report(results: dict[str, Runs]) -> None:
    rows = [summarize(name, runs) for name, runs in results.items()]
    print(f"| {' | '.join(rows[0])} |")
    print("|---|" + "---:|" * (len(rows[0]) - 1))
    for row in rows:
        print(f"| {' | '.join(row.values())} |")
    if "huge" in results and "tall" in results:
        huge, tall = (wall_seconds(results[name]["DML"]) / SHAPES[name].rows for name in ("huge", "tall"))
        print(f"\nDML's time per row on {SHAPES['huge']} is {huge / tall:.2f} of that on {SHAPES['tall']}.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dml", default="target/release/dml", help="the program (default: %(default)s)")
    parser.add_argument(
        "--scratch",
        type=Path,
        default="target/peers/csv",
        help="the directory that keeps the generated tables (default: %(default)s)",
    )
    parser.add_argument(
        "--shapes",
        nargs="+",
        choices=SHAPES,
        default=[name for name in SHAPES if name != "huge"],
        help="default: all except huge, a file of 2.7 GB whose time per row is compared with that of tall",
    )
    parser.add_argument("--peers", nargs="*", choices=PEERS, default=list(PEERS), help="default: both")
    parser.add_argument("--repeat", type=int, default=3, help="runs per library (default: %(default)s)")
    options = parser.parse_args()
    if options.repeat < 1:
        parser.error("--repeat must be at least 1")

    # DML and polars inherit the affinity, and start one thread per available core.
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[:THREADS])
    options.scratch.mkdir(parents=True, exist_ok=True)
    report({name: measure(name, options) for name in options.shapes})


if __name__ == "__main__":
    main()
