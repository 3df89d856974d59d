"""The audit trail."""

import dml
import pandas as pd


def test_changes_are_listed_newest_first(remote: dml.Cluster) -> None:
    dataset = remote.upload(pd.DataFrame({"audited": [1, 2], "y": [3, 4]}))
    dataset.delete()
    events = remote.admin.audit(resource=dataset.id, since="1h", outcome="succeeded")
    assert [event["action"] for event in events] == ["DELETE /v1/datasets/{id}", "POST /v1/datasets"]
    assert list(remote.admin.audit(resource=dataset.id, limit=1)) == [events[0]]
