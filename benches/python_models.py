"""Compares a pipeline that runs as Python code with `mlflow models serve`, and with a plain loop, in one run.

    cargo build --release
    "$(.ci/python-env)/bin/python" benches/python_models.py target/release

Both servers get the same MLflow directory, and one-row requests from wrk on 32 connections. The task has one
slot, and reads a dataset. The loop reads Parquet, and predicts batches on one thread. Both write Parquet.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

os.environ.update(DML_PROGRAMS=os.path.abspath(sys.argv[1]), OMP_NUM_THREADS="1")
os.environ["MLFLOW_DISABLE_TELEMETRY"] = "true"
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests/onnx"))
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "clients/python/tests"))

import mlflow.sklearn
import numpy as np
import pandas as pd
from server import Server
from sklearn.ensemble import HistGradientBoostingRegressor
from sklearn.pipeline import Pipeline, make_pipeline
from sklearn.preprocessing import FunctionTransformer, StandardScaler
from test_mlflow_server import mlflow_server

ROWS = 1_000_000
BATCH_ROWS = 16_384


def requests_per_second(url: str) -> float:
    command = ["wrk", "--threads=1", "--connections=32", "--duration=10s", "--script=post.lua", url]
    # The first run warms the server up.
    report = [subprocess.check_output(command, text=True) for _ in range(2)][-1]
    assert "Non-2xx" not in report, report
    return float(re.findall(r"Requests/sec:\s*(\S+)", report)[0])


def loop(pipeline: Pipeline) -> None:
    rows = pd.read_parquet("rows.parquet", use_threads=False)
    batches = [pipeline.predict(rows[at : at + BATCH_ROWS]) for at in range(0, ROWS, BATCH_ROWS)]
    pd.DataFrame({"prediction": np.concatenate(batches)}).to_parquet("loop.parquet")


def seconds(job: Callable[[], object]) -> float:
    """Returns the best of three times."""
    times = []
    for _ in range(3):
        start = time.perf_counter()
        job()
        times.append(time.perf_counter() - start)
    return min(times)


def main(directory: Path) -> None:
    rows = pd.DataFrame(np.random.default_rng(0).random((ROWS, 10)), columns=list("abcdefghij"))
    rows.to_parquet("rows.parquet")
    pipeline = make_pipeline(FunctionTransformer(np.log1p), StandardScaler(), HistGradientBoostingRegressor())
    pipeline.fit(rows[:5000], np.sin(rows[:5000] * 5).sum(axis=1))
    saved = directory / "model"
    mlflow.sklearn.save_model(
        pipeline, saved, input_example=rows[:5], pip_requirements=[], serialization_format="cloudpickle"
    )
    body = json.dumps({"dataframe_records": rows[:1].to_dict("records")})
    Path("post.lua").write_text(
        f"wrk.method = 'POST'\nwrk.body = '{body}'\nwrk.headers['Content-Type'] = 'application/json'\n"
    )
    with mlflow_server(saved) as url:
        theirs = requests_per_second(f"{url}/invocations")
    with Server(directory, "--allow-exec", f"python3={sys.executable}", "--slots", "1") as server:
        server.dml("registry", "register", "model", "m")
        server.dml("deploy", "m@1")
        ours = requests_per_second(f"{server.url}/v1/deployments/m/invocations")
        print(f"requests per second: DML {ours:,.0f}, MLflow {theirs:,.0f}, ratio {ours / theirs:.1f}")
        server.dml("dataset", "add", "rows.parquet", "--name", "rows")
        task = seconds(lambda: server.dml("task", "submit", "m", "--dataset", "rows", "-o", "task.parquet"))
    plain = seconds(lambda: loop(pipeline))
    np.testing.assert_allclose(
        *(pd.read_parquet(f"{name}.parquet")["prediction"] for name in ("task", "loop"))
    )
    print(f"seconds for {ROWS:,} rows: task {task:.2f}, loop {plain:.2f}, ratio {task / plain:.2f}")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        os.chdir(scratch)
        main(Path(scratch))
