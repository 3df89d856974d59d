"""Function steps on a cluster: quiet intervals, reruns and large definitions."""

import dml
import pandas as pd
import pytest
from dml.workflow import run


def weekly(minimum):
    flow = dml.Workflow("weekly", trigger={"cron": "0 0 * * MON", "zone": "Asia/Tokyo"})

    @flow.step
    def spend(sales: pd.DataFrame) -> tuple[pd.DataFrame, pd.DataFrame | None]:
        return sales[sales["total"] >= minimum].groupby("shop")[["total"]].sum(), None

    @flow.step
    def report(totals: pd.DataFrame, rejected: pd.DataFrame | None, week: str):
        return [week, totals.to_dict("list"), rejected]

    totals, rejected = spend("sales")
    report(flow.check(dataset=totals, unique=["shop"]), rejected, run.start_date)
    return flow


def test_a_corrected_function_reruns_a_past_week():
    with dml.local() as cluster:
        cluster.upload(pd.DataFrame({"shop": ["a", "a", "b"], "total": [1, 2, 4]}), "sales")
        for minimum, totals in [(9, {"shop": [], "total": []}), (1, {"shop": ["a", "b"], "total": [3, 4]})]:
            applied = cluster.workflows.apply(weekly(minimum))
            (queued,) = applied.backfill("2026-01-10", "2026-01-14", rerun=True)
            finished = cluster.runs.get(queued["id"]).wait(120)
            assert finished.outputs("report")["result"] == ["2026-01-05", totals, None]


def test_a_large_workflow_runs_and_reports_its_functions_warnings():
    flow = dml.Workflow("large")

    @flow.step
    def totals():
        return pd.Series({"a": 3})

    totals()
    for _ in range(100):
        totals().options(when=False)
    with dml.local() as cluster, pytest.warns(dml.DMLWarning, match="without its keys"):
        assert cluster.workflows.run(flow).wait(120).outputs("totals")["result"] == [3]
