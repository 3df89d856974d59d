"""The named levels of a pandas index are columns only where they are asked for."""

import dml
import numpy as np
import pandas as pd
import pytest

ROWS = np.arange(80)
FRAME = pd.DataFrame({"x": ROWS % 7, "y": ROWS * 2.5 + ROWS % 7})


def test_an_index_of_ids_stays_out_of_the_dataset(remote, recwarn):
    frame = FRAME.set_axis(pd.Index(ROWS + 1000, name="customer"))
    model = remote.train(frame, "y", "linear").wait(120).best
    assert model.view["dataset"] == remote.upload(frame).id == remote.upload(FRAME).id
    assert model.predict(frame).equals(model.predict(FRAME).set_axis(frame.index))
    assert not [warning for warning in recwarn if "index-column" in str(warning.message)]


def test_an_index_can_be_the_time_column(remote):
    frame = FRAME.set_axis(pd.date_range("2024-01-01", periods=80, name="day"))
    model = remote.train(frame, "y", "linear", time="day").wait(120).best
    expected = model.predict(frame.reset_index())["prediction"].tolist()
    assert model.predict(frame)["prediction"].tolist() == expected
    assert model.predict_dataset(frame).to_pandas()["prediction"].tolist() == expected
    deployment = remote.deployments.deploy("indexed", model).wait()
    assert deployment.predict(frame)["prediction"].tolist() == expected
    deployment.delete()


def test_group_keys_are_kept_on_request_or_reported(remote):
    frame = FRAME.set_axis(pd.MultiIndex.from_product([["a", "b"], range(40)], names=["store", "week"]))
    with pytest.warns(dml.DMLWarning, match="column 'week'.*reset_index"):
        assert remote.upload(frame, keep="store").columns == ["x", "y", "store"]
