"""A scheduled Python workflow with a quiet interval, and its rerun."""

import dml
import pandas as pd
from dml.workflow import run


def weekly(minimum):
    flow = dml.Workflow("weekly", trigger={"cron": "0 0 * * MON", "zone": "Asia/Tokyo"})

    @flow.step
    def spend(sales: pd.DataFrame) -> tuple[pd.Series, pd.DataFrame | None]:
        return sales[sales["total"] >= minimum].groupby("shop")["total"].sum(), None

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
