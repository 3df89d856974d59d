"""Formats the results of the quality benchmark as Markdown."""

from collections.abc import Callable, Iterable
from statistics import geometric_mean, median

from quality_dml import SETTINGS
from quality_results import Result
from quality_tables import GROUPS

BOOSTERS = ["lightgbm", "catboost", "scikit-learn"]
PEERS = [*BOOSTERS, "autogluon"]
CONTENDERS = [*SETTINGS, *PEERS]
# Loss ratios this close to 1 count as ties.
TIE_MARGIN = 0.01

# The results on one table, by contender.
Results = dict[str, Result]
# Computes a figure for one contender on one table, or None if a result that it needs is missing.
Figure = Callable[[Results, Result], float | None]


def best_booster_loss(results: Results) -> float | None:
    if not all(booster in results for booster in BOOSTERS):
        return None
    return min(results[booster].test_loss for booster in BOOSTERS)


def loss_ratio(results: Results, result: Result) -> float | None:
    best = best_booster_loss(results)
    return None if best is None else result.test_loss / best


def reported_ratio(_: Results, result: Result) -> float | None:
    return None if result.reported_loss is None else result.reported_loss / result.test_loss


def relative_to(baseline: str, field: str) -> Figure:
    def figure(results: Results, result: Result) -> float | None:
        return getattr(result, field) / getattr(results[baseline], field) if baseline in results else None

    return figure


def number(value: float | None, style: str = ".3f") -> str:
    return "" if value is None else format(value, style)


def markdown(header: list[str], rows: Iterable[list[str]]) -> str:
    lines = [header, ["---", *["---:"] * (len(header) - 1)], *rows]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def details(by_table: dict[str, Results], contenders: list[str]) -> str:
    """One row per table: each contender's loss ratio and, in parentheses, its CPU seconds."""
    rows = []
    for name, results in by_table.items():
        cells = [name, number(best_booster_loss(results), ".5g")]
        for contender in contenders:
            result = results.get(contender)
            cells.append(
                f"{number(loss_ratio(results, result))} ({result.cpu_seconds:.1f} s)" if result else ""
            )
        rows.append(cells)
    return markdown(["Table", "Best booster's loss", *contenders], rows)


def summary_column(tables: list[Results], contender: str) -> dict[str, str]:
    """Aggregates one contender's results over the tables that it has been run on."""
    own = [(results, results[contender]) for results in tables if contender in results]

    def aggregate(function: Callable[[list[float]], float], figure: Figure, style: str = ".3f") -> str:
        values = [value for pair in own if (value := figure(*pair)) is not None]
        return number(function(values), style) if values else ""

    ratios = [ratio for pair in own if (ratio := loss_ratio(*pair)) is not None]
    wins = sum(ratio < 1 - TIE_MARGIN for ratio in ratios)
    losses = sum(ratio > 1 + TIE_MARGIN for ratio in ratios)
    return {
        "Tables": str(len(own)),
        "Loss ratio, median": aggregate(median, loss_ratio),
        "Loss ratio, geometric mean": aggregate(geometric_mean, loss_ratio),
        "Loss ratio, worst": aggregate(max, loss_ratio),
        "Wins / ties / losses": f"{wins} / {len(ratios) - wins - losses} / {losses}",
        "Loss / AutoGluon's, median": aggregate(median, relative_to("autogluon", "test_loss")),
        "Reported / test loss, median": aggregate(median, reported_ratio),
        "Wall seconds, total": aggregate(sum, lambda _, result: result.wall_seconds, ".1f"),
        "CPU seconds, total": aggregate(sum, lambda _, result: result.cpu_seconds, ".1f"),
        "CPU time / effort fast's, median": aggregate(median, relative_to("fast", "cpu_seconds"), ".2f"),
        "CPU time / AutoGluon's, median": aggregate(median, relative_to("autogluon", "cpu_seconds"), ".2f"),
    }


def report(by_table: dict[str, Results]) -> str:
    """Returns the table of all results, and a summary for each group of tables."""
    contenders = [name for name in CONTENDERS if any(name in results for results in by_table.values())]
    if not contenders:
        return "There are no results for these tables yet."
    sections = ["Test loss / the best booster's, and CPU time:", details(by_table, contenders)]
    summarized = []
    for group, members in GROUPS.items():
        names = [table.name for table in members if table.name in by_table]
        if not names or names in summarized:
            continue
        summarized.append(names)
        columns = [summary_column([by_table[name] for name in names], contender) for contender in contenders]
        rows = ([label, *(column[label] for column in columns)] for label in columns[0])
        sections.append(markdown([f"Group `{group}`", *contenders], rows))
    for peer in PEERS:
        versions = {results[peer].description for results in by_table.values() if peer in results}
        sections += [f"{peer} {version}" for version in sorted(versions)]
    return "\n\n".join(sections)
