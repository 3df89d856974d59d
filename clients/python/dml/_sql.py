"""Runs a query as a workflow of one step, as `dml dataset sql` does."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from ._api import Json, OperationFailed, given
from ._expressions import template
from ._http import NoAnswer, Problem
from ._notes import warn
from ._runs import Run
from ._upload import Table

if TYPE_CHECKING:
    from ._cluster import Cluster, Dataset

DEFAULT_NAME = "query"

# Comments, strings, quoted names, words and punctuation.
_TOKEN = r"""--[^\n]*|/\*.*?\*/|'[^']*'|"(?:[^"]|"")+"|`[^`]+`|\w+|\S"""

# In DuckDB, brackets enclose a list instead.
_SQLITE_TOKEN = rf"\[[^\]]+\]|{_TOKEN}"

_BEFORE_TABLE = ("from", "join", "pivot", "unpivot", "summarize", "describe")
_OTHER_CLAUSES = ("select", "with", "values", "where", "group", "order", "window", "limit")


def run_query(
    cluster: Cluster,
    query: str,
    tables: Mapping[str, Dataset | Table],
    params: Mapping[str, Json],
    name: str | None,
    engine: str | None,
) -> str:
    """Returns the ID of the result."""
    sources = {table: cluster._reference(source) for table, source in tables.items()}
    for table in dict.fromkeys(_table_names(query, engine)):
        if table.lower() in map(str.lower, sources):
            continue
        try:
            sources[table] = cluster.dataset(table).id
        except Problem as problem:
            # It may be a function or a common table expression. If not, the engine reports it.
            if problem.status not in (400, 404):
                raise
    arguments = given(tables=sources, bind=dict(params) or None, name=name or DEFAULT_NAME, engine=engine)
    step = {"sql": {"query": query, "allow_empty": True, **template(arguments, is_data=True)}}
    definition = {"name": "dataset-sql", "max_active_runs": 100, "keep_runs": 10, "steps": {"sql": step}}
    source = json.dumps(definition, ensure_ascii=False, allow_nan=False)
    # The user never sees the definition, so positions in it would only confuse.
    if errors := cluster.workflows.check(source):
        detail = "\n".join(error["message"] for error in errors)
        raise Problem(422, {"code": "bad-workflow", "detail": detail})
    run = cluster.workflows._start(source=source)
    try:
        _wait(run)
    finally:
        if run._is_pending():
            with contextlib.suppress(Problem, NoAnswer):
                run.cancel()
    # The default name stands for the latest result, which may well be empty.
    warn(note for note in run.steps["sql"].get("notes", ()) if name or note["code"] != "replaced-by-empty")
    return run.outputs("sql")["dataset"]


def _wait(run: Run) -> None:
    """Waits for the query, unless its step would stay queued because DuckDB is not installed."""
    timeout = 2.0
    while True:
        with contextlib.suppress(TimeoutError):
            return run._until_succeeded(timeout)
        step = run.view["steps"]["sql"]
        if step.get("obstacle") == "duckdb":
            raise OperationFailed(step["note"])
        timeout *= 2


def _table_names(query: str, engine: str | None) -> Iterator[str]:
    """Yields the names that stand where a table can."""
    # For each level of parentheses, whether a FROM clause is open.
    is_in_from = [False]
    expects_table = False
    for token in re.findall(_TOKEN if engine == "duckdb" else _SQLITE_TOKEN, query, re.DOTALL):
        word = token.lower()
        if token.startswith(("--", "/*")):
            continue
        if token == "(":
            is_in_from.append(expects_table)
            continue
        if token == ")" and len(is_in_from) > 1:
            is_in_from.pop()
        elif word == "from" or word in _OTHER_CLAUSES:
            is_in_from[-1] = word == "from"
        elif expects_table and token[0] in '"`[' and len(token) > 2:
            yield token[1:-1].replace('""', '"')
        elif expects_table and token.isidentifier():
            yield token
        expects_table = word in _BEFORE_TABLE or token == "," and is_in_from[-1]
