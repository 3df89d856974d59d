"""Registration of ONNX files, and the search for ONNX Runtime."""

import json
import subprocess
import sys
from pathlib import Path

import graphs
import numpy as np
import onnx
import onnxruntime
import pytest
from server import DML, ROOT, Server, assert_problem, environment

MODEL = graphs.linear(None, np.ones((2, 3), np.float32))
FILE = MODEL.SerializeToString()


def without_python():
    kept = {
        name: value for name, value in environment().items() if name not in ("VIRTUAL_ENV", "CONDA_PREFIX")
    }
    return kept | {"PATH": "/nonexistent"}


def lineage(server, name):
    return server.get(f"/v1/registry/{name}/versions/latest").json()["lineage"]


def test_a_version_is_described_and_downloaded_with_its_declaration(server):
    server.register("described", MODEL, {"columns": ["a", "b"]}, ["x", "y", "z"])
    described = lineage(server, "described")
    assert (described["kind"], described["task"]) == ("onnx", "classification")
    assert described["inputs"] == [{"name": "x", "datatype": "FP32", "shape": [-1, 2]}]
    assert "y FP32 [-1, 3]" in server.dml("model", "show", "described@1").stdout
    assert "onnx" in server.dml("model", "versions", "described").stdout
    assert "[-1, 3]" in server.get("/registry/described/versions/1").text

    server.dml("model", "download", "described@1")
    downloaded = onnx.load(server.directory / "described-1.onnx")
    onnx.checker.check_model(downloaded)
    [entry] = downloaded.metadata_props
    assert (entry.key, json.loads(entry.value)) == (
        "dml.spec",
        {"columns": ["a", "b"], "labels": ["x", "y", "z"]},
    )
    assert downloaded.graph == MODEL.graph


def test_versions_are_copied_from_files_and_versions_and_restored(tmp_path):
    # Larger than one chunk of storage.
    content = graphs.linear(None, np.ones((1200, 1200), np.float32)).SerializeToString()
    (tmp_path / "large.onnx").write_bytes(content)
    with Server(tmp_path) as first:
        first.dml("file", "put", "large.onnx", "stored")
        first.dml("model", "register", "file:stored", "from-file")
        first.dml("model", "register", "from-file@1", "copied")
        assert lineage(first, "copied")["source"] == "from-file@1"
        first.dml("snapshot", "snapshot")
    (tmp_path / "second").mkdir()
    with Server(tmp_path / "second") as second:
        second.dml("restore", tmp_path / "snapshot")
        assert lineage(second, "copied")["kind"] == "onnx"
        assert second.get("/v1/models/copied@1/download").content == content


def test_routes_for_native_models_point_to_deployments(server):
    assert server.upload("imported", FILE).status_code == 201
    for path, body in [
        ("/v1/models/imported@1/predict", {"rows": [{"a": 1}]}),
        ("/v1/models/imported@1/evaluate", {"dataset": "any"}),
        ("/v1/predictions", {"model": "imported@1", "dataset": "any"}),
    ]:
        assert_problem(server.post(path, body), 422, "imported-model", "dml deploy")
    assert_problem(
        server.get("/v1/models/imported@1/download?format=json"), 422, "not-exportable", "dml deploy"
    )


def test_corrupt_models_are_rejected(server):
    unknown_operator = graphs.identity([None, 1])
    unknown_operator.graph.node[0].op_type = "Teleport"
    misdeclared = graphs.identity([None, 3])
    onnx.helper.set_model_props(misdeclared, {"dml.spec": '{"labels": ["a", "b"]}'})
    for content, message in [
        (FILE[: len(FILE) // 2], "truncated or corrupt"),
        (FILE[:2], "cannot load"),
        (unknown_operator.SerializeToString(), "Teleport"),
        (graphs.identity([None, 1], onnx.TensorProto.FLOAT16).SerializeToString(), "32- or 64-bit floats"),
        (misdeclared.SerializeToString(), "2 labels, but the model has 3 classes"),
    ]:
        assert_problem(server.upload("corrupt", content), 422, "bad-model", message)
    assert server.get("/v1/registry/corrupt").status_code == 404

    random = np.random.default_rng(0)
    for _ in range(30):
        mutated = bytearray(FILE)
        mutated[random.integers(len(FILE))] = random.integers(256)
        assert server.upload("mutated", bytes(mutated)).status_code in (201, 422)


def test_a_model_cannot_refer_to_files(server, tmp_path):
    model = graphs.linear(None, np.ones((2, 3), np.float32))
    onnx.save(
        model, tmp_path / "split.onnx", save_as_external_data=True, location="weights", size_threshold=0
    )
    assert_problem(
        server.upload("split", (tmp_path / "split.onnx").read_bytes()), 422, "bad-model", "save it as one"
    )

    # A constant can be external too. The file is in the worker's directory, or named by its absolute path.
    with Server(tmp_path) as other:
        for location in ["weights", str(tmp_path / "weights"), f"../../..{tmp_path}/weights"]:
            hidden = onnx.load(tmp_path / "split.onnx", load_external_data=False)
            weights = hidden.graph.initializer.pop()
            weights.external_data[0].value = location
            hidden.graph.node.insert(0, graphs.node("Constant", [], ["w"], value=weights))
            assert_problem(other.upload("split", hidden.SerializeToString()), 422, "bad-model", "cannot load")


def test_the_command_line_checks_the_declaration(server):
    (server.directory / "checked.onnx").write_bytes(FILE)
    (server.directory / "typo.json").write_text('{\n"lables": []}')
    failed = server.dml("model", "register", "checked.onnx", "checked", "--spec", "typo.json", check=False)
    assert failed.returncode != 0
    assert "typo.json: unknown field `lables`" in failed.stderr and "line 2" in failed.stderr


def test_without_a_runtime_only_onnx_models_fail(tmp_path):
    with Server(tmp_path, env=without_python()) as server:
        assert_problem(server.upload("imported", FILE), 422, "no-onnx-runtime", "pip install onnxruntime")
        server.dml("train", ROOT / "data/penguins.csv", "--target", "species", "--model", "logistic")
        server.dml("deploy", "penguins-species", "--name", "native")
        assert not server.hosts()


@pytest.mark.parametrize(
    ("variables", "error"),
    [
        ({"DML_ONNX_RUNTIME": str(Path(onnxruntime.__file__).parent)}, None),
        ({"PATH": str(Path(sys.executable).parent)}, None),
        ({"CONDA_PREFIX": sys.prefix}, None),
        ({"DML_ONNX_RUNTIME": "missing"}, "ONNX Runtime is not at"),
        ({"DML_ONNX_RUNTIME": "model.onnx"}, "cannot use ONNX Runtime"),
        ({"DML_ONNX_TIMEOUT": "soon"}, "expected a time such as 10s"),
    ],
)
def test_an_embedded_cluster_finds_the_runtime(tmp_path, variables, error):
    (tmp_path / "model.onnx").write_bytes(FILE)
    command = [DML, "model", "register", "model.onnx", "model"]
    done = subprocess.run(
        command, cwd=tmp_path, env=without_python() | variables, capture_output=True, text=True
    )
    assert (done.returncode == 0) == (error is None), done.stderr
    assert error is None or error in done.stderr
