"""The forecasts of a forecaster."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from ._display import Plot
from ._http import segment, with_query
from ._index import with_levels
from ._notes import read_warned
from ._tables import Downloadable, Library, library_of, read_frame
from ._types import DataFrame

if TYPE_CHECKING:
    from ._cluster import Model


def column_list(columns: str | Iterable[str] | None) -> list[str] | None:
    """Returns one name or several as a list."""
    if columns is None:
        return None
    return [columns] if isinstance(columns, str) else [str(column) for column in columns]


def time_dtype(table: object, time: str | None) -> object:
    """Returns the dtype of a pandas frame's timestamps, if it has any. An upload discards their zone."""
    frame: DataFrame = with_levels(table, lambda: [time])
    dtypes = frame.dtypes.items() if library_of(frame) == "pandas" else ()
    return next((dtype for name, dtype in dtypes if str(name) == time and dtype.kind == "M"), None)


def _convert_times(frame: DataFrame, time: str, dtype: object) -> None:
    """Converts a column of dates or times in UTC to a pandas dtype. An upload reads naive times as UTC."""
    import pandas

    zone = getattr(getattr(dtype, "pyarrow_dtype", dtype), "tz", None)
    frame[time] = pandas.to_datetime(frame[time], utc=True).dt.tz_convert(zone).astype(dtype)


class Forecast(Downloadable):
    """The forecasts for all series and steps: the columns of the series, the time and ``forecast``.

    ``summary`` has the frequency, the dates, the role of each column and the backtest.
    In pandas, times have the dtype of the future or training frame. Without one, they are in UTC.
    """

    def __init__(
        self, model: Model, future: str | None, interval: float | None, table: object = None
    ) -> None:
        self.model = model
        self._details = model._cluster.model(model._reference).view
        self.summary: dict[str, Any] = self._details.get("forecast") or {}
        if not self.summary:
            raise ValueError("the model is no forecaster: train one with a horizon")
        dtype = time_dtype(table, self.summary["time"])
        self._time_dtype = model._time_dtype if dtype is None else dtype
        query = [("future", future), ("interval", interval)]
        self._path = with_query(f"/v1/models/{segment(model._reference)}/forecast", query)

    def plot(self, *series: object) -> Plot:
        """Plots the history, backtest and forecast of the series with these values, or of the first.

        The plot assumes that known covariates repeat their last season, whatever ``future`` has.
        """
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
        frame = read_frame(library, fetch, types)
        if library == "pandas" and self._time_dtype is not None:
            _convert_times(frame, self.summary["time"], self._time_dtype)
        return frame

    def _repr_svg_(self) -> str | None:
        return None if self.summary["known"] else self.plot().svg

    def __repr__(self) -> str:
        summary = self.summary
        return f"<Forecast of {summary['series_count']} series from {summary['from']} to {summary['until']}>"
