"""The example in docs/reference/onnx-imports.md works as it is written."""

import os
import re
import subprocess
import sys

import pandas as pd
from server import DML, ROOT, environment


def test_the_example(tmp_path):
    page = (ROOT / "docs/reference/onnx-imports.md").read_text()
    blocks = dict(re.findall(r"^```(\w+).*?\n(.*?)^```", page, re.DOTALL | re.MULTILINE))
    (tmp_path / "data").symlink_to(ROOT / "data")
    env = environment() | {"PATH": f"{DML.parent}:{os.environ['PATH']}"}
    subprocess.run([sys.executable, "-c", blocks["python"]], cwd=tmp_path, env=env, check=True)
    subprocess.run(["bash", "-ec", blocks["sh"]], cwd=tmp_path, env=env, check=True)
    predicted = pd.read_csv(tmp_path / "predictions.csv")["prediction"]
    assert (predicted == pd.read_csv(ROOT / "data/penguins.csv")["species"]).mean() > 0.95
