"""Tables and plots that render in a notebook."""

from __future__ import annotations

import datetime
import html
import itertools
import os
from collections.abc import Callable, Generator, Iterable, Mapping, Sequence
from typing import Any, TypeVar

from . import _atomic_file
from ._http import NoAnswer, Problem
from ._notes import describe
from ._types import DataFrame, Scalar

MAX_ROWS = 60
"""Rows that a table shows. It states the number of the others."""

MAX_CELL_CHARS = 200

_LOSSES = ("poisson_deviance", "gamma_deviance", "tweedie_deviance", "mape", "rmsle")
LEADERBOARD_METRICS = ("log_loss", "roc_auc", "accuracy", "f1", *_LOSSES, "rmse", "mae", "r2")

T = TypeVar("T")


class Listing(list[T]):
    """A list of resources or dicts that renders as a table."""

    def __init__(self, items: Iterable[T] = (), columns: Sequence[str] = ()) -> None:
        super().__init__(items)
        self._columns = columns

    def to_pandas(self) -> DataFrame:
        """Returns a frame with all fields of each item. Nested fields get names such as ``metrics.rmse``."""
        import pandas

        return pandas.json_normalize(self._views())

    def _views(self) -> list[Any]:
        return [getattr(item, "view", item) for item in self]

    def _repr_html_(self) -> str:
        return table(self._views(), self._columns)


class LazyListing(Generator[T, None, None]):
    """A generator of resources that fetches pages as needed, and renders as a table.

    Rendering and :meth:`to_pandas` read the list anew, and do not advance the generator.
    """

    def __init__(self, start: Callable[[], Generator[T, None, None]], columns: Sequence[str]) -> None:
        self._start = start
        self._columns = columns
        self._items = start()

    def send(self, value: None) -> T:
        """Returns the next resource, like ``next``."""
        return self._items.send(value)

    def throw(self, *error: Any) -> T:  # noqa: ANN401
        """Raises an exception in the generator."""
        return self._items.throw(*error)

    def to_pandas(self) -> DataFrame:
        """Returns a frame with all fields of each resource."""
        return Listing(self._start()).to_pandas()

    def __repr__(self) -> str:
        views, remark = self._first_views()
        return f"{text_table(views, self._columns)}\n{remark}".rstrip()

    def _repr_html_(self) -> str:
        views, remark = self._first_views()
        return table(views, self._columns) + (remark and f"<p>{html.escape(remark)}</p>")

    def _first_views(self) -> tuple[list[Any], str]:
        """Returns the views that a table shows, and a remark if there are more or the request fails."""
        try:
            views = Listing(itertools.islice(self._start(), MAX_ROWS + 1))._views()
        except (Problem, NoAnswer) as error:
            return [], f"cannot read the list: {error}"
        named = [view | {"name": view.get("name") or view["id"][:12]} for view in views[:MAX_ROWS]]
        return named, "and more" if len(views) > MAX_ROWS else ""


class Plot:
    """A plot, whose ``svg`` is a complete SVG document."""

    def __init__(self, svg: str) -> None:
        self.svg = svg

    def save(self, path: str | os.PathLike[str]) -> None:
        """Writes the plot to an SVG file."""
        _atomic_file.write(path, [self.svg.encode()])

    def _repr_svg_(self) -> str:
        return self.svg


def resource(title: str, collection: str, view: Mapping[str, Any]) -> str:
    """Renders a dataset, training, study, model or batch prediction."""
    # The names that start with "dml." record the recipe, and are no hyperparameters.
    params = {name: value for name, value in view.get("params", {}).items() if not name.startswith("dml.")}
    view = {**view, "params": params}
    markup = summary(title, view, ("state", "rows", "task", "target", "kind", "params", "metric", "error"))
    if collection == "datasets":
        return markup + table(view.get("columns", []), ("name", "type", "nulls"))
    if collection == "studies":
        return markup + leaderboard(view["leaders"], ("kind", "params", "score"))
    if view.get("metrics"):
        markup += leaderboard([view], ())
    return markup + (bars("Feature importance", view["importance"]) if view.get("importance") else "")


