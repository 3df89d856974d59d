"""A deployment's prediction log, and the reports that are computed from it."""

from __future__ import annotations

import datetime
import os
from typing import TYPE_CHECKING, TypeAlias

from . import _display
from ._api import Resource, View, given, write
from ._display import Listing
from ._download import save
from ._frames import ARROW_STREAM, has_pyarrow
from ._http import with_query
from ._notes import header_notes, read_warned, warn, warned
from ._tables import Downloadable, Library, read_frame
from ._types import DataFrame

if TYPE_CHECKING:
    from ._cluster import Dataset
    from ._deployments import Deployment

Time: TypeAlias = str | datetime.date | datetime.timedelta | None
"""An age such as ``"7d"``, a date or a time. A datetime without a zone is local time."""


def time_text(time: Time) -> str | None:
    """Returns a time or a duration as the API reads it."""
    if isinstance(time, datetime.timedelta):
        return f"{round(time.total_seconds())}s"
    if isinstance(time, datetime.datetime):
        # pandas' subclass refuses to convert a time without a zone.
        plain = datetime.datetime.combine(time.date(), time.timetz())
        return plain.astimezone(datetime.timezone.utc).isoformat().replace("+00:00", "Z")
    return time.isoformat() if isinstance(time, datetime.date) else time


def time_range(since: Time, until: Time) -> View:
    """Returns the parameters that select predictions by their time."""
    return given(since=time_text(since), until=time_text(until))


def drift_level(column: View) -> str:
    """Returns ``low``, ``moderate`` or ``significant``. Drift that chance explains is low."""
    if column["psi"] < 0.1 or column["psi"] <= column.get("noise", 0):
        return "low"
    return "moderate" if column["psi"] < 0.25 or column.get("note") else "significant"


class PredictionLog(Downloadable):
    """Logged queries with their predictions and outcomes. Each method reads the log anew. IDs are strings."""

    def __init__(self, deployment: Deployment, path: str, query: View) -> None:
        self._deployment = deployment
        self._workers = deployment._cluster._workers
        self._path = path
        self._query = query

    def __repr__(self) -> str:
        return f"<PredictionLog {self._deployment.name}>"

    def download(self, path: str | os.PathLike[str]) -> None:
        """Writes the rows to a file, in the format of its extension or else as CSV."""
        extension = os.path.splitext(path)[1][1:].lower() or "csv"
        route = with_query(self._path, [*self._query.items(), ("format", extension)])
        # A workbook arrives only once it is complete.
        with self._workers.send("GET", route, timeout=330 if extension == "xlsx" else None) as answer:
            save(answer, path)
            warn(header_notes(answer))

    def to_dataset(self, name: str | None = None, *, known_labels: bool = False) -> Dataset:
        """Stores the rows in the cluster, for training or SQL, without downloading them.

        ``known_labels`` leaves out the training rows whose label is no class of the serving version."""
        from ._cluster import Dataset

        body = given(name=name, known_labels=known_labels or None, **self._query)
        view = write(self._workers, "POST", f"{self._path}/datasets", body)
        return Dataset(self._deployment._cluster, warned(view))

    def _to_frame(self, library: Library) -> DataFrame:
        if library == "pandas" and not has_pyarrow():
            raise ImportError("a log's column types need pyarrow: install it, or call to_dataset() first")
        route = with_query(self._path, self._query.items())
        with self._workers.send("GET", route, accept=ARROW_STREAM) as answer:
            parts = [read_warned(answer)]
        return read_frame(library, lambda _: parts, {})


class Quality(Resource):
    """Metrics on outcomes, with the numbers of ``dropped`` predictions and of ``unmatched_outcomes``."""

    @property
    def versions(self) -> Listing[View]:
        """Each version's ``metrics``, their 95% ``intervals``, and what its training ``expected``."""
        columns = ("model", "shadow", "predictions", "outcomes", "metrics", "expected")
        return Listing(self.view["versions"], columns)

    def history(self) -> Listing[View]:
        """Returns each version's metrics in each period of ``period_ms``."""
        rows = [
            {"model": version["model"], "shadow": version["shadow"], **period}
            for version in self.versions
            for period in version["periods"]
        ]
        return Listing(rows, ("model", "shadow", "start_ms", "predictions", "outcomes", "metrics"))

    def steps(self) -> Listing[View]:
        """Returns each forecaster's ``mase``, ``bias`` and other metrics at each time with actual values."""
        rows = [
            {"model": version["model"], **step}
            for version in self.versions
            for step in version.get("steps", [])
        ]
        return Listing(rows, ("model", "step", "time", "outcomes", "metrics"))

    def _title(self) -> str:
        return ", ".join(version["model"] for version in self.versions) or "of no predictions"

    def _repr_html_(self) -> str:
        return self.versions._repr_html_()


class VersionComparison(Resource):
    """Two versions on the same queries, with ``pairs``, ``outcomes``, ``disagreement`` and ``metrics``."""

    _summary_fields = ("pairs", "outcomes", "failures", "disagreement", "mean_absolute_difference")

    def _title(self) -> str:
        return f"{self.challenger} against {self.champion}"

    def _repr_html_(self) -> str:
        rows = [{"metric": name, **test} for name, test in self.metrics.items()]
        columns = ("metric", "champion", "challenger", "difference", "interval", "verdict")
        return super()._repr_html_() + _display.table(rows, columns)
