"""Models that are a `model.py`: their faults, their environments, and the steps that train them."""

import concurrent.futures
import json
import os
import pathlib
import signal
import subprocess
import sys
import time
import zipfile

import dml
import numpy as np
import pandas as pd
import pytest
import requests

UNRULY = """
import os, time

def predict(frame):
    print("noise on the standard output")
    x = frame["x"]
    if (x == 1).any():
        raise KeyError("no such plan")
    if (x == 2).any():
        os.abort()
    if (x == 3).any():
        return x[:-1]
    if (x == 4).any():
        kept = [bytearray(256 << 20) for _ in range(100)]
    while (x == 5).any():
        time.sleep(1)
    return x * 2.0 + len(os.environ.get("AWS_SECRET_ACCESS_KEY", ""))
"""

# After a crash, a load waits for the file `open`, and the first two fail.
SLOW_TO_RESTART = """
import os, pathlib, time

state = pathlib.Path({state!r})
if (state / "crashed").exists():
    while not (state / "open").exists():
        time.sleep(0.02)
    for failure in state.glob("failure*"):
        failure.unlink()
        raise OSError("not yet")

def predict(frame):
    if (frame["x"] == 0).any():
        (state / "crashed").touch()
        os._exit(1)
    return frame["x"] * 2.0
"""

# The regular expression never releases the interpreter's lock.
KILLS_ITS_WORKER = """
import json, os, pathlib, re

def predict(frame):
    pathlib.Path({report!r}).write_text(json.dumps([os.getpid(), os.getcwd()]))
    os.kill(os.getppid(), 9)
    re.match("(a+)+$", "a" * 60 + "b")
"""

ALLOWING = ["--allow-exec", f"python3={sys.executable}"]


def directory(parent, name, files):
    for path, content in files.items():
        (parent / name / path).parent.mkdir(parents=True, exist_ok=True)
        (parent / name / path).write_bytes(content if isinstance(content, bytes) else content.encode())
    return parent / name


def register(cluster, parent, name, files, **spec):
    return cluster.registry.register(name, directory(parent, name, files), spec={"columns": ["x"], **spec})


def until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def wheel(parent, version):
    """Returns a package `factor` whose module has its version."""
    name = f"factor-{version}-py3-none-any.whl"
    with zipfile.ZipFile(parent / name, "w") as archive:
        archive.writestr("factor.py", f"FACTOR = {version}")
        info = f"factor-{version}.dist-info"
        archive.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: factor\nVersion: {version}\n")
        archive.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        archive.writestr(f"{info}/RECORD", "")
    return {name: (parent / name).read_bytes(), "requirements.txt": f"./{name}\n"}


