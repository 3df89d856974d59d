"""Compares the batch throughput of deployed ONNX models with that of onnxruntime in Python, in one run.

    cargo build --release
    DML_PROGRAMS=target/release "$(.ci/python-env)/bin/python" benches/onnx_throughput.py

Both sides get all cores, and take turns. onnxruntime counts with the better of two setups: one run on all
cores, or one run per core. DML's time includes its client, which shares those cores.
"""

import argparse
import http.client
import io
import json
import os
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

os.environ["ORT_DISABLE_TELEMETRY"] = "1"
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests/onnx"))

import graphs
import lightgbm
import numpy as np
import onnxmltools
import onnxruntime
import pandas as pd
import sklearn.datasets
from onnx import ModelProto
from onnxmltools.convert.common.data_types import FloatTensorType
from PIL import Image
from server import Server

CORES = len(os.sched_getaffinity(0))

Job = Callable[[], object]


def in_parallel(work: Callable[[Any], object], batches: Sequence[Any], threads: int) -> Job:
    def job() -> None:
        with ThreadPoolExecutor(threads) as pool:
            list(pool.map(work, batches))

    return job


def in_python(
    model: ModelProto, batches: Sequence[Any], prepare: Callable[[Any], Any] = lambda x: x
) -> list[Job]:
    def setup(threads_per_run: int) -> Job:
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads = threads_per_run
        options.log_severity_level = 3
        session = onnxruntime.InferenceSession(model.SerializeToString(), options)
        name = session.get_inputs()[0].name
        return in_parallel(lambda x: session.run(None, {name: prepare(x)}), batches, CORES // threads_per_run)

    return [setup(CORES), setup(1)]


def as_tensors(server: Server, deployment: str, name: str, batches: Sequence[Any]) -> Job:
    def send(batch: np.ndarray) -> None:
        size = {"binary_data_size": batch.nbytes}
        tensor = {"name": name, "shape": batch.shape, "datatype": "FP32", "parameters": size}
        header = json.dumps({"inputs": [tensor], "parameters": {"binary_data_output": True}}).encode()
        lengths = {
            "inference-header-content-length": len(header),
            "content-length": len(header) + batch.nbytes,
        }
        connection = http.client.HTTPConnection(server.url.removeprefix("http://"))
        headers = {key: str(length) for key, length in lengths.items()}
        connection.request("POST", f"/v2/models/{deployment}/infer", [header, batch.data.cast("B")], headers)
        response = connection.getresponse()
        body = response.read()
        connection.close()
        assert response.status == 200, body

    return in_parallel(send, batches, 2 * CORES)


def as_task(server: Server, deployment: str, source: dict[str, Any], queries: int) -> Job:
    def job() -> None:
        task = server.post(f"/v1/deployments/{deployment}/tasks", source | {"format": "feather"}).json()
        while task["state"] in ("ready", "waiting"):
            time.sleep(0.05)
            task = server.get(f"/v1/tasks/{task['id']}").json()
        assert (task["state"], task["queries_done"], task["queries_failed"]) == ("success", queries, 0), task

    return job


def compare(label: str, queries: int, theirs: list[Job], ours: Job, repeats: int) -> None:
    def rate(job: Job) -> float:
        start = time.perf_counter()
        job()
        return queries / (time.perf_counter() - start)

    # The first round warms both sides up.
    rounds = [[rate(job) for job in [*theirs, ours]] for _ in range(repeats + 1)][1:]
    *python, dml = np.median(rounds, axis=0)
    print(f"| {label} | {max(python):,.0f} | {dml:,.0f} | {dml / max(python):.0%} |", flush=True)


def trees(server: Server, rows: int, repeats: int) -> None:
    x, y = sklearn.datasets.make_classification(rows, 30, n_informative=20, random_state=0)
    x = x.round(3).astype(np.float32)
    booster = lightgbm.LGBMClassifier(n_estimators=100, verbose=-1).fit(x[:50_000], y[:50_000])
    inputs = [("x", FloatTensorType([None, 30]))]
    model = onnxmltools.convert_lightgbm(booster, initial_types=inputs, zipmap=False)
    server.deploy("trees", model)
    pd.DataFrame(x).add_prefix("x").to_csv(server.directory / "rows.csv", index=False)
    dataset = server.post("/v1/datasets?name=rows", (server.directory / "rows.csv").read_bytes(), "text/csv")
    dataset.raise_for_status()

    batches = np.array_split(x, max(rows // 10_000, 1))
    python = in_python(model, batches)
    compare("100 trees, binary tensors", rows, python, as_tensors(server, "trees", "x", batches), repeats)
    compare(
        "100 trees, task on a dataset",
        rows,
        python,
        as_task(server, "trees", {"dataset": "rows"}, rows),
        repeats,
    )


def images(server: Server, count: int, repeats: int) -> None:
    model, spec = graphs.resnet18()
    server.deploy("resnet", model, spec | {"top_k": 5})
    image = spec["image"]
    mean, std = np.array([image["mean"], image["std"]], np.float32)

    def preprocess(files: Sequence[bytes]) -> np.ndarray:
        crops = []
        for file in files:
            photo = Image.open(io.BytesIO(file)).convert("RGB")
            width, height = (side * image["resize"] // min(photo.size) for side in photo.size)
            left, top = round((width - 224) / 2), round((height - 224) / 2)
            resized = photo.resize((width, height), Image.Resampling.BICUBIC)
            crops.append(np.asarray(resized.crop((left, top, left + 224, top + 224)), np.float32))
        return np.ascontiguousarray(((np.stack(crops) / 255 - mean) / std).transpose(0, 3, 1, 2))

    photos = sklearn.datasets.load_sample_images().images
    files = []
    for index in range(count):
        file = io.BytesIO()
        Image.fromarray(np.roll(photos[index % 2], index, axis=1)).save(file, "JPEG", quality=90)
        files.append(file.getvalue())
        server.http.put(f"{server.url}/v1/files/photos/{index}.jpg", files[-1]).raise_for_status()

    file_batches = [files[start : start + 8] for start in range(0, count, 8)]
    batches = [preprocess(batch) for batch in file_batches]
    tensors = as_tensors(server, "resnet", "pixels", batches)
    compare("ResNet-18, binary tensors", count, in_python(model, batches), tensors, repeats)
    task = as_task(server, "resnet", {"files": ["photos/"]}, count)
    with_pillow = in_python(model, file_batches, preprocess)
    compare("ResNet-18, task on JPEG files (against Pillow)", count, with_pillow, task, repeats)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rows", type=int, default=2_000_000)
    parser.add_argument("--images", type=int, default=400)
    parser.add_argument("--repeats", type=int, default=3)
    options = parser.parse_args()
    print(f"onnxruntime {onnxruntime.__version__}, {CORES} cores, median of {options.repeats}\n")
    print("| Queries per second | onnxruntime | DML | Ratio |\n|---|---:|---:|---:|")
    with tempfile.TemporaryDirectory() as directory, Server(directory) as server:
        trees(server, options.rows, options.repeats)
        images(server, options.images, options.repeats)


if __name__ == "__main__":
    main()
