"""Estimators fit one model, in this process or on a cluster, and validate it on demand."""

import copy
import multiprocessing
import os
import pickle
import signal
import threading
import time
import warnings

import dml
import numpy as np
import pandas as pd
import polars as pl
import pytest
import threadpoolctl
from dml import _estimator_fit
from dml.sklearn import DMLClassifier, DMLRegressor
from sklearn.base import clone
from sklearn.metrics import f1_score
from sklearn.utils import estimator_html_repr
from sklearn.utils.validation import check_is_fitted

RNG = np.random.default_rng(0)
X = RNG.normal(size=(400, 4))
Y = X[:, 0] + X[:, 1] * X[:, 2] + RNG.normal(size=400) / 2


@pytest.fixture
def runs(monkeypatch):
    """The number of folds of each training. Starting a cluster fails."""
    folds = []
    run = _estimator_fit.Job._run

    def counted(job, options, watch):
        folds.append(options["folds"])
        return run(job, options, watch)

    monkeypatch.setattr(_estimator_fit.Job, "_run", counted)
    monkeypatch.setattr("dml._local._spawn", None)
    return folds


def tables(customers):
    frame, _ = customers
    holes = np.where(X[:200] > 1, np.nan, X[:200])
    plain = frame.drop(columns="joined").assign(visits=np.arange(200) % 7, is_new=X[:200, 0] > 0, note="")
    return {
        "rows": holes,
        "columns": np.asfortranarray(holes),
        "plain": plain,
        "dates": frame,
        "polars": pl.from_pandas(plain),
        "infinite": pd.DataFrame(np.where(X[:200] > 2, np.inf, X[:200])),
    }


@pytest.mark.filterwarnings("ignore::dml.DMLWarning")
@pytest.mark.parametrize("name", ["rows", "columns", "plain", "dates", "polars", "infinite"])
@pytest.mark.parametrize("kind", [DMLClassifier, DMLRegressor])
def test_this_process_gives_the_results_of_a_cluster(remote, customers, kind, name):
    rows = tables(customers)[name]
    y = Y[:200] if kind is DMLRegressor else np.where(Y[:200] > 0, "up", "down")
    weights = np.linspace(0.5, 2, 200) if name in ("rows", "dates") else None
    own, other = (
        kind(n_estimators=5, subsample=0.7, cluster=cluster).fit(rows, y, weights)
        for cluster in (None, remote)
    )
    assert own._file() == other._file()
    assert list(own.feature_importances_) == list(other.feature_importances_)
    before = own.predict(rows)
    assert (own.model_id_, own.metrics_) == (other.model_id_, other.metrics_)
    assert own.model_file_ == other.model_file_
    assert [note["code"] for note in other.notes_ if note not in own.notes_] == []
    assert np.array_equal(own.predict(rows), before)
    with remote._workers.send("GET", f"/v1/models/{own.model_id_}/download") as answer:
        assert answer.read() == own.model_file_


def test_a_table_of_several_chunks_gives_the_model_of_a_cluster(remote):
    rows = RNG.normal(size=(11_000, 100))
    fits = (DMLRegressor("ridge", cluster=each).fit(rows, rows[:, 0]) for each in (None, remote))
    assert len({fit._file() for fit in fits}) == 1


def test_without_pyarrow_the_model_is_the_same(remote, customers, monkeypatch):
    for module in ("_tables", "_model_file", "_estimator_input", "_native_rows"):
        monkeypatch.setattr(f"dml.{module}.has_pyarrow", lambda: False)
    own, other = (DMLClassifier("logistic", cluster=each).fit(*customers) for each in (None, remote))
    assert own.model_file_ == other.model_file_


@pytest.mark.parametrize("is_remote", [False, True])
def test_validation_waits_for_its_first_use(remote, runs, is_remote):
    rows, y = X.copy(), Y.copy()
    model = DMLRegressor(n_estimators=10, cluster=remote if is_remote else None).fit(rows, y)
    rows[:] = y[:] = 0
    predicted = model.predict(X)
    check_is_fitted(model)
    _ = (clone(model), repr(model), dir(model), estimator_html_repr(model), model.feature_importances_)
    assert runs == [0]
    saved = pickle.dumps(model)
    assert X[7, 1].tobytes() not in saved and "_unvalidated_" not in vars(model)
    eager = remote.train(pd.DataFrame(X).add_prefix("x").assign(target=Y), "target", eager_model(), folds=5)
    for each in (model, pickle.loads(saved)):
        assert (each.model_id_, each.metrics_) == (eager.wait().best.id, eager.best.metrics)
        assert np.array_equal(each.predict(X), predicted)
        assert each.predict_interval(X).shape == (400, 2)
    assert runs == [0, 5]


