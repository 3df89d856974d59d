"""The estimators with data frames, searches, pickles, credentials and embedded clusters."""

import os
import pickle
import subprocess

import dml
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from dml.sklearn import DMLClassifier, DMLRegressor
from sklearn.base import clone
from sklearn.ensemble import AdaBoostClassifier
from sklearn.exceptions import NotFittedError
from sklearn.model_selection import GridSearchCV, cross_val_score, cross_validate
from sklearn.utils import estimator_html_repr
from sklearn.utils.estimator_checks import check_dataframe_column_names_consistency


def contents(cluster):
    return {
        each.id for listing in (cluster.datasets, cluster.trainings, cluster.models) for each in listing()
    }


@pytest.mark.parametrize("convert", [pd.DataFrame, pl.from_pandas, pa.table])
def test_frames_with_strings_dates_and_missing_values(remote, customers, convert):
    X, y = customers
    fitted = DMLClassifier(cluster=remote, n_estimators=20).fit(convert(X), y)
    assert list(fitted.predict(convert(X))) == list(y)
    assert list(fitted.feature_names_in_) == list(X.columns)
    assert fitted.feature_importances_[0] > 0.99 and fitted.feature_importances_.sum() == pytest.approx(1)
    view = remote.model(fitted.model_id_).view
    assert (view["target"], view["classes"]) == ("churn", ["left", "stayed"])
    types = {feature["name"]: feature["type"] for feature in view["features"]}
    assert types == {"plan": "text", "region": "text", "joined": "datetime", "spend": "float"}


def test_arrays_and_lists_of_mixed_types(remote, customers, encoding):
    X, y = customers
    for rows in (X.to_numpy(), X[["plan", "spend"]].to_numpy().tolist()):
        fitted = DMLClassifier(kind="logistic", cluster=remote).fit(rows, y)
        assert list(fitted.predict(rows)) == list(y)
        assert remote.model(fitted.model_id_).view["features"][-1]["type"] == "float"


def test_column_names_are_checked(remote):
    check_dataframe_column_names_consistency("DMLRegressor", DMLRegressor(kind="ridge", cluster=remote))


@pytest.mark.parametrize(
    "labels",
    [("1.1", "1.10"), ("", " ", "NA"), ("a", "A"), (2, 10, -1), (1.0, 0.0), (True, False), (2**62, 1)],
)
def test_any_labels_and_column_names(remote, encoding, labels):
    codes = np.arange(30) % len(labels)
    X = pd.DataFrame({"target": 0, "a": 1, "A": codes, "": 2, "x2": 3})
    y = np.array(labels)[codes]
    fitted = DMLClassifier(kind="decision_tree", cluster=remote).fit(X, y)
    assert fitted.predict(X).dtype == y.dtype and list(fitted.predict(X)) == list(y)
    assert list(fitted.feature_importances_) == [0, 0, 1, 0, 0]


def test_sample_weights(remote):
    X = np.tile([[0.0], [1.0]], (40, 1))
    y = np.repeat([0.0, 10.0], 40) + X[:, 0]
    for weights in ([1, 4], [0.5, 2.0], [10_000, 40_000]):
        fitted = DMLRegressor(kind="linear", cluster=remote).fit(X, y, sample_weight=np.repeat(weights, 40))
        assert fitted.predict([[0.0]]) == pytest.approx([8])
    boosted = AdaBoostClassifier(
        DMLClassifier(kind="decision_tree", max_depth=1, cluster=remote), n_estimators=8
    )
    line = np.arange(60.0).reshape(-1, 1)
    assert boosted.fit(line, abs(line[:, 0] - 30) < 10).score(line, abs(line[:, 0] - 30) < 10) == 1


def test_repeated_rows_do_not_leak_into_the_metrics(remote):
    rng = np.random.default_rng(0)
    tree = DMLClassifier(kind="decision_tree", cluster=remote)
    tree.fit(rng.random((200, 2)), rng.integers(2, size=200), sample_weight=np.full(200, 4))
    assert tree.metrics_["accuracy"] < 0.7


def test_a_parallel_search_sets_hyperparameters_and_leaves_nothing():
    X = np.random.default_rng(0).random((200, 2))
    y = (X[:, 0] > 0.3) & (X[:, 1] > 0.3)
    cluster = dml.local()
    grid = {"max_depth": [1, None], "params__min_samples_leaf": [1, 100]}
    estimator = DMLClassifier(kind="decision_tree", cluster=cluster)
    search = GridSearchCV(estimator, grid, cv=2, n_jobs=2, error_score="raise").fit(X, y)
    assert search.best_params_ == {"max_depth": None, "params__min_samples_leaf": 1}
    assert search.best_estimator_.get_params()["min_samples_leaf"] == 1 and search.score(X, y) == 1
    assert contents(cluster) == set()


def test_cross_validation_spares_an_identical_training(customers):
    X, y = customers
    cluster = dml.local()
    kept = DMLClassifier(n_estimators=5, subsample=0.5).fit(X, y)
    before = contents(cluster)
    assert kept.model_id_ in before
    everything = [(np.arange(200), np.arange(200))]
    (fitted,) = cross_validate(kept, X, y, cv=everything, return_estimator=True)["estimator"]
    assert np.array_equal(fitted.predict_proba(X), kept.predict_proba(X))
    DMLClassifier(kind="logistic", keep=False).fit(X, y)
    assert contents(cluster) == before
    assert clone(DMLClassifier(kind="logistic", keep=True)).fit(X, y).model_id_ in contents(cluster)


