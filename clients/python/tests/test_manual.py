"""Runs the Python blocks of the manual in order."""

import pathlib
import re
import runpy
import shutil

ROOT = pathlib.Path(__file__).parents[3]


def test_the_manual(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.copytree(ROOT / "data", "data")
    names = {}
    for block in re.findall(r"```python\n(.*?)```", (ROOT / "docs/guides/python.md").read_text(), re.DOTALL):
        exec(block, names)
    assert len(names["predictions"]) == len(names["penguins"])
    assert names["loaded"].score(names["X"], names["y"]) > 0.95


def test_the_page_on_model_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.copytree(ROOT / "data", "data")
    page = (ROOT / "docs/guides/python-models.md").read_text()
    names = {}
    exec("".join(re.findall(r"```python\n(.*?)```", page, re.DOTALL)), names)
    assert list(names["species"]) == list(names["fitted"].predict(names["X"]))


def test_the_production_page(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.copytree(ROOT / "data", "data")
    blocks = re.findall(
        r"```python\n(.*?)```", (ROOT / "docs/guides/python-production.md").read_text(), re.DOTALL
    )
    # A step's source must be in a file.
    pathlib.Path("script.py").write_text("".join(blocks))
    names = runpy.run_path("script.py")
    assert len(names["scored"]) == len(names["penguins"])
    assert names["cluster"].deployments.get("sex").serving == "sex@1"
    assert names["weekly"].next_times


def test_the_monitoring_guide(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    page = (ROOT / "docs/reference/retraining-in-python.md").read_text()
    blocks = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    pathlib.Path("script.py").write_text("".join(blocks))
    names = runpy.run_path("script.py")
    assert 1.5 < names["healthy"]["metrics"]["rmse"] < 2.5 and names["decayed"]["metrics"]["rmse"] > 4
    assert "km" in names["drifted"] and "kg" not in names["drifted"]
    assert any("km" in point["drifted"] for point in names["eta"].drift_history(days=1))
    assert names["trial"]["challenger"] == "eta@2"
    assert names["cluster"].deployments.get("eta").serving == "eta@2"
