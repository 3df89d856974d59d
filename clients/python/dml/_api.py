"""The common parts of the API's groups of routes and of their resources."""

from __future__ import annotations

import json
import math
import time
import uuid
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

from . import _display
from ._http import Body, NoAnswer, Problem, Workers, encoded, left, segment, with_query
from ._notes import read_warned, warned
from ._progress import INTERVAL, Progress

if TYPE_CHECKING:
    from ._cluster import Cluster

View: TypeAlias = dict[str, Any]
"""A resource as the REST API returns it."""

Json: TypeAlias = Any

R = TypeVar("R", bound="Refreshable")

LONG_POLL = 20.0
"""Seconds for which a worker holds a request that waits."""

READ_TIMEOUT = 10.0
"""Seconds for which reading an attribute waits for a worker."""

MAX_FAILED_READS = 10
"""The number of consecutive failures at which reading an attribute raises the error."""


class OperationFailed(Exception):
    """A rollout, a task or a workflow run ends without success."""


class Routes:
    """A group of routes of a cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._workers = cluster._workers


class Annotated:
    """A resource that can have a description and tags."""

    _cluster: Cluster

    def annotations(self) -> View:
        """Returns the ``description`` and the ``tags``."""
        return self._cluster._workers.json("GET", self._annotations_path())

    def annotate(self, description: str | None = None, tags: Mapping[str, str | None] | None = None) -> None:
        """Replaces the description, and sets tags. A tag whose value is None is removed."""
        change = given(description=description, tags=tags and dict(tags))
        write(self._cluster._workers, "PATCH", self._annotations_path(), change)

    def _annotations_path(self) -> str:
        raise NotImplementedError


class Refreshable:
    """A resource that changes in the cluster."""

    _cluster: Cluster
    view: View
    _failed_reads = 0

    def refresh(self: R) -> R:
        """Fetches the current fields, and returns this object."""
        self.view = self._cluster._workers.json("GET", self._path())
        return self

    def _current(self) -> View:
        """Returns the view, which is fetched again if it shows unfinished work."""
        # Programs read attributes after deleting the resource or closing its cluster, so a failure leaves
        # the last view. Only repeated failures raise, so that a polling loop still ends.
        error = self._try_refresh()
        self._failed_reads = 0 if error is None else self._failed_reads + 1
        if error is not None and self._failed_reads >= MAX_FAILED_READS:
            raise error
        return self.view

    def _try_refresh(self) -> Exception | None:
        """Fetches the view if it shows unfinished work. Returns the error if that fails."""
        if self._is_pending():
            try:
                self.view = self._cluster._workers.json("GET", self._path(), timeout=READ_TIMEOUT)
            except (Problem, NoAnswer, OSError) as error:
                return error
        return None

    def _is_pending(self) -> bool:
        return False

    def _path(self) -> str:
        raise NotImplementedError


class Resource:
    """A resource as of its last request. The fields of ``view`` can also be read as attributes."""

    _summary_fields: tuple[str, ...] = ()

    def __init__(self, cluster: Cluster, view: View) -> None:
        self._cluster = cluster
        self.view = view

    def __getattr__(self, name: str) -> Json:
        try:
            return self.__dict__["view"][name]
        except KeyError:
            raise AttributeError(f"{type(self).__name__} has no attribute {name!r}") from None

    def __dir__(self) -> list[str]:
        return sorted({*super().__dir__(), *self.view})

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._title()}>"

    def _repr_html_(self) -> str:
        return _display.summary(f"{type(self).__name__} {self._title()}", self.view, self._summary_fields)

    def _title(self) -> str:
        return self.view.get("name") or self.view["id"]


class LiveResource(Resource, Refreshable):
    """A resource whose `_live_fields` are fetched on each read while it has unfinished work."""

    _live_fields: tuple[str, ...] = ()

    def __getattr__(self, name: str) -> Json:
        if name in self._live_fields:
            self._current()
        return super().__getattr__(name)

    def _repr_html_(self) -> str:
        self._try_refresh()
        return super()._repr_html_()


def given(**fields: Json) -> View:
    """Returns the fields that are not None."""
    return {name: value for name, value in fields.items() if value is not None}


def flag(value: bool) -> str | None:
    """Returns a query parameter that is left out unless it is set."""
    return "true" if value else None


def write(workers: Workers, method: str, path: str, body: Json = None) -> Json:
    """Like `write_body`, for JSON."""
    return write_body(workers, method, path, None if body is None else encoded(body), "application/json")


def write_body(workers: Workers, method: str, path: str, body: Body | None, media_type: str) -> Json:
    """Sends a change with an idempotency key, so that it takes effect once even after a failover."""
    key = {"idempotency-key": uuid.uuid4().hex}
    with workers.send(method, path, body, media_type, "application/json", extra_headers=key) as answer:
        text = read_warned(answer)
    return json.loads(text) if text else None


def pages(workers: Workers, path: str, **query: Json) -> Iterator[View]:
    """Yields the items of all pages of a list."""
    cursor = None
    while True:
        page = workers.json("GET", with_query(path, [*query.items(), ("limit", 100), ("cursor", cursor)]))
        yield from warned(page)["items"]
        cursor = page.get("next_cursor")
        if not cursor:
            return


def poll(
    workers: Workers,
    path: str,
    label: str,
    timeout: float | None,
    is_over: Callable[[View], bool],
    progress: Callable[[View], tuple[float | None, str]],
) -> Iterator[View]:
    """Yields a resource's views until it is over, and shows its progress. Raises TimeoutError."""
    deadline = None if timeout is None else time.monotonic() + timeout
    with Progress(label) as bar:
        while True:
            step = min(INTERVAL if bar.is_visible else LONG_POLL, left(deadline))
            view = workers.json("GET", f"{path}?wait={math.ceil(step * 1000)}ms", timeout=step + 60)
            yield view
            if is_over(view):
                return
            fraction, detail = progress(view)
            if left(deadline) == 0.0:
                done = "" if fraction is None else f": {fraction:.0%}"
                raise TimeoutError(f"{label} is {view['state']} after {timeout} s{done}")
            bar.update(fraction, detail)


def name_path(name: str) -> str:
    """Encodes a file's name, whose slashes stay."""
    return "/".join(map(segment, name.split("/")))
