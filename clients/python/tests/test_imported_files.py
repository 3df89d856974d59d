"""Files that MLflow and LightGBM wrote, against the predictions of the models in them."""

import importlib
import os
import pathlib
import re
import shlex
import shutil
import subprocess

import catboost
import numpy as np
import pandas as pd
import pytest
import xgboost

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


def test_the_guide(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.copytree(ROOT / "data", "data")
    page = (ROOT / "docs/guides/tree-models.md").read_text()
    blocks = dict(re.findall(r"```(python|sh no-run)\n(.*?)```", page, re.DOTALL))
    names = {}
    exec(blocks["python"], names)
    for line in blocks["sh no-run"].splitlines():
        subprocess.run([os.environ["DML_PROGRAM"], *shlex.split(line)[1:]], check=True)
    model = names["model"]
    expected = model.predict(names["table"][model.feature_name_])
    assert list(pd.read_csv("predictions.csv")["prediction"]) == list(expected)
