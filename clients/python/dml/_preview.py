"""The view of how a file is read."""

from __future__ import annotations

import html
from collections.abc import Mapping
from typing import Any

from ._display import Listing, table, text_table
from ._notes import describe

_SHOWN_CELLS = 8
"""Cells per line that a rendered preview shows."""


class Preview:
    """How a file is read, from :meth:`Cluster.preview`. It renders as the file's lines, each with its role.

    ``view`` is the response of the REST API.
    """

    def __init__(self, view: Mapping[str, Any]) -> None:
        self.view = view

    @property
    def options(self) -> dict[str, Any]:
        """The reading options that give this table, as arguments of :meth:`Cluster.upload`."""
        options = self.view["options"].items()
        return {name: values[0] if len(values) == 1 else values for name, values in options}

    @property
    def sheets(self) -> list[str]:
        """The visible sheets of a workbook."""
        return list(self.view["sheets"])

    @property
    def lines(self) -> Listing[dict[str, Any]]:
        """The lines at both ends of the file and of its table, with ``number``, ``role`` and ``cells``."""
        return Listing(self.view["lines"], ("number", "role", "cells"))

    @property
    def columns(self) -> Listing[dict[str, Any]]:
        """The columns, with ``name``, ``type`` and ``nulls``."""
        return Listing(self.view["columns"], ("name", "type", "nulls"))

    @property
    def error(self) -> str | None:
        """The reason for which an upload with these options would fail, if it would."""
        error = self.view["error"]
        return error and error["detail"]

    def _grid(self) -> tuple[list[dict[str, Any]], list[str]]:
        """Returns the rows and the headings of the lines as a table."""
        rows = [
            {"line": line["number"], "role": line["role"]}
            | {str(at): cell for at, cell in enumerate(line["cells"][:_SHOWN_CELLS], 1)}
            for line in self.lines
        ]
        return rows, list(dict.fromkeys(name for row in rows for name in row))

    def _remarks(self) -> list[str]:
        outcome = f"error: {self.error}" if self.error else f"rows: {self.view['rows']:,}"
        sheets = [f"sheets: {', '.join(self.sheets)}"] if self.sheets else []
        return [outcome, *sheets, *map(describe, self.view["notes"]), f"options: {self.options}"]

    def __repr__(self) -> str:
        tables = [text_table(*self._grid()), text_table(self.columns, ("name", "type", "nulls"))]
        return "\n\n".join(filter(None, [*tables, "\n".join(self._remarks())]))

    def _repr_html_(self) -> str:
        remarks = "".join(f"<li>{html.escape(remark)}</li>" for remark in self._remarks())
        return f"{table(*self._grid())}{self.columns._repr_html_()}<ul>{remarks}</ul>"
