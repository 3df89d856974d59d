"""Pushes two real networks as code and weights, runs both as tasks on three workers, and kills one of those.

    "$(.ci/python-env)/bin/python" tests/python_models/two_networks.py BIN_DIR

Every query must have one row, with the answer that the same code gives outside DML, and the two
rates must stay within 20%. The workers install PyTorch from a lock file, which takes about 8 GB.
"""

import contextlib
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import numpy as np
import pandas as pd
from huggingface_hub import snapshot_download
from PIL import Image
from sklearn.datasets import load_sample_images

HERE = Path(__file__).resolve().parent
PROGRAMS = Path(sys.argv[1]).resolve()
QUERIES = int(os.environ.get("DML_QUERIES", 2400))
MODELS = {
    "encoder": ("sentence-transformers/all-MiniLM-L6-v2", {"columns": ["text"], "types": {"text": "string"}}),
    "resnet": ("timm/resnet18.a1_in1k", {"image": True}),
}

REFERENCE = """
import glob, sys, numpy as np, pandas as pd, model
if sys.argv[1] == "encoder":
    rows = pd.read_csv("../texts.csv")[:100]
    answers = [model.predict(rows[at : at + 1])[0] for at in range(100)]
else:
    files = [open(path, "rb").read() for path in sorted(glob.glob("../images/*.jpg"))[:100]]
    answers = [[value.item() for value in model.predict({"image": [file]}).values()] for file in files]
np.save(f"../{sys.argv[1]}.npy", np.array(answers))
"""


def address():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"127.0.0.1:{probe.getsockname()[1]}"


def dml(*arguments):
    return json.loads(subprocess.check_output([PROGRAMS / "dml", "--json", *arguments]))


def write_models():
    compile_lock = [Path(sys.executable).with_name("uv"), "pip", "compile", "--quiet", "--no-annotate", "-"]
    lock = subprocess.check_output(compile_lock, input="transformers\ntimm\npandas\npyarrow\n", text=True)
    for name, (source, spec) in MODELS.items():
        shutil.copytree(HERE / name, name)
        wanted = ["model.safetensors", "config.json", "tokenizer*.json", "vocab.txt"]
        snapshot_download(source, local_dir=f"{name}/weights", allow_patterns=wanted)
        Path(name, "requirements.txt").write_text(lock)
        Path(name, "dml.spec.json").write_text(json.dumps(spec))


def write_queries():
    """Writes sentences of the manual and parts of two photographs, each of which occurs many times."""
    pages = sorted((HERE.parents[1] / "docs").glob("*/*.md"))
    lines = [line for page in pages for line in page.read_text().splitlines() if line[:1].isalpha()]
    texts = [lines[at % 100 * 7] for at in range(QUERIES)]
    pd.DataFrame({"id": range(QUERIES), "text": texts}).to_csv("texts.csv", index=False)
    Path("images").mkdir()
    photos = load_sample_images().images
    for at in range(QUERIES):
        left = at % 100 * 4
        Image.fromarray(photos[at % 2][left // 2 : left // 2 + 200, left : left + 240]).save(
            f"images/{at:05}.jpg"
        )


def rates(tasks, seconds):
    """Returns the queries per second of both tasks."""
    done = []
    for pause in (seconds, 0):
        views = [dml("task", "show", task) for task in tasks]
        assert all(view["queries_done"] < QUERIES for view in views), "raise DML_QUERIES"
        done.append([view["queries_done"] for view in views])
        time.sleep(pause)
    return np.diff(done, axis=0)[0] / seconds


def main(stack):
    def start(program, *options):
        process = subprocess.Popen([PROGRAMS / program, *options], stderr=subprocess.DEVNULL)
        stack.callback(process.kill)
        return process

    write_models()
    write_queries()
    environments = Path(os.environ.setdefault("DML_ENVIRONMENTS", os.path.abspath("environments")))
    db, *addresses = (address() for _ in range(4))
    start("db", "--data", "db", "--listen", db)
    options = ["--join", db, "--slots", "1", "--allow-exec", f"python3={sys.executable}"]
    workers = [start("worker", "--listen", each, *options) for each in addresses]
    os.environ["DML_CLUSTER"] = ",".join(f"http://{each}" for each in addresses)
    while subprocess.run([PROGRAMS / "dml", "registry", "ls"], capture_output=True).returncode:
        time.sleep(0.5)
    for name in MODELS:
        dml("registry", "register", name, name)
        dml("deploy", f"{name}@1", "--min-workers", "3")
    tasks = [
        dml("task", "submit", "resnet", "images", "--detach")["id"],
        dml("task", "submit", "encoder", "texts.csv", "--keep", "id", "--detach")["id"],
    ]
    time.sleep(15)
    measured = [rates(tasks, 30)]
    workers[-1].kill()
    time.sleep(15)
    measured.append(rates(tasks, 30))
    print(
        "queries per second of ResNet-18 and MiniLM, before and after the kill:",
        np.round(measured, 1).tolist(),
    )

    [python] = environments.glob("*/bin/python")
    for task, name, columns in zip(
        tasks, ["resnet", "encoder"], ["^(class|probability)$", "^prediction_"], strict=True
    ):
        subprocess.run([PROGRAMS / "dml", "task", "watch", task], check=True)
        subprocess.run([PROGRAMS / "dml", "task", "get", task, "-o", f"{name}.csv"], check=True)
        subprocess.run([python, "-c", REFERENCE, name], cwd=name, check=True)
        output = pd.read_csv(f"{name}.csv")
        keys = output["id"] if name == "encoder" else output["file"].str[-9:-4].astype(int)
        assert list(keys) == list(range(QUERIES)) and output["error"].isna().all()
        np.testing.assert_allclose(
            output.filter(regex=columns), np.load(f"{name}.npy")[keys % 100], atol=1e-4
        )
    assert all(min(pair) >= 0.8 * max(pair) for pair in measured)
    print(f"all {2 * QUERIES:,} queries have the right answer")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as processes:
        os.chdir(directory)
        main(processes)
