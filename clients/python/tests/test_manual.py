"""Runs the Python blocks of docs/python.md in order."""

import pathlib
import re
import shutil

ROOT = pathlib.Path(__file__).parents[3]


def test_the_manual(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.copytree(ROOT / "data", "data")
    names = {}
    for block in re.findall(r"```python\n(.*?)```", (ROOT / "docs/python.md").read_text(), re.DOTALL):
        exec(block, names)
    assert len(names["predictions"]) == len(names["penguins"])
    assert names["loaded"].score(names["X"], names["y"]) > 0.95
