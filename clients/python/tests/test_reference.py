"""The generated API reference, and the examples in it."""

import doctest
import os
import pathlib
import re
import runpy
import subprocess

import pytest

ROOT = pathlib.Path(__file__).parents[3]
PAGE = ROOT / "docs/reference/python.md"


@pytest.fixture(scope="module")
def generated():
    return runpy.run_path(str(ROOT / "clients/python/reference.py"))["render"]()


def test_the_page_is_current(generated):
    if os.environ.get("DML_REWRITE") == "1":
        PAGE.write_text(generated, encoding="utf-8")
    assert PAGE.read_text(encoding="utf-8") == generated, "run this test with DML_REWRITE=1"


@pytest.mark.filterwarnings("ignore::dml.DMLWarning")
def test_the_examples(generated, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    subprocess.run([os.environ["DML_PROGRAM"], "dataset", "add", "--example", "houses"], check=True)
    setup = {}
    exec(re.search(r"```python\n(.*?)```", generated, re.DOTALL)[1], setup)
    examples = re.findall(r"```pycon\n(.*?)```", generated, re.DOTALL)
    assert len(examples) >= 10
    runner = doctest.DocTestRunner()
    for example in examples:
        runner.run(doctest.DocTestParser().get_doctest(example, dict(setup), PAGE.name, None, 0))
    assert runner.failures == 0