def test_failed_and_interrupted_fits_leave_nothing(customers, monkeypatch):
    X, y = customers
    cluster = dml.local()
    estimator = DMLClassifier(max_dept=3, keep=False)
    with pytest.raises(ValueError, match="no hyperparameter 'max_dept'"):
        estimator.fit(X, y)
    with pytest.raises(NotFittedError):
        estimator.predict(X)

    def interrupt(_):
        raise KeyboardInterrupt

    monkeypatch.setattr(dml.Training, "wait", interrupt)
    with pytest.raises(KeyboardInterrupt):
        DMLClassifier(n_estimators=10_000, keep=False).fit(X, y)
    assert contents(cluster) == set()


def test_joblib_workers_start_their_own_clusters_and_report_errors(customers):
    X, y = customers
    estimator = DMLClassifier(kind="logistic", cluster="local")
    assert list(cross_val_score(estimator, X, y, cv=2, n_jobs=2)) == [1, 1]
    with pytest.raises(dml.Problem) as raised:
        cross_val_score(estimator.set_params(C=-1), X, y, cv=2, n_jobs=2, error_score="raise")
    assert raised.value.status == 422 and "C" in raised.value.detail


def test_exceptions_can_be_pickled():
    problem = dml.Problem(422, {"code": "ragged-row", "detail": "too short", "row": 2, "column": "b"})
    for error in (problem, dml.NoAnswer("silent"), dml.TrainingFailed("why"), dml.ProgramError("absent")):
        copy = pickle.loads(pickle.dumps(error))
        assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


def test_a_pickle_predicts_after_the_cluster_is_gone(customers, encoding):
    X, y = customers
    with dml.local() as cluster:
        fitted = DMLClassifier(cluster=cluster, n_estimators=10).fit(X, y)
        expected = cluster.model(fitted.model_id_).predict(X).filter(like="probability_")
    loaded = pickle.loads(pickle.dumps(fitted))
    assert np.array_equal(loaded.predict_proba(X), expected)
    with pytest.raises(ValueError, match="column 'spend'"):
        loaded.predict(X.assign(spend="much"))


def test_a_fit_without_any_cluster_leaves_no_process(customers):
    X, y = customers
    assert DMLClassifier(kind="logistic").fit(X, y).score(X, y) == 1
    assert dml._local._running == []


def test_the_pure_client_predicts_on_any_cluster(remote, customers, encoding, request):
    X, y = customers
    fitted = DMLClassifier(kind="logistic").fit(X, y)
    expected = fitted.predict_proba(X)
    request.getfixturevalue("without_program")
    with pytest.raises(dml.ProgramError, match="no cluster is running"):
        fitted.predict(X)
    before = contents(remote)
    assert np.array_equal(fitted.set_params(cluster=remote).predict_proba(X), expected)
    assert contents(remote) == before
    fitted.model_file_ = fitted.model_file_[:-1]
    with pytest.raises(dml.Problem) as raised:
        fitted.predict(X)
    assert raised.value.code == "bad-model"


def test_the_pure_client_survives_the_deletion_of_its_training(remote, customers, without_program):
    X, y = customers
    fitted = DMLClassifier(kind="logistic", C=0.123, cluster=remote).fit(X, y)
    expected = fitted.predict_proba(X)
    remote.training(remote.model(fitted.model_id_).view["training"]).delete()
    assert np.array_equal(pickle.loads(pickle.dumps(fitted)).predict_proba(X), expected)


def test_a_pickle_of_release_0_1_0_still_predicts(remote):
    rows = [{"x0": float(n % 2), "target": f"class {n % 2:06}"} for n in range(20)]
    model = remote.train(rows, "target", "logistic").wait(120).best
    state = dict(kind="logistic", params=None, folds=2, random_state=0, cluster=os.environ["DML_TEST_URL"])
    state |= dict(model_id_=model.id, n_features_in_=1, classes_=np.array(["no", "yes"]))
    old = DMLClassifier.__new__(DMLClassifier)
    old.__setstate__(state)
    assert list(old.predict([[1], [0]])) == ["yes", "no"]
    assert clone(old).kind == "logistic"


def test_tokens_and_certificates(customers, tmp_path):
    X, y = customers
    program = os.environ["DML_PROGRAM"]
    subprocess.run([program, "cluster", "init", "--out", tmp_path], check=True, capture_output=True)
    url = dml.local(options=["--identity", str(tmp_path / "cluster.pem")]).url
    admin, ca = tmp_path / "admin.pem", tmp_path / "ca.pem"
    add_token = [program, "--cluster", url, "--identity", admin, "token", "add", "test", "--scope", "write"]
    token = subprocess.run(add_token, check=True, capture_output=True, text=True).stdout.strip()

    with pytest.raises(dml.Problem) as raised:
        DMLClassifier(cluster=url, ca=ca).fit(X, y)
    assert raised.value.status == 401
    assert DMLClassifier(kind="logistic", cluster=url, identity=admin).fit(X, y).score(X, y) == 1
    for options in (
        {"cluster": url, "token": token, "ca": ca},
        {"cluster": dml.Cluster(url, token=token, ca=ca)},
    ):
        estimator = DMLClassifier(kind="logistic", **options)
        assert pickle.loads(pickle.dumps(clone(estimator))).fit(X, y).score(X, y) == 1
        assert token not in repr(estimator) + estimator_html_repr(estimator)
        assert token.encode() not in pickle.dumps(estimator.fit(X, y))
