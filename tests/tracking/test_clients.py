"""MLflow's clients against a cluster."""

import json
import os
import subprocess
import sys
from pathlib import Path

import mlflow
import numpy as np
import pandas as pd
import pytest
from mlflow.exceptions import MlflowException
from server import ROOT, Server, environment
from sklearn.linear_model import LinearRegression

PYTHONS = {"2": f"{os.environ['DML_MLFLOW_2']}/bin/python", "3": sys.executable}


def runs_by_name(client, experiment):
    ids = [client.get_experiment_by_name(experiment).experiment_id]
    return {run.info.run_name: run for run in client.search_runs(ids)}


@pytest.mark.parametrize("major", PYTHONS)
def test_a_teams_script_runs_unchanged_and_its_models_are_served(tmp_path, major):
    with Server(tmp_path, "--allow-exec", f"python3={PYTHONS[major]}") as cluster:
        command = [PYTHONS[major], Path(__file__).with_name("team_script.py"), "expected.json"]
        variables = environment() | {"MLFLOW_TRACKING_URI": cluster.url}
        done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        # Autologging reports a failed request as a warning.
        assert "unexpected error" not in done.stderr and "DML does not" not in done.stderr, done.stderr

        client = mlflow.MlflowClient(cluster.url, cluster.url)
        runs = runs_by_name(client, "diabetes")
        assert "training_r2_score" in runs["pipeline"].data.metrics
        assert runs["pipeline"].inputs.dataset_inputs
        for name, metric in [("lightgbm", "valid_0-l2"), ("xgboost", "validation_0-rmse")]:
            history = client.get_metric_history(runs[name].info.run_id, metric)
            assert [point.step for point in history] == list(range(12))
        rows = pd.read_parquet(tmp_path / "test.parquet")
        for name, expected in json.loads((tmp_path / "expected.json").read_text()).items():
            cluster.dml("deploy", f"{name}@champion")
            np.testing.assert_allclose(cluster.predict(name, rows)["prediction"], expected, rtol=1e-6)

        # A refused deletion does not touch the alias that the deployment follows.
        aliases = cluster.get(f"/v1/registry/{name}/aliases").json()
        with pytest.raises(MlflowException, match="undeploy it first"):
            client.delete_model_version(name, "1")
        assert cluster.get(f"/v1/registry/{name}/aliases").json() == aliases


def test_a_model_without_a_signature_takes_rows_without_names(cluster, tmp_path):
    rows = pd.DataFrame({"a": [0.0, 1.0, 2.0], "b": [1.0, 0.0, 5.0]})
    model = LinearRegression().fit(rows, 2 * rows["a"])
    mlflow.sklearn.save_model(model, tmp_path / "m", pip_requirements=[], serialization_format="cloudpickle")
    cluster.dml("registry", "register", tmp_path / "m", "plain")
    cluster.dml("deploy", "plain@1")
    answer = cluster.post("/v1/deployments/plain/invocations", {"inputs": [[3.0, 1.0]]})
    assert answer.json().get("predictions") == pytest.approx([6]), answer.text


def test_trainings_are_runs_that_cannot_change(cluster):
    cluster.dml("train", ROOT / "data/penguins.csv", "--target", "species", "--model", "decision_tree")
    training = cluster.get("/v1/trainings/penguins-species").json()
    mlflow.set_tracking_uri(cluster.url)
    found = mlflow.search_runs(search_all_experiments=True, filter_string="metrics.accuracy > 0.5")
    assert list(found["run_id"]) == [training["id"]]
    assert found["metrics.accuracy"][0] == training["models"][0]["metrics"]["accuracy"]
    assert found["params.algorithm"][0] == "decision_tree"
    client = mlflow.MlflowClient(cluster.url)
    assert client.get_run(training["id"]).info.status == "FINISHED"
    with pytest.raises(MlflowException, match="read-only"):
        client.log_metric(training["id"], "accuracy", 1)


def test_traces_and_prompts_are_refused_by_name_and_stop_no_script(cluster):
    mlflow.set_tracking_uri(cluster.url)
    with pytest.raises(MlflowException, match="prompts"):
        mlflow.MlflowClient(cluster.url, cluster.url).register_prompt("greeting", "Hello {{name}}")
    with pytest.raises(MlflowException, match="ENDPOINT_NOT_FOUND.*traces"):
        mlflow.MlflowClient(cluster.url).delete_traces("0", max_timestamp_millis=1)
    script = "import mlflow\nwith mlflow.start_run(run_name='traced'):\n"
    script += "    mlflow.log_metric('m', mlflow.trace(abs)(-2))"
    variables = environment() | {"MLFLOW_TRACKING_URI": cluster.url}
    subprocess.run([sys.executable, "-c", script], cwd=cluster.directory, env=variables, check=True)
    assert runs_by_name(mlflow.MlflowClient(cluster.url), "Default")["traced"].data.metrics == {"m": 2}


def test_a_step_tracks_to_its_own_cluster(cluster):
    script = "import mlflow; mlflow.start_run(run_name='step'); mlflow.log_text('done', 'note.txt')"
    workflow = (
        f"name = 'nightly'\n[steps.fit.command]\nprogram = 'python3'\nargs = ['-c', {json.dumps(script)}]\n"
    )
    (cluster.directory / "nightly.toml").write_text(workflow)
    cluster.dml("workflow", "apply", "nightly.toml")
    cluster.dml("workflow", "run", "nightly")
    client = mlflow.MlflowClient(cluster.url)
    run = runs_by_name(client, "Default")["step"]
    listed = cluster.get(f"/api/2.0/mlflow/artifacts/list?run_id={run.info.run_id}").json()
    assert (run.info.status, [file["path"] for file in listed["files"]]) == ("FINISHED", ["note.txt"])
