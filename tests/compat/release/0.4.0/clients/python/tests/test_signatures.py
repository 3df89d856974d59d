"""A model reads files, frames and rows as its training file was read."""

import dml
import pandas as pd
import pytest

pytestmark = pytest.mark.filterwarnings("ignore::dml.DMLWarning")

LOCAL = ("size;k;y\n" + "".join(f"{n}.000,5;{n % 3};{n}\n" for n in range(1, 60))).encode()
PLAIN = ("size,k,y\n" + "".join(f"{n}000.5,{n % 3},{n}\n" for n in range(1, 60))).encode()


@pytest.mark.usefixtures("encoding")
def test_each_upload_keeps_its_formats(remote):
    local = remote.upload(LOCAL)
    assert remote.upload(PLAIN).id == local.id
    model = remote.train(local, "y", "linear").wait().best
    assert model.signature["columns"][0]["format"]["decimal"] == "comma"
    row = b"size;k\n12.125;1\n"
    assert model.predict(row)[0]["prediction"] == pytest.approx(12.125, abs=0.01)
    assert model.predict_dataset(row).to_pandas()["prediction"][0] == pytest.approx(12.125, abs=0.01)
    assert model.evaluate(b"size;k;y\n12.000;1;12\n20.000;2;20\n")["rmse"] < 0.01
    assert model.predict(row, decimal=".")[0]["prediction"] < 0.1
    assert model.predict(pd.DataFrame({"size": [12.125], "k": [1]}))["prediction"][0] < 0.1


def test_max_failed_lets_rows_fail_alone(remote):
    model = remote.train(LOCAL, "y", "linear").wait().best
    rows = b"size;k\n12.000;1\nopen;1\n"
    with pytest.raises(dml.Problem, match="1 of 2 rows failed"):
        model.predict(rows, max_failed=0.1)
    online = pd.DataFrame(model.predict(rows, max_failed=0.5))
    for result in (online, model.predict_dataset(rows, max_failed=0.5).to_pandas()):
        assert list(result["prediction"].isna()) == list(result["error"].notna()) == [False, True]


@pytest.mark.usefixtures("encoding")
def test_a_missing_string_is_not_the_string_na(remote):
    table = b"region,y\n" + b"NA,10\nEU,20\nunknown,30\n" * 20
    model = remote.train(remote.upload(table, missing="unknown"), "y", "ridge", task="regression").wait().best
    regions = [None, "NA", None]
    expected = [row["prediction"] for row in model.predict([{"region": region} for region in regions])]
    assert expected[0] != pytest.approx(expected[1])
    assert list(model.predict(pd.DataFrame({"region": regions}))["prediction"]) == pytest.approx(expected)
