"""Moving in from an MLflow server, and from a store."""

import math
import os
import shutil
import subprocess

import dml
import mlflow
import numpy as np
import pytest
from server import environment, until
from servers import tracking_server
from sklearn.linear_model import LinearRegression

ROWS = np.arange(6.0).reshape(3, 2)


@pytest.fixture(params=["server", "store"])
def source(request, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    uri = (
        request.getfixturevalue("mlflow_url") if request.param == "server" else f"sqlite:///{tmp_path}/old.db"
    )
    use(uri)
    return uri


def use(uri):
    mlflow.set_tracking_uri(uri)
    mlflow.set_registry_uri(uri)
    return mlflow.MlflowClient()


def train(slope):
    with mlflow.start_run(run_name=f"slope {slope}", tags={"team": "ñandú"}) as run:
        mlflow.log_params({"slope": slope, "empty": ""})
        for step, value in enumerate([1.5, math.nan, 0.1 * slope]):
            mlflow.log_metric("loss", value, step=step)
        mlflow.log_text(str(slope), "notes/año 1.txt")
        model = LinearRegression().fit(ROWS, slope * ROWS[:, 0])
        options = {"pip_requirements": [], "serialization_format": "cloudpickle"}
        logged = mlflow.sklearn.log_model(model, name="model", registered_model_name="moved", **options)
        mlflow.log_metric("r2", 1, model_id=logged.model_id)
    return run.info.run_id


def describe(uri, run_ids):
    client = use(uri)
    described = []
    for run in map(client.get_run, run_ids):
        info = run.info
        history = client.get_metric_history(info.run_id, "loss")
        model = client.get_logged_model(run.outputs.model_outputs[0].model_id)
        described += [
            (info.run_name, info.user_id, info.status, info.start_time, info.end_time, run.data.params),
            {key: value for key, value in run.data.tags.items() if key != "dml.imported"},
            sorted((point.step, point.timestamp, repr(point.value)) for point in history),
            mlflow.artifacts.load_text(f"runs:/{info.run_id}/notes/año 1.txt"),
            (
                model.name,
                model.status,
                model.creation_timestamp,
                sorted(metric.key for metric in model.metrics),
            ),
        ]
    for version in sorted(
        client.search_model_versions("name = 'moved'"), key=lambda version: int(version.version)
    ):
        predictions = mlflow.pyfunc.load_model(f"models:/moved/{version.version}").predict(ROWS).tolist()
        described.append((int(version.version), version.run_id, version.current_stage, predictions))
    return described, int(client.get_model_version_by_alias("moved", "champion").version)


def test_an_import_keeps_ids_and_numbers_and_can_be_repeated(source, cluster):
    mlflow.set_experiment("moving")
    runs = [train(slope) for slope in (1, 2, 3)]
    client = mlflow.MlflowClient()
    client.delete_model_version("moved", "2")
    client.set_registered_model_alias("moved", "champion", "3")
    client.transition_model_version_stage("moved", "1", "Production")

    target = dml.Cluster(cluster.url)
    assert target.import_mlflow(source)["versions"] == 2
    assert describe(cluster.url, runs) == describe(source, runs)
    assert not any(target.import_mlflow(source).values())

    runs.append(train(4))
    client.log_metric(runs[0], "loss", 7, step=3)
    client.set_registered_model_alias("moved", "champion", "4")
    counts = target.import_mlflow(source)
    assert (counts["runs"], counts["versions"]) == (2, 1)
    assert describe(cluster.url, runs) == describe(source, runs)
    assert target.registry.get("moved@champion").version == 4

    # What the cluster has deleted does not return.
    use(cluster.url).delete_model_version("moved", "4")
    use(cluster.url).delete_run(runs[3])
    until(lambda: runs[3] in cluster.dml("prune", "--older-than", "1s", "--json").stdout)
    assert not any(target.import_mlflow(source).values())

    # The cluster's next version takes a number that the source then uses for another model.
    use(cluster.url).copy_model_version("models:/moved/1", "moved")
    use(source).copy_model_version("models:/moved/3", "moved")
    with pytest.raises(dml.OperationFailed, match="another model as version 5"):
        target.import_mlflow(source)


@pytest.mark.parametrize("kind", ["sqlite", "directory"])
def test_a_store_that_has_moved_keeps_its_artifacts_and_is_not_changed(kind, cluster, tmp_path):
    old, new = tmp_path / "old", tmp_path / "new"
    old.mkdir()
    uri = "sqlite:///{}/mlflow.db" if kind == "sqlite" else "{}/mlruns"
    # MLflow 2 writes the store, so that the installed one would migrate it.
    script = "import mlflow; mlflow.log_metric('m', 1); mlflow.log_text('kept', 'a/b.txt'); mlflow.end_run()"
    variables = environment() | {"MLFLOW_TRACKING_URI": uri.format(old), "MLFLOW_EXPERIMENT_ID": "0"}
    subprocess.run(
        [f"{os.environ['DML_MLFLOW_2']}/bin/python", "-c", script], cwd=old, env=variables, check=True
    )
    old.rename(new)
    for params in list(new.glob("mlruns/0/*/params")):
        params.rmdir()

    def files():
        return {path: path.is_file() and path.read_bytes() for path in new.rglob("*")}

    client = use(cluster.url)
    target = dml.Cluster(cluster.url)
    [artifacts] = new.glob("mlruns/0/*/artifacts")
    artifacts.rename(tmp_path / "elsewhere")
    with pytest.warns(dml.DMLWarning, match="found no artifacts below .*old/mlruns"):
        assert target.import_mlflow(uri.format(new))["runs"] == 1
    (tmp_path / "elsewhere").rename(artifacts)
    before = files()
    assert target.import_mlflow(uri.format(new))["artifacts"] == 1
    assert files() == before
    assert (mlflow.get_tracking_uri(), mlflow.get_registry_uri()) == (cluster.url, cluster.url)
    [run] = client.search_runs(["0"])
    assert run.data.metrics == {"m": 1}
    assert mlflow.artifacts.load_text(f"runs:/{run.info.run_id}/a/b.txt") == "kept"


def test_a_model_keeps_the_metrics_of_other_experiments_when_requests_are_repeated(
    cluster, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    uri = f"sqlite:///{tmp_path}/old.db"
    client = use(uri)
    experiments = [client.create_experiment(name) for name in ("a", "b")]
    models = [client.create_logged_model(experiment).model_id for experiment in experiments]
    for experiment, model in zip(experiments, reversed(models), strict=True):
        client.log_metric(client.create_run(experiment).info.run_id, "r2", 0.5, model_id=model)

    send = dml._http.Workers.json

    def send_creations_twice(self, method, path, *arguments, **options):
        if path.endswith(("runs/create", "/logged-models")):
            send(self, method, path, *arguments, **options)
        return send(self, method, path, *arguments, **options)

    monkeypatch.setattr(dml._http.Workers, "json", send_creations_twice)
    counts = dml.Cluster(cluster.url).import_mlflow(uri)
    assert (counts["runs"], counts["logged_models"]) == (2, 2)
    for model in map(use(cluster.url).get_logged_model, models):
        assert [(point.key, point.value) for point in model.metrics] == [("r2", 0.5)]


def test_files_that_only_the_servers_machine_has_are_reported(cluster, tmp_path):
    with tracking_server(tmp_path, "--workers", "1") as url:
        client = use(url)
        experiment = client.create_experiment("local", str(tmp_path / "files"))
        client.log_text(client.create_run(experiment).info.run_id, "text", "notes.txt")
        client.finalize_logged_model(client.create_logged_model(experiment).model_id, "READY")
        shutil.rmtree(tmp_path / "files")
        with pytest.warns(dml.DMLWarning) as warned:
            dml.Cluster(cluster.url).import_mlflow(url)
    messages = " ".join(str(warning.message) for warning in warned)
    assert "found no artifacts below" in messages and "no files for 1 of the logged models" in messages
