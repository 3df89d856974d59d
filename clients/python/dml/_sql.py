"""Runs a query as a workflow of one step, as `dml dataset sql` does."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING

from ._api import Json, given
from ._http import Problem
from ._notes import warn
from ._upload import Table
from .workflow import Workflow

if TYPE_CHECKING:
    from ._cluster import Cluster, Dataset

DEFAULT_NAME = "query"

_TABLE = re.compile(r'\b(?:from|join)\s+(?:"([^"]+)"|(\w+))', re.IGNORECASE)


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
    for quoted, bare in _TABLE.findall(query):
        table = quoted or bare
        if table.lower() in map(str.lower, sources):
            continue
        try:
            sources[table] = cluster.dataset(table).id
        except Problem as problem:
            # It may be a function or a common table expression. If not, the engine reports it.
            if problem.status not in (400, 404):
                raise
    flow = Workflow("dataset-sql", max_active_runs=100, keep_runs=10)
    arguments = given(tables=sources, bind=dict(params) or None, name=name or DEFAULT_NAME, engine=engine)
    flow.sql(query=query, allow_empty=True, **arguments)
    run = cluster.workflows.run(flow)
    run._until_succeeded(None)
    # The default name stands for the latest result, which may well be empty.
    warn(note for note in run.steps["sql"].get("notes", ()) if name or note["code"] != "replaced-by-empty")
    return run.outputs("sql")["dataset"]
