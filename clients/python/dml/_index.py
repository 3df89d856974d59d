"""The index of a pandas frame, whose named levels are columns if a call or a model asks for them.

No other level becomes a feature, because rows to predict would then need it too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from ._notes import warn
from ._tables import library_of
from ._types import DataFrame


def index_levels(table: DataFrame) -> list[str]:
    """Returns the names of the levels that are not also columns. Only a pandas frame has any."""
    if library_of(table) != "pandas":
        return []
    names = list(getattr(getattr(table, "index", None), "names", ()))
    unique = [name for name in names if isinstance(name, str) and names.count(name) == 1]
    return [name for name in unique if name not in table.columns]


def with_levels(table: DataFrame, wanted: Callable[[], Iterable[object]]) -> DataFrame:
    """Copies the wanted levels to columns. `wanted` may send a request, so it is called only if needed."""
    levels = index_levels(table)
    names = set(wanted()) if levels else set()
    columns = {name: table.index.get_level_values(name) for name in levels if name in names}
    return table.assign(**columns) if columns else table


def without_index(table: DataFrame, wanted: Callable[[], Iterable[object]]) -> DataFrame:
    """Like `with_levels`, but discards the index, so that an upload does not warn about it."""
    return with_levels(table, wanted).reset_index(drop=True) if index_levels(table) else table


def for_upload(table: DataFrame, wanted: Iterable[object]) -> DataFrame:
    """Like `with_levels`, and warns about the other levels that hold data: times and repeated keys."""
    table = with_levels(table, lambda: wanted)
    levels = [table.index.get_level_values(name) for name in index_levels(table)]
    lost = [level.name for level in levels if hasattr(level, "year") or not level.is_unique]
    if lost:
        message = "left out, because it is in the index; to keep it, call reset_index()"
        warn([{"code": "index-column", "warning": True, "columns": lost, "message": message}])
    return table
