"""Runs the Python blocks of the manual in order."""

import os
import pathlib
import re
import runpy
import shlex
import shutil
import subprocess
import sys

import pytest

ROOT = pathlib.Path(__file__).parents[3]


def run_guide(page, capsys):
    """Runs a guide, and returns its variables. Each `text` block is all that the block before it prints."""
    names = {}
    printed = ""
    for language, block in re.findall(r"```(\w+)\n(.*?)```", (ROOT / page).read_text(), re.DOTALL):
        if language == "text":
            assert printed.split() == block.split(), printed
            printed = ""
            continue
        assert not printed, "the page does not show this output"
        if language == "sh":
            subprocess.run([os.environ["DML_PROGRAM"], *shlex.split(block)[1:]], check=True)
        else:
            exec(block, names)
            printed = capsys.readouterr().out
    assert not printed, "the page does not show this output"
    return names


def test_the_manual(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    names = run_guide("docs/guides/python.md", capsys)
    assert len(names["scored"]) == len(names["houses"])


def test_the_guide_to_estimators(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    names = run_guide("docs/guides/scikit-learn.md", capsys)
    assert names["loaded"].score(names["X"], names["y"]) > 0.95


def test_the_page_of_details(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.copytree(ROOT / "data", "data")
    page = (ROOT / "docs/reference/python-details.md").read_text()
    # A step's source must be in a file.
    pathlib.Path("script.py").write_text("".join(re.findall(r"```python\n(.*?)```", page, re.DOTALL)))
    names = runpy.run_path("script.py")
    assert list(names["species"]) == list(names["fitted"].predict(names["X"]))
    assert names["cluster"].deployments.get("sex").serving == "sex@1"
    assert names["weekly"].next_times


def test_the_guide_to_python_models(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    page = (ROOT / "docs/guides/python-models.md").read_text()
    names = {}
    exec(re.search(r"```python\n(.*?)```", page, re.DOTALL)[1], names)
    found = names["deployment"].predict(names["X"])["prediction"]
    assert list(found) == pytest.approx(names["pipeline"].predict(names["X"]))


@pytest.mark.parametrize("page", ["docs/guides/tracking.md", "docs/reference/tracking.md"])
def test_the_pages_on_tracking(tmp_path, page):
    # MLflow keeps its settings in the process.
    script = "".join(re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL))
    if "loaded" in script:
        script += "served = cluster.deployments.deploy('d', 'diabetes@champion').predict(X)['prediction']\n"
        script += "assert abs(served - loaded.predict(X)).max() < 1e-9"
    subprocess.run([sys.executable, "-c", script], cwd=tmp_path, check=True)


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


def test_the_guide_to_forecasts(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.copytree(ROOT / "data", "data")
    names = {}
    exec(
        re.search(r"```python\n(.*?)```", (ROOT / "docs/guides/forecasting.md").read_text(), re.DOTALL)[1],
        names,
    )
    assert len(names["forecast"].to_pandas()) == 36