@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy])
@pytest.mark.parametrize(("kind", "y"), [(DMLRegressor, Y), (DMLClassifier, Y > 0)])
def test_copies_train_nothing_and_share_one_validation(runs, duplicate, kind, y):
    model = kind(n_estimators=5, folds=3).fit(X, y)
    first, second = duplicate(model), duplicate(model)
    assert np.array_equal(first.predict(X), model.predict(X)) and runs == [0]
    model.fit(X[:100], y[:100])
    assert first.metrics_["rows"] == 400 and runs == [0, 0, 3]
    first.metrics_.clear()
    loaded = pickle.loads(pickle.dumps(second))
    assert runs == [0, 0, 3] and loaded.metrics_ == kind(n_estimators=5, folds=3).fit(X, y).metrics_


def test_a_slow_pickle_says_so_once(monkeypatch):
    def warned(**params):
        model = DMLRegressor("ridge", **params).fit(X, Y)
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            pickle.dumps(model)
        return [(each.message.code, "folds=0" in str(each.message), each.filename) for each in caught]

    monkeypatch.setattr("dml._estimator_validation._slow_pickle_notes", [])
    monkeypatch.setattr("dml._estimator_validation.SLOW_SECONDS", 600)
    assert warned() == []
    monkeypatch.setattr("dml._estimator_validation.SLOW_SECONDS", 0)
    assert [warned(folds=0), warned(), warned()] == [[], [("slow-pickle", True, __file__)], []]


def eager_model():
    return {"kind": "gradient_boosting", "params": {"n_estimators": 10}}


def test_a_cluster_runs_one_fit_for_zero_folds(remote):
    table = pd.DataFrame(X).add_prefix("x").assign(y=Y)
    best = remote.train(table, "y", "ridge", folds=0).wait().best
    assert best.metrics == {} and next(iter(best.feature_importance)) == "x0"
    validated = remote.train(table, "y", "ridge", folds=2).wait().best
    assert best.predict(table).equals(validated.predict(table))
    with pytest.raises(dml.Problem, match="bad-folds"):
        remote.train(table, "y", "ridge", folds=0, effort="default")


def test_registering_a_regressor_includes_its_intervals(remote):
    remote.registry.register("fitted-once", DMLRegressor("ridge").fit(X, Y))
    assert "lower" in remote.model("fitted-once@1").predict(pd.DataFrame(X).add_prefix("x"), interval=0.9)


def test_validation_outlives_the_cluster():
    with dml.local() as cluster:
        model = DMLClassifier("logistic", cluster=cluster).fit(X, Y > 0)
    assert pickle.loads(pickle.dumps(model)).metrics_["accuracy"] > 0.6


def test_a_failed_validation_leaves_a_pickle_without_rows():
    model = DMLRegressor("ridge").fit(X, Y, groups=np.arange(400) % 2)
    with pytest.raises(ValueError, match="folds"):
        _ = model.metrics_
    with pytest.warns(dml.DMLWarning, match="no metrics"):
        loaded = pickle.loads(pickle.dumps(model))
    assert np.array_equal(loaded.predict(X), model.predict(X)) and not hasattr(loaded, "metrics_")


def test_a_few_rows_with_integer_weights_have_intervals():
    model = DMLRegressor("ridge").fit(X[:4], Y[:4], sample_weight=[9, 9, 9, 9])
    lower, upper = model.predict_interval(X[:4]).T
    assert (lower < upper).all()


@pytest.mark.parametrize("params", [{"effort": "default"}, {"threshold": "f1"}], ids=str)
def test_zero_folds_refuse_what_needs_validation(params):
    with pytest.raises(ValueError, match="2 folds or more"):
        DMLClassifier(folds=0, **params).fit(X, Y > 0)


def test_early_stopping_scores_the_predictions_of_the_model():
    amounts = np.exp(2 * Y)
    model = DMLRegressor(n_estimators=30, eta=0.5).fit(X[:200], amounts[:200], eval_set=[(X, amounts)])
    assert model.predict(X, raw_score=True).min() < 0 == model.predict(X).min()
    assert model.evals_result_["valid_0"]["l2"][-1] == pytest.approx(model.best_score_["valid_0"]["l2"])


def test_each_warning_is_issued_once():
    rows = pd.DataFrame({"leak": 2 * Y, "x": X[:, 3], "customer_id": RNG.permutation(5000)[:400]})
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        model = DMLRegressor("linear").fit(rows, Y)
        assert [each.message.code for each in caught] == ["target-leakage", "identifier-column"]
        assert {"identifier-column", "target-leakage"} <= {note["code"] for note in model.notes_}
    assert [each.message.code for each in caught] == ["target-leakage", "identifier-column"]
    assert {each.filename for each in caught} == {__file__}


@pytest.mark.parametrize("y", [Y > 0, np.digitize(Y, [-1, 1])], ids=["binary", "multiclass"])
def test_early_stopping_is_one_fit_that_the_eval_set_only_shortens(remote, runs, y):
    params = {"n_estimators": 500, "learning_rate": 0.3, "subsample": 0.8, "early_stopping_rounds": 3}
    sets = [(X[300:], y[300:])]
    model = DMLClassifier(**params).fit(X[:300], y[:300], eval_set=sets)
    (curve,) = model.evals_result_["valid_0"].values()
    assert runs == [0] and len(curve) - 3 == model.best_iteration_ == model.n_iter_ == np.argmin(curve) + 1
    plain = DMLClassifier(**params | {"n_estimators": model.n_iter_, "early_stopping_rounds": None})
    assert model.model_file_ == plain.fit(X[:300], y[:300]).model_file_
    assert model.model_id_ == plain.model_id_
    other = DMLClassifier(cluster=remote, keep=True, **params).fit(X[:300], y[:300], eval_set=sets)
    assert (other.model_file_, other.evals_result_) == (model.model_file_, model.evals_result_)


