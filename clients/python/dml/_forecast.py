"""The forecasts of a forecaster."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from ._display import Plot
from ._http import segment, with_query
from ._notes import read_warned
from ._tables import Downloadable, Library, read_frame
from ._types import DataFrame

if TYPE_CHECKING:
    from ._cluster import Model


def column_list(columns: str | Iterable[str] | None) -> list[str] | None:
    """Returns one name or several as a list."""
    if columns is None:
        return None
    return [columns] if isinstance(columns, str) else [str(column) for column in columns]


class Forecast(Downloadable):
    """The forecasts for all series and steps: the columns of the series, the time and ``forecast``.

    ``summary`` has the frequency, the dates, the role of each column and the backtest.
    Downloaded times of day are in UTC.
    """

    def __init__(self, model: Model, future: str | None, interval: float | None) -> None:
        self.model = model
        self._details = model._cluster.model(model._reference).view
        self.summary: dict[str, Any] = self._details.get("forecast") or {}
        if not self.summary:
            raise ValueError("the model is no forecaster: train one with a horizon")
        query = [("future", future), ("interval", interval)]
        self._path = with_query(f"/v1/models/{segment(model._reference)}/forecast", query)

    def plot(self, *series: object) -> Plot:
        """Plots the history, backtest and forecast of the series with these values, or of the first."""
        name = ",".join(map(str, series))
        path = with_query(f"/models/{segment(self.model._reference)}/plot.svg", [("series", name)])
        with self.model._cluster._workers.send("GET", path) as answer:
            return Plot(answer.read().decode())

    def _to_frame(self, library: Library) -> DataFrame:
        def fetch(accept: str) -> list[bytes]:
            with self.model._cluster._workers.send("GET", self._path, accept=accept) as answer:
                return [read_warned(answer)]

        keys = [*self.summary["series"], self.summary["time"]]
        types = {each["name"]: each["type"] for each in self._details["features"] if each["name"] in keys}
        return read_frame(library, fetch, types)

    def _repr_svg_(self) -> str:
        return self.plot().svg

    def __repr__(self) -> str:
        summary = self.summary
        return f"<Forecast of {summary['series_count']} series from {summary['from']} to {summary['until']}>"
