"""Pruning, and workflows with cleanup."""

import time

import dml
import pandas as pd


def test_cleanup_removes_what_a_workflow_created_and_prune_the_rest():
    with dml.local() as cluster:
        cluster.upload(pd.DataFrame({"x": [1, 2], "y": [3, 4]}), "sales")
        flow = dml.Workflow("w", cleanup=True)
        flow.sql(query="select x from t", tables={"t": "sales"})
        cluster.workflows.apply(flow).run().wait()
        assert cluster.admin.prune("0s")["kept"] == [{"reason": "run", "count": 2}]
        cluster.workflows.get("w").delete()
        deadline = time.monotonic() + 60
        while cluster.admin.prune("0s", dry_run=True)["count"] > 1 and time.monotonic() < deadline:
            time.sleep(0.1)
        assert [item["name"] for item in cluster.admin.prune("0s")["items"]] == ["sales"]
