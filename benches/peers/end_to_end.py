"""Times DML, and polars with LightGBM and with XGBoost, from a CSV file to a boosted model and its score.

Where DML samples rows, a further line of the report has the peers sample as many.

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


def measure(name: str, options: argparse.Namespace) -> dict[str, Runs]:
    """Runs the contenders on one shape, and returns its lines of the report by their labels.

    The contenders alternate, so that other load affects them alike.
    """
    shape = SHAPES[name]
    table, test = in_new_process(partial(prepare, name, options.scratch))
    contenders = {"DML": partial(run_dml, options.dml)}
    contenders |= {peer: partial(run_peer, peer, 1.0) for peer in options.peers}
    sampling = {peer: f"{peer} with sampling" for peer in options.peers if shape.sampling_rate < 1}
    contenders |= {label: partial(run_peer, peer, shape.sampling_rate) for peer, label in sampling.items()}
    runs: Runs = {contender: [] for contender in contenders}
    for number in range(1, options.repeat + 1):
        for contender, function in contenders.items():
            run = in_new_process(partial(function, shape, table, test))
            runs[contender].append(run)
            times = f"{run.cost.wall_seconds:.1f} s, {run.cost.cpu_seconds:.1f} s of CPU"
            print(f"{name}, run {number} of {options.repeat}: {contender} {times}", file=sys.stderr)
    lines = {str(shape): {contender: runs[contender] for contender in ["DML", *options.peers]}}
    if sampling:
        peers = {peer: runs[label] for peer, label in sampling.items()}
        lines[f"{shape}; the peers sample {shape.sampling_rate:.0%} too"] = {"DML": runs["DML"], **peers}
    return lines


def wall_seconds(runs: list[Run]) -> float:
    return median(run.cost.wall_seconds for run in runs)


def summarize(label: str, runs: Runs) -> dict[str, str]:
    """Returns one row of the report by heading. Ratios are against the peer with the lowest median time."""
    cells = {"Table": label}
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
    rows = [summarize(label, runs) for label, runs in results.items()]
    print(f"| {' | '.join(rows[0])} |")
    print("|---|" + "---:|" * (len(rows[0]) - 1))
    for row in rows:
        print(f"| {' | '.join(row.values())} |")
    sizes = [SHAPES["huge"], SHAPES["tall"]]
    if all(str(shape) in results for shape in sizes):
        huge, tall = (wall_seconds(results[str(shape)]["DML"]) / shape.rows for shape in sizes)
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
    report({label: runs for name in options.shapes for label, runs in measure(name, options).items()})


if __name__ == "__main__":
    main()
