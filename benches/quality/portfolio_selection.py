"""Chooses a portfolio from cached predictions, and measures what each family of models adds."""

import numpy as np
from portfolio_candidates import BASE, STUMP, Candidate
from portfolio_fits import Fit
from quality_report import markdown
from quality_results import MIN_PROBABILITY

ENSEMBLE_STEPS = 16
MAX_PORTFOLIO = 12
# A candidate must lower the geometric mean of the losses by this share.
MIN_GAIN = 0.0005
# Shorter times are within the noise of the overhead.
MIN_SECONDS = 0.05
FOLDS = 3


class Library:
    """The fits on one table. A candidate that failed or does not apply has none."""

    def __init__(self, is_regression: bool, fits: dict[Candidate, Fit]) -> None:
        self.is_regression = is_regression
        self.fits = fits
        self.losses: dict[tuple[Candidate, ...], float] = {}

    def loss(self, scores: np.ndarray) -> np.ndarray:
        if self.is_regression:
            return np.sqrt(np.square(scores).mean(axis=-1))
        return -np.log(scores.clip(min=MIN_PROBABILITY)).mean(axis=-1)

    def test_loss(self, portfolio: list[Candidate]) -> float:
        """Returns the test loss of an ensemble that is selected greedily on the validation rows."""
        members = tuple(candidate for candidate in self.fits if candidate in portfolio)
        if members not in self.losses:
            scores = np.stack([self.fits[member].validation for member in members])
            total = np.zeros(scores.shape[1])
            picks = []
            history = []
            for size in range(1, ENSEMBLE_STEPS + 1):
                losses = self.loss((total + scores) / size)
                picks.append(int(losses.argmin()))
                history.append(losses.min())
                total += scores[picks[-1]]
            chosen = [self.fits[members[pick]].test for pick in picks[: int(np.argmin(history)) + 1]]
            self.losses[members] = float(self.loss(np.mean(chosen, axis=0)))
        return self.losses[members]

    def seconds(self, portfolio: list[Candidate]) -> float:
        overhead = self.fits[STUMP].cpu_seconds
        times = (fit.cpu_seconds for candidate, fit in self.fits.items() if candidate in portfolio)
        return sum(max(MIN_SECONDS, time - overhead) for time in times)


def log_ratios(tables: list[Library], portfolio: list[Candidate], reference: list[Candidate]) -> np.ndarray:
    return np.log([table.test_loss(portfolio) / table.test_loss(reference) for table in tables])


def mean_seconds(tables: list[Library], portfolio: list[Candidate]) -> float:
    return sum(table.seconds(portfolio) for table in tables) / len(tables)


def select(tables: list[Library], candidates: list[Candidate]) -> list[Candidate]:
    """Returns additions to the base models, each with the highest gain per CPU second at its turn."""
    chosen: list[Candidate] = []
    while len(chosen) < MAX_PORTFOLIO:
        current = BASE + chosen
        rates = {}
        for candidate in candidates:
            gain = -log_ratios(tables, [*current, candidate], current).mean()
            if gain > MIN_GAIN:
                rates[candidate] = gain / mean_seconds(tables, [candidate])
        if not rates:
            break
        chosen.append(max(rates, key=rates.__getitem__))
    return chosen


def portfolio_table(tables: list[Library], candidates: list[Candidate]) -> str:
    chosen = select(tables, candidates)
    folds = [tables[fold::FOLDS] for fold in range(FOLDS)]
    unseen = [(fold, select([table for table in tables if table not in fold], candidates)) for fold in folds]
    rows = []
    for size, name in enumerate(["linear model and forest", *map(str, chosen)]):
        portfolio = BASE + chosen[:size]
        own = log_ratios(tables, portfolio, candidates)
        crossed = np.concatenate(
            [log_ratios(fold, BASE + order[:size], candidates) for fold, order in unseen]
        )
        ratios = [f"{np.exp(logs.mean()):.4f}" for logs in [own, crossed]]
        rows.append([name, *ratios, f"{mean_seconds(tables, portfolio):.2f}"])
    return markdown(["Added", "Loss", "Loss if chosen on other tables", "CPU seconds per table"], rows)


def ablation_table(tables: dict[str, Library], candidates: list[Candidate]) -> str:
    libraries = list(tables.values())
    rows = []
    for family in sorted({candidate.family for candidate in candidates}):
        members = [candidate for candidate in candidates if candidate.family == family]
        logs = log_ratios(libraries, [other for other in candidates if other not in members], candidates)
        rows.append(
            [
                family,
                f"{np.exp(logs.mean()):.4f} ± {logs.std(ddof=1) / np.sqrt(len(logs)):.4f}",
                f"{(logs > MIN_GAIN).sum()} / {(logs < -MIN_GAIN).sum()}",
                f"{np.exp(logs.max()):.3f} ({list(tables)[logs.argmax()]})",
                f"{mean_seconds(libraries, members):.2f}",
            ]
        )
    return markdown(
        ["Without", "Loss ± standard error", "Tables worse / better", "Worst", "CPU seconds saved"], rows
    )


def candidate_table(tables: list[Library], candidates: list[Candidate]) -> str:
    rows = []
    for candidate in candidates:
        if own := [table for table in tables if candidate in table.fits]:
            ratio = np.exp(log_ratios(own, [candidate], candidates).mean())
            rows.append(
                [str(candidate), f"{ratio:.4f}", str(len(own)), f"{mean_seconds(own, [candidate]):.2f}"]
            )
    rows.sort(key=lambda row: float(row[1]))
    return markdown(["Alone", "Loss", "Tables", "CPU seconds per table"], rows)


def report(tables: dict[str, Library], candidates: list[Candidate]) -> str:
    libraries = list(tables.values())
    sections = [
        f"{len(tables)} tables: {', '.join(tables)}.",
        "Losses are geometric means of test losses, relative to the ensemble of all candidates.",
        candidate_table(libraries, candidates),
        portfolio_table(libraries, candidates),
        ablation_table(tables, candidates),
    ]
    return "\n\n".join(sections)
