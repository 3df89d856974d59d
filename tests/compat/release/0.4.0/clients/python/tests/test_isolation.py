"""Isolating owners, and sharing a private dataset."""

import dml
import pandas as pd
import pytest


def test_a_private_dataset_is_shared() -> None:
    table = pd.DataFrame({"x": [1, 2]})
    with dml.local() as cluster:
        assert not cluster.admin.is_isolated()
        assert cluster.upload(table, "t").sharing()["owner"] is None
        with pytest.warns(dml.DMLWarning, match="without authentication"):
            cluster.admin.isolate()
        assert cluster.admin.is_isolated()
        dataset = cluster.upload(table, "t")
        dataset.share("*")
        dataset.share("sales")
        dataset.share("*", revoke=True)
        assert dataset.sharing() == {"owner": "default", "readers": ["sales"], "is_writable": True}
