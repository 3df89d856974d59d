"""Files that other libraries wrote, against the predictions of the models in them."""

import importlib
import os
import pathlib
import re
import shlex
import subprocess

import catboost
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
import xgboost
from sklearn.linear_model import LogisticRegression

ROOT = pathlib.Path(__file__).parents[3]


@pytest.mark.parametrize(
    "flavor, model",
    [
        ("xgboost", xgboost.XGBRegressor(n_estimators=3, n_jobs=1)),
        ("catboost", catboost.CatBoostRegressor(iterations=3, thread_count=1, allow_writing_files=False)),
    ],
)
def test_an_mlflow_directory(remote, tmp_path, monkeypatch, flavor, model):
    monkeypatch.setenv("MLFLOW_DISABLE_TELEMETRY", "true")
    from mlflow.models import infer_signature

    rng = np.random.default_rng(0)
    rows = pd.DataFrame({"monthly spend": rng.random(200, np.float32), "member": rng.random(200) < 0.5})
    model.fit(rows, rows["monthly spend"] + rows["member"])
    saved = tmp_path / "model"
    module = importlib.import_module(f"mlflow.{flavor}")
    module.save_model(model, str(saved), signature=infer_signature(rows), pip_requirements=[])

    version = remote.registry.register("logged", saved)
    rows.loc[:1, "monthly spend"] = np.float32([np.inf, -np.inf])
    np.testing.assert_allclose(version.model.predict(rows)["prediction"], model.predict(rows), 1e-5)


@pytest.mark.parametrize("classes", [["1", "2", "many"], [0, 1, 2]], ids=str)
def test_an_onnx_classifier_keeps_the_type_of_its_classes(remote, monkeypatch, classes):
    rows = pd.DataFrame({"x": [0.0, 5.0, 10.0]})
    version = remote.registry.register("typed", LogisticRegression().fit(rows, classes), example=rows)
    deployment = remote.deployments.deploy(f"typed-{classes[0]}", version).wait()

    def assert_classes(table):
        for model in (version.model, deployment):
            assert repr(np.asarray(model.predict(table[:2])["prediction"]).tolist()) == repr(classes[:2])

    for table in (rows, pl.from_pandas(rows), pa.table(rows)):
        assert_classes(table)
    monkeypatch.setattr("dml._tables.has_pyarrow", lambda: False)
    assert_classes(rows)
    deployment.delete()


def test_catboost_warns_of_a_stored_dataset_but_not_of_its_file(tmp_path):
    rows = pd.DataFrame({"code": [" pro", "pro", "NA"] * 5, "spend": 0.5})
    model = catboost.CatBoostRegressor(3, one_hot_max_size=9, thread_count=1, allow_writing_files=False)
    model.fit(rows, [0, 1, 2] * 5, cat_features=["code"]).save_model(str(tmp_path / "m.cbm"))
    rows.to_csv(tmp_path / "rows.csv", index=False)

    def warns(*arguments):
        command = [os.environ["DML_PROGRAM"], *arguments]
        result = subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)
        return b"needs the exact text" in result.stderr

    assert not warns("registry", "register", "m.cbm", "m")
    assert not warns("dataset", "add", "rows.csv", "--name", "stored")
    assert warns("predict", "m@1", "stored")
    assert warns("predict", "m@1", "stored", "--explain")
    assert not warns("predict", "m@1", "rows.csv")


def test_the_guide(tmp_path, monkeypatch, capfd):
    def run(block: str) -> None:
        for line in block.splitlines():
            subprocess.run([os.environ["DML_PROGRAM"], *shlex.split(line)[1:]], check=True)

    monkeypatch.chdir(tmp_path)
    page = (ROOT / "docs/guides/imported-models.md").read_text()
    blocks = dict(re.findall(r"```(python|sh|sh no-run|text)\n(.*?)```", page, re.DOTALL))
    run(blocks["sh"])
    names = {}
    exec(blocks["python"], names)
    run(blocks["sh no-run"])
    assert blocks["text"] in capfd.readouterr().err
    model = names["model"]
    expected = model.predict(names["table"][model.feature_name_])
    assert list(pd.read_csv("predictions.csv")["prediction"]) == list(expected)