def test_early_stopping_precedes_a_tuned_threshold(runs):
    model = DMLClassifier(threshold="f1", n_estimators=500, early_stopping_rounds=3)
    model.fit(X[:300], Y[:300] > 1, eval_set=[(X[300:], Y[300:] > 1)])
    assert runs == [0, 2] and model.n_iter_ == model.best_iteration_ < 100 and 0 < model.threshold_ < 1


def test_other_threads_run_and_can_interrupt_a_fit():
    rows = RNG.normal(size=(20_000, 20))
    model = DMLRegressor(n_estimators=10_000, max_leaves=255, n_jobs=1)
    # A shell starts background jobs with the signal ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    threading.Timer(0.3, os.kill, (os.getpid(), signal.SIGINT)).start()
    start = time.monotonic()
    with pytest.raises(KeyboardInterrupt):
        model.fit(rows, RNG.normal(size=20_000))
    assert time.monotonic() - start < 10 and not hasattr(model, "model_id_")


def test_the_thread_limits_apply(monkeypatch):
    limits = []
    table = dml._native.Table
    monkeypatch.setattr("dml._native.Table", lambda *args: limits.append(args[-1]) or table(*args))
    files = {DMLClassifier(n_estimators=3, **each).fit(X, Y > 0).model_file_ for each in LIMITS}
    with threadpoolctl.threadpool_limits(1):
        DMLClassifier(n_estimators=3).fit(X, Y > 0)
    assert len(files) == 1 and limits == [3, 2, 0, int(os.cpu_count() > 1)]


LIMITS = [{"n_jobs": 3}, {"num_threads": 2}, {}]


def fit_in_child(_):
    return DMLClassifier(n_estimators=3).fit(X, Y > 0).model_file_


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_a_forked_process_fits():
    expected = fit_in_child(None)
    with multiprocessing.get_context("fork").Pool(1) as pool:
        assert pool.map_async(fit_in_child, [None]).get(60) == [expected]


@pytest.mark.parametrize(
    "weights", [{"scale_pos_weight": 20}, {"is_unbalance": True}, {"class_weight": {True: 20}}], ids=str
)
def test_class_weights_change_only_the_fit(weights):
    rng = np.random.default_rng(1)
    rows = rng.normal(size=(12_000, 2))
    y = 2 * rows[:, 0] + rng.logistic(size=12_000) > 4.5
    model = DMLClassifier(threshold="f1", n_estimators=20, num_leaves=4, **weights).fit(rows[:4000], y[:4000])
    assert model.predict_proba(rows)[:, 1].mean() > 2 * y.mean()
    assert model.metrics_["f1"] == pytest.approx(f1_score(y[4000:], model.predict(rows[4000:])), abs=0.1)


def test_a_callers_own_attributes_are_no_hyperparameters():
    model = DMLRegressor(n_estimators=3)
    model.metrics = {"rmse": 1.0}
    assert "metrics" not in model.fit(X, Y).get_params()
    assert model.set_params(seed=3).get_params()["seed"] == 3


def test_the_metric_is_that_of_a_training(remote):
    skewed = np.exp(Y)
    # In LightGBM, the metric only reports.
    assert "objective" not in DMLRegressor(n_estimators=3, metric="mae").fit(X, skewed)._fitted_params_
    selected = DMLRegressor(None, metric="mae", budget=0.01).fit(X, skewed)
    assert selected._fitted_params_["dml.metric"] == "mae"
    labels = np.where(Y > -1, "yes", "rare")
    tuned = DMLClassifier("logistic", metric="f1").fit(X, labels)
    assert list(tuned.predict(X)) == list(dml.load(tuned.model_file_).predict(X))
    assert tuned.threshold_ is not None
    classes = np.digitize(Y, [-2, 2])
    weighted = DMLClassifier("logistic", metric="balanced_accuracy").fit(X, classes)
    assert list(weighted.predict(X)) == list(dml.load(weighted.model_file_).predict(X))
    assert (weighted.predict(X) != weighted.predict_proba(X).argmax(axis=1)).any()


@pytest.mark.parametrize(("rows", "column"), [(X, 0), (pd.DataFrame(X, columns=list("abcd")), "a")])
def test_monotone_refers_to_the_second_class(rows, column):
    model = DMLClassifier(n_estimators=10, monotone={column: "up"}).fit(rows, np.where(Y > -1, "z", "a"))
    grid = rows[:50] * 0 + np.outer(np.linspace(-3, 3, 50), [1, 0, 0, 0])
    steps = np.diff(model.predict_proba(grid)[:, 1])
    assert steps.min() >= 0 < steps.max()
