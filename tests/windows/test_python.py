"""The Python package in the interpreter of Windows."""

import pathlib
import re

from conftest import ROOT, until


def test_the_readme(python):
    block = re.search(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)[1]
    assert "'prediction': 'Gentoo'" in python(re.sub(r"(?m)^(training\.best.*)", r"print(\1)", block))


def test_an_estimator_gives_one_result_in_process_and_on_a_cluster(python):
    python("""
import dml, numpy as np, pandas as pd
from dml.sklearn import DMLClassifier

X = pd.read_csv("data/penguins.csv")
y = X.pop("species")
here = DMLClassifier("gradient_boosting").fit(X, y)
there = DMLClassifier("gradient_boosting", cluster=dml.local()).fit(X, y)
assert here.score(X, y) > 0.95
np.testing.assert_array_equal(here.predict_proba(X), there.predict_proba(X))
""")


def test_a_step_and_a_model_run_and_end_with_their_children(python):
    python("""
import pathlib, dml, pandas as pd, pyarrow as pa

flow = dml.Workflow("flow")

@flow.step
def count(table: pa.Table):
    import subprocess, sys
    subprocess.Popen([sys.executable, "-c", "import time; time.sleep(600)", "left-behind"])
    return f"größe {table.num_rows}"

cluster = dml.local(options=["--onnx-memory", "1GiB"])
cluster.upload("data/penguins.csv", name="penguins")
count("penguins")
run = cluster.workflows.run(flow).wait()
assert run.outputs("count")["result"] == "größe 344"

pathlib.Path("model").mkdir()
pathlib.Path("model/model.py").write_text('''
import time

def predict(frame):
    if (frame["x"] == 0).any():
        kept = [b"x" * (64 << 20) for _ in range(24)]
        time.sleep(20)
    return frame["x"] * 2.0
''')
version = cluster.registry.register("double", pathlib.Path("model"), spec={"columns": ["x"]})
deployment = cluster.deployments.deploy("double", version).wait()
try:
    deployment.predict([{"x": 0}])
    raise AssertionError("the model has no memory limit")
except dml.Problem as problem:
    assert "memory" in str(problem), problem
assert deployment.predict([{"x": 21}]) == [{"prediction": 42.0}]
""")
    until(lambda: not any(b"left-behind" in line or b"dml_host.py" in line for line in command_lines()))


def command_lines():
    for path in pathlib.Path("/proc").glob("[0-9]*/cmdline"):
        try:
            line = path.read_bytes()
        except OSError:
            continue
        if b"python.exe" in line:
            yield line
