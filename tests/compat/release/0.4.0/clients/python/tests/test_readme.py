"""What the README says in Python is so; only the addresses are others here."""

import os
import pathlib
import re
import shutil

import pytest

pytest.importorskip("sklearn")
from sklearn.datasets import make_classification

import dml

ROOT = pathlib.Path(__file__).parents[3]
URL = os.environ["DML_TEST_URL"]


def here(code):
    code = re.sub(r"http://127\.0\.0\.1:7310,http://127\.0\.0\.1:7311", URL, code)
    return code.replace("DMLClassifier(", f"DMLClassifier(cluster={URL!r}, ")


def test_the_readme(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.copytree(ROOT / "data", "data")
    text = (ROOT / "clients/python/README.md").read_text()
    blocks, said = re.findall(r"```python\n(.*?)```", text, re.DOTALL), re.findall(r"`(cluster\.[^`]*)`", text)
    assert (len(blocks), len(said)) == (2, 2)
    X, y = make_classification(200, 5, random_state=1)
    names = {"X": X, "y": y, "rows": [{"bill_length_mm": 50.0, "island": "Biscoe"}]}
    for block in blocks:
        exec(here(block), names)
    assert pathlib.Path("best.onnx").stat().st_size > 100
    answer, model = (eval(one, names) for one in said)
    assert answer["members_used"] == answer["members_total"] and answer["predictions"] and not answer["errors"]
    assert isinstance(model, dml.Model)