def table(rows: Sequence[Mapping[str, Any]], columns: Sequence[str] = ()) -> str:
    """Renders these fields of the rows, by default all of them."""
    shown = rows[:MAX_ROWS]
    columns = columns or list(dict.fromkeys(name for row in shown for name in row))
    head = "".join(f"<th>{_label(name)}</th>" for name in columns)
    cells = ["".join(f"<td>{_cell(name, row.get(name))}</td>" for name in columns) for row in shown]
    body = "".join(f"<tr>{row}</tr>" for row in cells)
    return f"<table><thead><tr>{head}</tr></thead><tbody>{body}</tbody></table>{_omitted(len(rows))}"


def text_table(rows: Sequence[Mapping[str, Any]], columns: Sequence[str]) -> str:
    """Renders these fields of the rows as plain text. Numbers are aligned to the right."""
    padded = []
    for name in columns:
        cells = [name.removesuffix("_ms"), *(_plain_cell(name, row.get(name)) for row in rows)]
        is_numeric = any(isinstance(row.get(name), (int, float)) for row in rows)
        pad = str.rjust if is_numeric else str.ljust
        width = max(map(len, cells))
        padded.append([pad(cell, width) for cell in cells])
    return "\n".join("  ".join(line).rstrip() for line in zip(*padded, strict=True))


def summary(title: str, view: Mapping[str, Any], fields: Iterable[str]) -> str:
    """Renders a title, and those of the fields that have a value."""
    present = [name for name in fields if view.get(name) not in (None, "", [], {})]
    rows = "".join(f"<tr><th>{_label(name)}</th><td>{_cell(name, view[name])}</td></tr>" for name in present)
    notes = "".join(f"<li>{html.escape(describe(note))}</li>" for note in view.get("notes", []))
    return f"<p><b>{html.escape(title)}</b></p><table>{rows}</table>" + (notes and f"<ul>{notes}</ul>")


def leaderboard(entries: Iterable[Mapping[str, Any]], fields: Sequence[str]) -> str:
    """Renders models or trials with these fields and their main metrics."""
    rows = [{**(entry.get("metrics") or {}), **entry} for entry in entries]
    columns = [*fields, *LEADERBOARD_METRICS, "error"]
    return table(rows, [name for name in columns if any(row.get(name) is not None for row in rows)])


def bars(title: str, values: Mapping[str, float]) -> str:
    """Renders a bar chart, with the largest value first."""
    ranked = sorted(values.items(), key=lambda entry: -entry[1])
    largest = max(ranked[0][1], 1e-300) if ranked else 1.0
    rows = [
        f"<tr><th>{html.escape(name)}</th><td>{value:.4g}</td>"
        f'<td><div style="width:{max(value, 0) / largest * 12:.2f}em;height:0.8em;background:#3b76c4"></div>'
        "</td></tr>"
        for name, value in ranked[:MAX_ROWS]
    ]
    return f"<p><b>{html.escape(title)}</b></p><table>{''.join(rows)}</table>{_omitted(len(ranked))}"


def _omitted(rows: int) -> str:
    return f"<p>and {rows - MAX_ROWS:,} more</p>" if rows > MAX_ROWS else ""


def _label(name: str) -> str:
    return html.escape(name.removesuffix("_ms").replace("_", " "))


def _cell(name: str, value: Scalar) -> str:
    return html.escape(_plain_cell(name, value))


def _plain_cell(name: str, value: Scalar) -> str:
    if name in ("created_ms", "started_ms", "finished_ms", "updated_ms") and value is not None:
        return f"{datetime.datetime.fromtimestamp(value / 1000):%Y-%m-%d %H:%M:%S}"
    text = plain_text(value)
    return text if len(text) <= MAX_CELL_CHARS else text[:MAX_CELL_CHARS] + "…"


def plain_text(value: Scalar) -> str:
    """Formats a value as a table shows it."""
    if isinstance(value, float):
        return f"{value:.0f}" if 1e4 <= abs(value) < 1e15 else f"{value:.4g}"
    if isinstance(value, dict):
        return ", ".join(f"{name}={plain_text(item)}" for name, item in value.items())
    if isinstance(value, list):
        return ", ".join(map(plain_text, value))
    return "" if value is None else str(value)