def command_line(cluster, parent, *arguments):
    command = [os.environ["DML_PROGRAM"], "--cluster", cluster.url, *arguments]
    done = subprocess.run(command, cwd=parent, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_a_fault_has_its_cause_and_stops_nothing_else(allowing_python, tmp_path):
    cluster = allowing_python
    version = register(cluster, tmp_path, "unruly", {"model.py": UNRULY})
    unruly, other = (cluster.deployments.deploy(name, version).wait() for name in ("unruly", "other"))
    for x, words in [
        (1, "KeyError: 'no such plan'(.|\n)*\"model.py\", line 8"),
        (2, "SIGABRT"),
        (3, "returned 0 predictions for 1 rows"),
        (4, "memory"),
        (5, "did not finish(.|\n)*model.py"),
        (None, "NaN"),
    ]:
        with pytest.raises(dml.Problem, match=words):
            unruly.predict([{"x": x}])
        assert other.predict([{"x": 10}]) == [{"prediction": 20.0}]
    assert unruly.predict([{"x": 10}]) == [{"prediction": 20.0}]
    output = unruly.submit(pd.DataFrame({"x": [10, 1, 11, None, 12]}), max_failed=0.5).to_pandas()
    np.testing.assert_array_equal(output["prediction"], [20, np.nan, 22, np.nan, 24])
    assert "no such plan" in output["error"][1]
    unruly.delete()
    other.delete()


def test_a_task_waits_for_a_model_to_restart(tmp_path):
    files = {"model.py": SLOW_TO_RESTART.format(state=str(tmp_path))}
    for name in ("failure-1", "failure-2"):
        (tmp_path / name).touch()
    with dml.local(options=[*ALLOWING, "--slots", "1", "--onnx-timeout", "3s"]) as cluster:
        deployment = cluster.deployments.deploy("slow", register(cluster, tmp_path, "slow", files)).wait()
        with pytest.raises(dml.Problem, match="process ended"):
            deployment.predict([{"x": 0}])
        # Measuring the model's cost starts the load, for which the task and these requests then wait.
        task = deployment.submit(pd.DataFrame({"x": [1, 2, 3]}))
        for _ in range(2):
            with pytest.raises(dml.Problem, match="restarting"):
                deployment.predict([{"x": 1}])
        (tmp_path / "open").touch()
        assert list(task.to_pandas()["prediction"]) == [2, 4, 6]


@pytest.mark.parametrize("spec, before", [({}, [1.5]), ({"target": "y"}, [])])
def test_a_new_process_may_begin_with_integers(allowing_python, tmp_path, spec, before):
    code = "import os\npredict = lambda frame: [max(0, x) if x else os._exit(1) for x in frame['x']]"
    version = register(allowing_python, tmp_path, "clipped", {"model.py": code}, **spec)
    deployment = allowing_python.deployments.deploy(f"clipped-{len(spec)}", version).wait()
    for x in before:
        deployment.predict([{"x": x}])
    with pytest.raises(dml.Problem, match="process ended"):
        deployment.predict([{"x": 0}])
    assert [deployment.predict([{"x": x}])[0]["prediction"] for x in (-1.5, 1.5)] == [0, 1.5]
    deployment.delete()


def test_rows_with_missing_integers_may_get_another_type(allowing_python, tmp_path):
    files = {"model.py": "def predict(frame): return frame['x'].fillna(0.5)"}
    version = register(allowing_python, tmp_path, "filled", files, types={"x": "long"})
    deployment = allowing_python.deployments.deploy("filled", version).wait()
    assert [row["prediction"] for row in deployment.predict([{"x": 3}, {"x": None}])] == [3, 0.5]
    deployment.delete()


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_a_killed_worker_leaves_no_process_or_files(tmp_path, monkeypatch):
    abandoned = directory(tmp_path, "tmp/dml-model-earlier", {".dml-lock": "", "model/weights": "1"})
    monkeypatch.setenv("TMPDIR", str(abandoned.parent))
    report = tmp_path / "report"
    files = {"model.py": KILLS_ITS_WORKER.format(report=str(report))}
    with dml.local(options=ALLOWING) as cluster:
        until(lambda: not abandoned.exists())
        deployment = cluster.deployments.deploy("stuck", register(cluster, tmp_path, "stuck", files)).wait()
        with pytest.raises(dml.NoAnswer):
            deployment.predict([{"x": 1}])
    host, copy = json.loads(report.read_text())
    try:
        # A zombie has no working directory.
        until(lambda: not os.path.lexists(copy) and not pathlib.Path(f"/proc/{host}/cwd").exists())
    except AssertionError:
        os.kill(host, signal.SIGKILL)
        raise


@pytest.mark.parametrize(
    "files, words",
    [
        ({"model.py": "import absent_module"}, "No module named 'absent_module'"),
        (
            {"model.py": "", "requirements.txt": "./absent-1-py3-none-any.whl"},
            "cannot install requirements.txt",
        ),
    ],
)
def test_a_model_that_cannot_load_is_not_deployed(allowing_python, tmp_path, files, words):
    with pytest.raises(dml.OperationFailed, match=words):
        allowing_python.deployments.deploy(
            "broken", register(allowing_python, tmp_path, "broken", files)
        ).wait()
    allowing_python.deployments.get("broken").delete()


def test_a_row_reaches_the_model_as_pandas_would_read_it_alone(allowing_python, tmp_path):
    files = {"model.py": "def predict(frame): return [f'{x}|{y}' for x, y in zip(frame['x'], frame['y'])]"}
    version = register(
        allowing_python, tmp_path, "echo", files, columns=["x", "y"], types={"x": "long", "y": "string"}
    )
    deployment = allowing_python.deployments.deploy("echo", version).wait()
    allowing_python.files.put("echo.csv", b"x,y\n3,a\n, b\n4,c \n")
    assert list(deployment.submit(files=["echo.csv"]).to_pandas()["prediction"]) == ["3|a", "nan| b", "4|c "]
    deployment.delete()


def test_only_an_interpreter_imports_stored_code(tmp_path):
    tool = (
        directory(tmp_path, "bin", {"tool": '#!/bin/sh\necho "\\"$PYTHONPATH\\"" > "$DML_RESULT"'}) / "tool"
    )
    tool.chmod(0o755)
    with dml.local(options=["--allow-exec", str(tool)]) as cluster:
        flow = dml.Workflow("tool")
        flow.command(
            "job",
            program="tool",
            code=cluster.workflows.store_code(directory(tmp_path, "src", {"json.py": ""})),
        )
        assert cluster.workflows.run(flow).wait().outputs("job")["result"] == ""


def test_nothing_runs_where_python_is_not_allowed(remote, tmp_path):
    version = register(remote, tmp_path, "forbidden", {"model.py": f"open({str(tmp_path / 'ran')!r}, 'w')"})
    url = os.environ["DML_TEST_URL"]
    with pytest.raises((dml.OperationFailed, dml.Problem), match="--allow-exec python3"):
        remote.deployments.deploy("forbidden", version).wait(60)
    for page in ("/v1/registry/forbidden/versions", "/v1/deployments/forbidden"):
        assert requests.get(url + page).ok
    remote.deployments.get("forbidden").delete()
    assert not (tmp_path / "ran").exists()


@pytest.mark.filterwarnings("ignore:.*drift needs at least")
def test_a_restored_model_has_its_weights_and_reference_and_runs_only_when_deployed(tmp_path):
    ran = tmp_path / "ran"
    code = f"open({str(ran)!r}, 'w')\nk = float(open('weights/k').read())\npredict = lambda f: f['x'] * k"
    source = directory(tmp_path, "model", {"model.py": code, "weights/k": "3"})
    rows = pd.DataFrame({"x": np.linspace(0, 1, 300)})
    with dml.local(options=ALLOWING) as first:
        first.registry.register("m", source, spec={"columns": ["x"]}, reference=first.upload(rows))
        # Predicting the reference has run the model.
        ran.unlink()
        command_line(first, tmp_path, "snapshot", "backup")
    with dml.local(options=ALLOWING) as second:
        command_line(second, tmp_path, "restore", "backup")
        assert not ran.exists()
        deployment = second.deployments.deploy("m", "m@1").wait()
        deadline = time.monotonic() + 60
        while not (drift := deployment.drift()) and time.monotonic() < deadline:
            np.testing.assert_allclose(deployment.predict(rows + 5)["prediction"], (rows["x"] + 5) * 3)
        levels = {column["name"]: column["level"] for column in drift}
        assert levels == {"x": "significant", "prediction": "significant"}


def test_requests_that_share_a_call_get_their_own_answers(allowing_python):
    from sklearn.linear_model import LinearRegression

    rows = pd.DataFrame({"x": np.arange(10.0)})
    model = LinearRegression().fit(rows, rows["x"] * 3)
    version = allowing_python.registry.register("shared", model, example=rows, spec={"runtime": "python"})
    deployment = allowing_python.deployments.deploy("shared", version).wait()

    def ask(x):
        body = {"dataframe_records": [{"x": None if x % 50 == 0 else x}]}
        return requests.post(f"{allowing_python.url}/v1/deployments/shared/invocations", json=body)

    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        for x, response in enumerate(pool.map(ask, range(200))):
            assert response.ok == (x % 50 != 0), response.text
            assert not response.ok or response.json()["predictions"] == [pytest.approx(3 * x)]
    deployment.delete()


def test_each_version_of_a_workflow_runs_its_own_code_and_packages(allowing_python, tmp_path):
    cluster = allowing_python
    (tmp_path / "flow.toml").write_text(
        'name = "job"\n[steps.work.command]\ncode = "src"\npython = "import job"\n# code = "unrelated"\n'
    )
    job = "import os, factor\nopen(os.environ['DML_RESULT'], 'w').write(str(factor.FACTOR))"
    sources = []
    wheels = {version: wheel(tmp_path, version) for version in (2, 3)}
    for version in (2, 3, 3):
        source = directory(tmp_path, "src", {"job.py": job, **wheels[version]})
        command_line(cluster, source, "workflow", "apply", "../flow.toml")
        assert cluster.workflows.get("job").run().wait().outputs("work")["result"] == version
        sources.append(cluster.workflows.get("job").version)
    assert sources == [1, 2, 2]
    assert len(list(cluster.environments.glob("*/ready"))) == 2
    with pytest.raises(dml.Problem, match="no digest of stored code"):
        cluster.workflows.apply((tmp_path / "flow.toml").read_text())


TRAIN = """
import json, os, pathlib
import numpy as np, pandas as pd

if __name__ == "__main__":
    rows = pd.read_csv(os.environ["DML_INPUT_ROWS"])
    model = pathlib.Path(os.environ["DML_OUTPUT_MODEL"])
    model.mkdir()
    slope = np.polyfit(rows["x"], rows[os.environ["DML_VAR_TARGET"]], 1)[0]
    (model / "model.py").write_text(f"def predict(frame): return frame['x'] * {slope}")
    (model / "dml.spec.json").write_text(json.dumps({"columns": ["x"]}))
"""


def test_the_loop_trains_with_a_teams_own_script(allowing_python, tmp_path):
    cluster = allowing_python
    target = 'y "${a}"'
    files = {"model.py": "def predict(frame): return frame['x'] * 2.0"}
    version = register(cluster, tmp_path, "loop", files, target=target)
    deployment = cluster.deployments.deploy("loop", version, log_predictions=True, id_column="id").wait()

    def week(first):
        rows = pd.DataFrame({"id": [f"r{first + n}" for n in range(300)], "x": np.linspace(1, 9, 300)})
        deployment.submit(rows).wait()
        deployment.add_outcomes(pd.DataFrame({"id": rows["id"], target: rows["x"] * 5}))

    with pytest.raises(dml.Problem, match="--train"):
        deployment.retrain()
    week(0)
    (tmp_path / "fit.py").write_text(TRAIN)
    printed = command_line(
        cluster, tmp_path, "--json", "deployment", "retrain", "loop", "--train", "fit.py", "--print"
    )
    retrain, review = (each["source"] for each in json.loads(printed)["workflows"])
    cluster.workflows.run(retrain).wait()
    assert deployment.refresh().wait().shadow
    week(1000)
    cluster.workflows.run(review).wait()
    assert deployment.refresh().wait().serving == "loop@2"
    assert deployment.predict([{"id": "a", "x": 1}])[0]["prediction"] == pytest.approx(5)
    assert len(deployment.retrain(train=tmp_path / "fit.py", dry_run=True)) == 2
    deployment.delete()


def test_a_step_reaches_its_cluster_until_it_ends(allowing_python, tmp_path):
    flow = dml.Workflow("reach")
    program = os.environ["DML_PROGRAM"]
    script = f"""
        echo 1 > a.txt && '{program}' file put a.txt from-a-step
        '{program}' --data '{tmp_path}/own' file put a.txt elsewhere
        PYTHONPATH=$1 '{sys.executable}' -c 'import dml; dml.connect().files.put("by-python", b"2")'
        curl -s -o /dev/null -w '%{{http_code}}' "$DML_CLUSTER/v1/files" > "$DML_RESULT"
        echo "$DML_CLUSTER $DML_TOKEN" | tee '{tmp_path}/access'
    """
    flow.command("job", shell=script, args=[os.path.dirname(os.path.dirname(dml.__file__))])
    run = allowing_python.workflows.run(flow).wait()
    files = allowing_python.files
    assert (files.read("from-a-step"), files.read("by-python"), files.list("elsewhere")) == (b"1\n", b"2", [])
    assert run.outputs("job")["result"] == 401
    address, token = (tmp_path / "access").read_text().split()
    assert token not in str([log["text"] for log in run.logs()])
    with pytest.raises(requests.ConnectionError):
        requests.get(f"{address}/v1/files", headers={"authorization": f"Bearer {token}"})
