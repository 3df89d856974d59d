"""Compares the test loss and training time of DML's models with those of other libraries on real tables.

Tables and results are kept in the scratch directory. DML is always rerun, and a peer only on tables for which
it has no current result. The report covers all stored results of the selected tables.

Each table is shuffled with a fixed seed, and a quarter of its rows are held out. The loss is the RMSE or the
log loss, and the loss ratio divides it by the lowest of the peers. DML gets the raw CSV file. The peers get
it without identifiers and free text, with declared categories and with dates in parts.
"""

import os

# The peers run on one thread. Numerical libraries read these variables when they are imported.
os.environ.update(OMP_NUM_THREADS="1", OPENBLAS_NUM_THREADS="1")

import argparse
import sys
from pathlib import Path

from quality_dml import SETTINGS, DmlError, run_dml
from quality_peers import has_current_result, run_autogluon, run_booster
from quality_report import CONTENDERS, PEERS, report
from quality_results import Result
from quality_tables import GROUPS, materialize


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dml", default="target/release/dml", help="the program (default: %(default)s)")
    parser.add_argument("--scratch", type=Path, default="target/quality", help="default: %(default)s")
    parser.add_argument(
        "--tables",
        nargs="+",
        default=["all"],
        choices=[*GROUPS, *(table.name for table in GROUPS["all"])],
        metavar="NAME",
        help="groups or tables: %(choices)s (default: all)",
    )
    parser.add_argument(
        "--run",
        nargs="*",
        default=CONTENDERS,
        choices=CONTENDERS,
        metavar="CONTENDER",
        help="%(choices)s (default: all of them); without a value, only print the report",
    )
    parser.add_argument("--each-model", action="store_true", help="print the loss of every DML model")
    return parser.parse_args()


def main() -> int:
    options = parse_options()
    selected = [
        table
        for table in GROUPS["all"]
        if any(name == table.name or table in GROUPS.get(name, []) for name in options.tables)
    ]
    directories = {table: materialize(table, options.scratch) for table in selected}
    runs = [
        (contender, table)
        for contender in options.run
        for table, directory in directories.items()
        if contender not in PEERS or not has_current_result(contender, directory)
    ]

    failures = 0
    for position, (contender, table) in enumerate(runs, start=1):
        print(f"[{position}/{len(runs)}] {contender} on {table.name}", file=sys.stderr)
        directory = directories[table]
        # A failed run must not leave an earlier result in the report.
        Result.discard(directory, contender)
        try:
            if contender in SETTINGS:
                result = run_dml(options.dml, contender, table, directory, options.each_model)
            elif contender == "autogluon":
                result = run_autogluon(table, directory)
            else:
                result = run_booster(contender, table, directory)
        except (DmlError, FileNotFoundError, ImportError) as error:
            print(f"    failed: {error}", file=sys.stderr)
            failures += 1
            continue
        result.save(directory, contender)
        print(f"    {result}", file=sys.stderr)

    by_table = {
        table.name: {name: stored for name in CONTENDERS if (stored := Result.load(directory, name))}
        for table, directory in directories.items()
    }
    print(report(by_table))
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
