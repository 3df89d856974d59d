"""Prediction logs, outcomes, live metrics and shadows."""

import datetime
import time
import uuid
import warnings

import dml
import numpy as np
import pandas as pd
import pytest
from dml._monitoring import drift_level
from sklearn import metrics


def table(classes=None, seed=0):
    """Returns 300 rows that are indexed by ID, with a noisy target."""
    x, z, noise = np.random.default_rng(seed).normal(size=(3, 300))
    y = 20 + x + z + noise
    if classes:
        y = np.array(classes)[pd.qcut(y, len(classes), labels=False)]
    return pd.DataFrame({"x": x, "z": z, "y": y}, index=pd.Index([f"r{n}" for n in range(300)], name="id"))


def deploy(cluster, classes=None, **settings):
    kind, task = ("logistic", "classification") if classes else ("ridge", "regression")
    training = cluster.train(table(classes), "y", kind, task=task).wait()
    return cluster.deployments.deploy(
        f"m-{uuid.uuid4().hex}", training, log_predictions=True, **settings
    ).wait()


def wait_for(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def predict(deployment, rows):
    """Sends a deployment's first queries, and waits until they are logged."""
    served = deployment.predict(rows[["x", "z"]])
    wait_for(lambda: len(deployment.prediction_log().to_arrow()) == len(rows))
    return served


def reference_metrics(truth, served, classes):
    predicted = served["prediction"]
    if not classes:
        return {
            "rmse": metrics.mean_squared_error(truth, predicted) ** 0.5,
            "mae": metrics.mean_absolute_error(truth, predicted),
            "r2": metrics.r2_score(truth, predicted),
            "mape": metrics.mean_absolute_percentage_error(truth, predicted),
            "rmsle": metrics.mean_squared_log_error(truth, predicted) ** 0.5,
        }
    scores = served[[f"probability_{label}" for label in classes]].to_numpy()
    common = {
        "accuracy": metrics.accuracy_score(truth, predicted),
        "balanced_accuracy": metrics.balanced_accuracy_score(truth, predicted),
        "macro_f1": metrics.f1_score(truth, predicted, average="macro"),
        "mcc": metrics.matthews_corrcoef(truth, predicted),
        "log_loss": metrics.log_loss(truth, scores),
    }
    if len(classes) > 2:
        return common | {"roc_auc": metrics.roc_auc_score(truth, scores, multi_class="ovr")}
    return common | {
        "roc_auc": metrics.roc_auc_score(truth, scores[:, 1]),
        "average_precision": metrics.average_precision_score(truth, scores[:, 1]),
        "brier": metrics.brier_score_loss(truth, scores[:, 1]),
        "precision": metrics.precision_score(truth, predicted),
        "recall": metrics.recall_score(truth, predicted),
        "f1": metrics.f1_score(truth, predicted),
    }


@pytest.mark.parametrize(
    "classes", [None, [0, 1], ["a", "b", "c"]], ids=["regression", "binary", "multiclass"]
)
def test_live_metrics_equal_scikit_learns(remote, classes, tmp_path):
    deployment = deploy(remote, classes, id_column="id")
    rows = table(classes, seed=1)
    served = predict(deployment, rows)

    def assert_metrics(truth):
        expected = pytest.approx(reference_metrics(truth, served.loc[truth.index], classes), rel=1e-9)
        quality = deployment.quality()
        (version,) = quality.versions
        (period,) = quality.history()
        for report in (version, period):
            assert (report["predictions"], report["outcomes"]) == (300, len(truth))
            assert {name: report["metrics"][name] for name in expected.expected} == expected

    first = rows[["y"]][:150]
    assert deployment.add_outcomes(first) == 150
    assert_metrics(first["y"])

    # A late file repeats 50 outcomes in another order. The last 40 predictions never get one.
    rows[["y"]][100:260][::-1].to_csv(tmp_path / "late.csv")
    deployment.add_outcomes(tmp_path / "late.csv")
    deployment.add_outcomes(remote.upload(first.reset_index()))
    assert_metrics(rows["y"][:260])

    corrected = table(classes, seed=2)["y"][:80]
    records = [{"id": id, "truth": y} for id, y in [*corrected.items(), ("unknown", corrected.iloc[0])]]
    deployment.add_outcomes(records, column="truth")
    truth = pd.concat([corrected, rows["y"][80:260]])
    assert_metrics(truth)
    assert deployment.quality().unmatched_outcomes == 1

    log = deployment.prediction_log().to_pandas().set_index("id")
    assert list(log["prediction"][served.index]) == list(served["prediction"])
    assert list(log["y"][truth.index]) == pytest.approx(list(truth))
    assert sorted(deployment.prediction_log().to_polars()["prediction"]) == sorted(served["prediction"])


def test_a_log_with_generated_ids_is_a_file_and_a_dataset(remote, tmp_path):
    week = datetime.timedelta(days=7)
    deployment = deploy(remote, log_exclude="z", log_retention=week, log_sample=1)
    assert (deployment.log["exclude"], deployment.log["retention_seconds"]) == (["z"], 7 * 86400)
    rows = table(seed=1)
    outcomes = predict(deployment, rows)[["prediction_id"]].assign(y=rows["y"])[:50]
    flow = dml.Workflow(deployment.name, trigger={"drift": {"deployment": deployment.name}})
    flow.outcomes(deployment=deployment.name, dataset=remote.upload(outcomes).id)
    assert remote.workflows.run(flow).wait().outputs("outcomes")["outcomes"] == 50

    log = deployment.prediction_log(since=week, view="training")
    log.download(tmp_path / "log.parquet")
    expected = rows[["x", "y"]][:50].sort_values("x", ignore_index=True)
    for frame in (pd.read_parquet(tmp_path / "log.parquet"), log.to_dataset().to_pandas()):
        pd.testing.assert_frame_equal(frame.sort_values("x", ignore_index=True), expected)
    assert deployment.prediction_log(until=pd.Timestamp.now() - week / 2).to_pandas().empty


@pytest.mark.parametrize("classes", [[0, 1], [0, 1, 2], ["0", "1"], [False, True]], ids=str)
def test_retraining_on_the_log_keeps_the_type_of_labels(remote, classes):
    first = deploy(remote, classes, id_column="id")
    rows = table(classes, seed=1)
    predict(first, rows)
    first.add_outcomes(rows)
    training = remote.train(first.prediction_log(view="training").to_dataset(), "y", "logistic").wait()
    second = remote.deployments.deploy(first.name, training).wait()
    assert repr(sorted(set(second.predict(rows)["prediction"].tolist()))) == repr(classes)


def test_the_training_view_warns_of_stray_labels_and_of_other_versions_columns(remote):
    deployment = deploy(remote, [0, 1], id_column="id")
    rows = table([0, 1], seed=1)
    predict(deployment, rows[:100])
    log = deployment.prediction_log(view="training")
    with pytest.warns(dml.DMLWarning, match="unknown-class"):
        deployment.add_outcomes([{"id": "r0", "y": "maybe"}])
    with pytest.warns(dml.DMLWarning, match="labels-as-text"):
        assert list(log.to_pandas()["y"]) == ["maybe"]
    deployment.add_outcomes(rows)
    assert log.to_arrow()["y"].type == "int64"

    narrow = remote.train(table([0, 1])[["x", "y"]], "y", "logistic").wait()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", dml.DMLWarning)
        remote.deployments.deploy(deployment.name, narrow).wait().predict(rows[["x"]][100:])
    wait_for(lambda: len(deployment.prediction_log().to_arrow()) == len(rows))
    for read in (log.to_pandas, log.to_dataset):
        with pytest.warns(dml.DMLWarning, match="@2 does not use z.*inputs-not-logged"):
            read()


def test_the_training_view_warns_of_an_earlier_exclusion_and_of_numeric_classes(remote):
    deployment = deploy(remote, [0, 1, 2], id_column="id", log_exclude="z")
    rows = table([0, 1, 2], seed=1)
    predict(deployment, rows)
    deployment.add_outcomes(rows)
    remote.deployments.deploy(deployment.name, deployment.serving, log_exclude=[]).wait()

    def is_logged():
        deployment.predict(rows[["x", "z"]][:1])
        return "z" in deployment.prediction_log().to_arrow().column_names

    wait_for(is_logged)
    with pytest.warns(dml.DMLWarning) as caught:
        deployment.prediction_log(view="training").to_arrow()
    messages = " ".join(str(warning.message) for warning in caught)
    assert "left out z for a while" in messages and "numeric-classes" in messages


def test_a_shadow_is_compared_and_withdrawn(remote):
    name = deploy(remote, id_column="id").name
    baseline = remote.registry.register(
        name, remote.train(table().assign(y=table()["y"] + 3), "y", "ridge").wait()
    )
    deployment = remote.deployments.deploy(name, baseline, shadow=True, sticky="id").wait()
    assert (deployment.shadow, deployment.sticky) == (baseline.reference, "id")
    rows = table(seed=1)
    served = predict(deployment, rows)
    deployment.add_outcomes(rows)
    wait_for(lambda: deployment.compare().outcomes == 300)

    comparison = deployment.compare(baseline, since="1h")
    mae = comparison.metrics["mae"]
    for side, predicted in (("champion", served), ("challenger", baseline.model.predict(rows))):
        assert mae[side] == pytest.approx(metrics.mean_absolute_error(rows["y"], predicted["prediction"]))
    assert mae["verdict"] == "worse" and "worse" in comparison._repr_html_()
    assert baseline.reference in deployment.quality(stale=True)._repr_html_()
    assert "shadow" not in deployment.withdraw(baseline).view
    assert deployment.serving == f"{name}@1"


def test_drift_within_the_noise_or_with_a_note_is_not_significant():
    columns = [{"psi": 0.4, "noise": 0.5}, {"psi": 0.4, "note": "a date"}, {"psi": 0.4, "noise": 0.1}]
    assert list(map(drift_level, columns)) == ["low", "moderate", "significant"]


def test_retraining_is_previewed_started_and_stopped(remote):
    deployment = deploy(remote, id_column="id")
    names = [f"{deployment.name}-retrain", f"{deployment.name}-review"]
    preview = deployment.retrain(dry_run=True)
    assert [workflow["name"] for workflow in preview] == names
    assert not remote.workflows.check(preview[0]["source"])
    assert not remote.workflows.list(deployment.name)

    deployment.retrain(every=pd.Timedelta(days=7))
    workflow = remote.workflows.get(names[0])
    assert workflow.next_times
    assert {state["trigger"] for state in workflow.trigger_states()} == {"decay", "drift"}
    health = deployment.health()
    assert (health["alerts"], health["trial"]) == ([], None)

    deployment.stop_retraining()
    assert [workflow.paused for workflow in remote.workflows.list(deployment.name)] == [True, True]


@pytest.mark.filterwarnings("ignore::dml.DMLWarning")
def test_outcomes_have_times_and_a_workflow_reads_the_known_labels(remote):
    deployment = deploy(remote, ["a", "b"], id_column="id")
    rows = table(["a", "b"], seed=1)
    predict(deployment, rows)
    now = pd.Timestamp.now(tz="UTC")
    outcomes = rows[["y"]].assign(asked=[now] * 200 + [now - pd.Timedelta(days=3)] * 100)
    outcomes.loc["r0", "y"] = "pending"
    deployment.add_outcomes(outcomes, time="asked")
    log = deployment.prediction_log(view="training")
    assert (len(log.to_dataset()), len(log.to_dataset(known_labels=True))) == (200, 199)

    name = deployment.name
    flow = dml.Workflow(f"w-{uuid.uuid4().hex}", trigger={"decay": name, "trial": name})
    state = flow.deployment("state", name=name)
    flow.set("copy", serving=state)
    flow.log(deployment=name, view="training", known_labels=True)
    run = remote.workflows.run(flow).wait()
    assert run.outputs("copy")["serving"] == deployment.serving
    assert len(remote.dataset(run.outputs("log")["dataset"])) == 199


def test_applying_a_trigger_that_cannot_fire_warns(remote):
    name = deploy(remote, id_column="id").name
    remote.deployments.deploy(f"{name}-quiet", f"{name}@1").wait()
    flow = dml.Workflow(name, trigger={"decay": f"{name}-quiet"})
    flow.set(n=1)
    with pytest.warns(dml.DMLWarning, match="trigger"):
        workflow = remote.workflows.apply(flow)
    assert [state["phase"] for state in workflow.trigger_states()] == ["blocked"]
    workflow.delete()


@pytest.mark.filterwarnings("ignore::dml.DMLWarning")
@pytest.mark.parametrize("library", ["lightgbm", "xgboost", "catboost"])
@pytest.mark.parametrize("metric", ["pinball", "tweedie_deviance"])
def test_an_imported_model_is_evaluated_by_its_own_loss(remote, library, metric):
    module = __import__(library)
    is_quantile = metric == "pinball"
    if library == "lightgbm":
        level = {"alpha": 0.8} if is_quantile else {"tweedie_variance_power": 1.3}
        model = module.LGBMRegressor(objective="quantile" if is_quantile else "tweedie", verbose=-1, **level)
    elif library == "xgboost":
        level = {"quantile_alpha": 0.8} if is_quantile else {"tweedie_variance_power": 1.3}
        model = module.XGBRegressor(objective="reg:quantileerror" if is_quantile else "reg:tweedie", **level)
    else:
        loss = "Quantile:alpha=0.8" if is_quantile else "Tweedie:variance_power=1.3"
        model = module.CatBoostRegressor(loss_function=loss, verbose=False, allow_writing_files=False)
    features = table()[["x", "z"]]
    model.set_params(n_estimators=20, learning_rate=0.1).fit(features, table()["y"])
    name = f"m-{uuid.uuid4().hex}"
    version = remote.registry.register(name, model, example=features, spec={"target": "y"})
    deployment = remote.deployments.deploy(name, version, log_predictions=True, id_column="id").wait()
    rows = table(seed=1)
    served = predict(deployment, rows)["prediction"]
    deployment.add_outcomes(rows)
    if is_quantile:
        expected = metrics.mean_pinball_loss(rows["y"], served, alpha=0.8)
    else:
        expected = metrics.mean_tweedie_deviance(rows["y"], served, power=1.3)
    assert deployment.quality().versions[0]["metrics"][metric] == pytest.approx(expected)
    assert f'metric = "{metric}"' in deployment.retrain(dry_run=True)[1]["source"]
