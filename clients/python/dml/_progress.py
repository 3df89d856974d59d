"""Progress bars for terminals and notebooks."""

from __future__ import annotations

import html
import os
import shutil
import sys
import time
from collections.abc import Iterable, Iterator
from typing import Any

INTERVAL = 0.5
"""Seconds between updates, and before the first one, so that quick operations show nothing."""

BAR_WIDTH = 24


class Progress:
    """A bar that disappears at the end of its ``with`` block. ``DML_PROGRESS`` turns it off (0) or on (1)."""

    def __init__(self, label: str) -> None:
        self._label = label
        self._in_notebook = _in_notebook()
        is_interactive = self._in_notebook or (sys.stderr is not None and sys.stderr.isatty())
        self.is_visible = {"0": False, "1": True}.get(os.environ.get("DML_PROGRESS", ""), is_interactive)
        self._due = time.monotonic() + INTERVAL
        self._is_drawn = False
        self._display: Any = None

    def update(self, fraction: float | None, detail: str = "") -> None:
        """Shows the finished fraction, which is None if the total is unknown."""
        if not self.is_visible or time.monotonic() < self._due:
            return
        self._due = time.monotonic() + INTERVAL
        self._is_drawn = True
        text = f"{'' if fraction is None else f'{fraction:4.0%} '}{self._label} {detail}".strip()
        if self._in_notebook:
            value = "" if fraction is None else f' value="{fraction:.3f}"'
            self._show(f"<progress{value}></progress> {html.escape(text)}")
            return
        bar = "" if fraction is None else f"[{'#' * round(fraction * BAR_WIDTH):-<{BAR_WIDTH}}] "
        printable = "".join(filter(str.isprintable, bar + text))
        self._write(printable[: shutil.get_terminal_size().columns - 1])

    def track(self, chunks: Iterable[bytes], total: int | None) -> Iterator[bytes]:
        """Yields the chunks of a transfer of ``total`` bytes."""
        done = 0
        for chunk in chunks:
            yield chunk
            done += len(chunk)
            self.update(min(done / total, 1.0) if total else None, f"{done / 1e6:.1f} MB")

    def __enter__(self) -> Progress:
        return self

    def __exit__(self, *_: object) -> None:
        if self._is_drawn:
            (self._show if self._in_notebook else self._write)("")

    def _write(self, line: str) -> None:
        print(f"\r\x1b[K{line}", end="", file=sys.stderr, flush=True)

    def _show(self, markup: str) -> None:
        display = sys.modules["IPython.display"]
        if self._display is None:
            self._display = display.display(display.HTML(markup), display_id=True)
        else:
            self._display.update(display.HTML(markup))


def _in_notebook() -> bool:
    if "IPython.display" not in sys.modules:
        return False
    return hasattr(sys.modules["IPython"].get_ipython(), "kernel")
