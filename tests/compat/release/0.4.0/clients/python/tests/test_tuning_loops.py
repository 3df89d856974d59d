"""Tuning loops that were written for LightGBM or HistGradientBoosting."""

import lightgbm
import numpy as np
import optuna
import pandas as pd
import pytest
from dml import DMLWarning
from dml.sklearn import DMLClassifier, DMLRegressor
from scipy import special
from sklearn import metrics
from sklearn.ensemble import HistGradientBoostingClassifier, HistGradientBoostingRegressor
from sklearn.model_selection import GridSearchCV
from sklearn.pipeline import Pipeline
from sklearn.preprocessing import StandardScaler

RNG = np.random.default_rng(0)
X = RNG.integers(0, 6, (400, 3)).astype(float)
Y = X[:, 0] + X[:, 1] * X[:, 2] / 5 + RNG.normal(size=400)
LABELS = np.where(Y > 4, "yes", "no")
COMMON = {"n_estimators": 5, "num_leaves": 4, "min_child_samples": 5, "reg_lambda": 0, "verbose": -1}


def test_an_optuna_study_finds_what_it_finds_for_lightgbm():
    def study(kind):
        def objective(trial):
            model = kind(
                objective="binary",
                metric="binary_logloss",
                n_estimators=200,
                num_leaves=trial.suggest_int("num_leaves", 2, 6),
                learning_rate=trial.suggest_float("learning_rate", 0.05, 0.5, log=True),
                lambda_l2=trial.suggest_float("lambda_l2", 0.1, 10, log=True),
                feature_pre_filter=False,
                min_data_in_leaf=1,
                num_threads=1,
                seed=7,
                verbosity=-1,
            )
            stopping = lightgbm.early_stopping(5, verbose=False)
            model.fit(X[:320], LABELS[:320], eval_set=[(X[320:], LABELS[320:])], callbacks=[stopping])
            return model.best_score_["valid_0"]["binary_logloss"]

        search = optuna.create_study(sampler=optuna.samplers.RandomSampler(0))
        search.optimize(objective, n_trials=4)
        return [trial.value for trial in search.trials]

    assert study(DMLClassifier) == pytest.approx(study(lightgbm.LGBMClassifier), rel=0.03)


def test_a_parallel_search_tunes_a_pipeline():
    pipeline = Pipeline([("scale", StandardScaler()), ("model", DMLRegressor(eta=0.3, cluster="local"))])
    grid = {"model__max_iter": [1, 20], "model__max_leaf_nodes": [2, 6]}
    search = GridSearchCV(pipeline, grid, cv=2, n_jobs=2, error_score="raise").fit(X, Y)
    assert search.best_params_["model__max_iter"] == search.best_estimator_[-1].n_iter_ == 20
    assert len(set(search.cv_results_["mean_test_score"])) == 4 and search.score(X, Y) > 0.7


def test_aliases_give_the_same_model():
    own = {"learning_rate": 0.3, "n_estimators": 4, "colsample_bytree": 0.5}
    aliases = {"eta": 0.3, "num_boost_round": 4, "sub_feature": 0.5, "nthread": 1, "boosting": "gbdt"}
    same, seeded, other = (
        DMLClassifier(**params).fit(X, LABELS).model_file_
        for params in (own | {"random_state": 3}, aliases | {"seed": 3}, aliases)
    )
    assert same == seeded != other


@pytest.mark.parametrize(
    "params", [{}, {"max_leaf_nodes": None}, {"loss": "poisson"}, {"monotonic_cst": [0, -1, 0]}], ids=str
)
def test_the_parameters_of_scikit_learn_mean_the_same(params):
    y = np.abs(Y)
    peer = HistGradientBoostingRegressor(**{"max_iter": 4, "max_leaf_nodes": 3} | params).fit(X, y)
    model = DMLRegressor(**peer.get_params()).fit(X, y)
    assert model.predict(X) == pytest.approx(peer.predict(X), rel=0.03)


def test_the_validation_set_of_scikit_learn_stops_boosting():
    params = HistGradientBoostingClassifier(early_stopping=True, learning_rate=0.5).get_params()
    model = DMLClassifier(**params).fit(X[:300], LABELS[:300], X_val=X[300:], y_val=LABELS[300:])
    assert len(model.evals_result_["valid_0"]["binary_logloss"]) == model.n_iter_ + 10


@pytest.mark.parametrize(
    "params",
    [
        {"drop_rate": 0.1},
        {"device": "gpu"},
        {"warm_start": True},
        {"interaction_cst": "pairwise"},
        {"loss": len},
    ],
    ids=lambda params: next(iter(params)),
)
def test_other_parameters_are_refused_by_name(params):
    with pytest.raises(ValueError, match=next(iter(params))):
        DMLRegressor(**params).fit(X, Y)


def test_raw_scores_and_feature_names_agree_with_lightgbm():
    for rows in (X, pd.DataFrame(X, columns=list("abc"))):
        peer, model = (each(**COMMON).fit(rows, LABELS) for each in (lightgbm.LGBMClassifier, DMLClassifier))
        assert model.predict(rows, raw_score=True) == pytest.approx(
            peer.predict(rows, raw_score=True), abs=1e-3
        )
        assert model.feature_name_ == peer.feature_name_
    # The model orders these labels as numbers, and scikit-learn as strings.
    for classes in (["10", "9"], ["10", "9", "100"]):
        model = DMLClassifier(**COMMON).fit(X, np.array(classes)[X[:, 0].astype(int) % len(classes)])
        raw = model.predict_proba(X, raw_score=True)
        raw = np.column_stack([0 * raw, raw]) if raw.ndim == 1 else raw
        assert special.softmax(raw, axis=1) == pytest.approx(model.predict_proba(X))
    counts = DMLRegressor(objective="poisson", **COMMON).fit(X, np.abs(Y))
    assert np.exp(counts.predict(X, raw_score=True)) == pytest.approx(counts.predict(X))
    with pytest.raises(ValueError, match="raw_score"):
        DMLRegressor("ridge").fit(X, Y).predict(X, raw_score=True)


def test_callable_and_weighted_metrics_agree_with_lightgbm():
    def brier(y, p, weights):
        return "brier", metrics.brier_score_loss(y, p, sample_weight=weights), False

    def margins(y, p):
        return [("hit", p[y == 1].mean(), True), ("miss", p[y == 0].mean(), False)]

    options = {
        "eval_set": [(X[300:], LABELS[300:])],
        "eval_sample_weight": [RNG.random(100)],
        "eval_metric": [brier, "auc", "average_precision", "binary_error", margins],
    }
    peer, model = (
        each(**COMMON).fit(X[:300], LABELS[:300], **options)
        for each in (lightgbm.LGBMClassifier, DMLClassifier)
    )
    assert list(model.evals_result_["valid_0"]) == list(peer.evals_result_["valid_0"])
    for name, curve in peer.evals_result_["valid_0"].items():
        assert model.evals_result_["valid_0"][name] == pytest.approx(curve, rel=1e-3), name
        assert model.best_score_["valid_0"][name] == pytest.approx(curve[-1], rel=1e-3), name


def test_a_callable_metric_alone_stops_boosting_and_its_errors_propagate():
    values = iter([1, 3, 2, 2, 3])
    model = DMLRegressor(metric="None", early_stopping_rounds=2)
    model.fit(X, Y, eval_set=[(X.copy(), Y)], eval_metric=lambda y, p: ("given", next(values), True))
    assert (model.best_iteration_, model.evals_result_) == (2, {"valid_0": {"given": [1, 3, 2, 2]}})
    with pytest.raises(ZeroDivisionError):
        model.fit(X, Y, eval_set=[(X.copy(), Y)], eval_metric=lambda y, p: 1 / 0)


HELD_OUT = {"eval_set": [(X[320:], np.exp(Y[320:] / 2))]}


@pytest.mark.parametrize(("metric", "name"), [("rmsle", "rmsle"), ("poisson_deviance", "poisson")])
def test_early_stopping_follows_the_loss_that_a_metric_implies(metric, name):
    y = np.exp(Y / 2)
    model = DMLRegressor(metric=metric, n_estimators=300, early_stopping_rounds=5)
    curves = model.fit(X[:320], y[:320], **HELD_OUT).evals_result_["valid_0"]
    assert list(curves) == [name] and model.best_iteration_ == np.argmin(curves[name]) + 1
    if metric == "rmsle":
        expected = metrics.root_mean_squared_log_error(y[320:], model.predict(X[320:]))
        assert min(curves[name]) == pytest.approx(expected)


def test_tol_applies_to_a_validation_set():
    def iterations(tol):
        model = DMLRegressor(early_stopping=True, tol=tol, max_iter=200)
        return model.fit(X[:320], Y[:320], X_val=X[320:], y_val=Y[320:]).best_iteration_

    assert iterations(100.0) == 1 < iterations(1e-7)


@pytest.mark.parametrize("labels", [("10", "2"), ("1", "2"), ("-1", "-2")])
def test_a_monotone_constraint_refers_to_the_second_class(labels):
    y = np.where(Y > 4, labels[1], labels[0])
    model = DMLClassifier(monotone_constraints=[1, 0, 0], n_estimators=20).fit(X, y)
    rising = model.predict_proba([[value, 3, 3] for value in range(6)])[:, 1]
    assert tuple(model.classes_) == labels and (np.diff(rising) >= 0).all() and rising[-1] > rising[0] + 0.3


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (
            {"eval_sample_weight": [np.ones(320)]},
            "a finite number for each of the 80",
        ),
        ({"eval_sample_weight": [np.full(80, np.nan)]}, "a finite number for each of the 80"),
        ({"eval_sample_weight": [2.0]}, "a finite number for each of the 80"),
        ({"eval_metric": lambda y, predicted: ("own", np.nan, False)}, "'own', which is NaN"),
        ({"eval_metric": lambda y, predicted: ("l2", 1.0, False)}, "repeat a name"),
    ],
)
def test_scores_that_cannot_select_an_iteration_are_refused(arguments, message):
    with pytest.raises(ValueError, match=message):
        DMLRegressor(early_stopping_rounds=3).fit(X[:320], Y[:320], **HELD_OUT, **arguments)


def test_validation_weights_may_be_a_column():
    weights = np.linspace(1, 9, 80)
    held_out = {"eval_set": [(X[320:], LABELS[320:])], "eval_sample_weight": [weights[:, None]]}
    model = DMLClassifier(metric="auc", n_estimators=5).fit(X[:320], LABELS[:320], **held_out)
    scores = model.predict_proba(X[320:])[:, 1]
    expected = metrics.roc_auc_score(LABELS[320:], scores, sample_weight=weights)
    assert model.best_score_["valid_0"]["auc"] == pytest.approx(expected)


def test_conflicting_seeds_and_rounds_are_reported():
    with pytest.warns(DMLWarning, match="seed=7 overrides random_state=3"):
        DMLRegressor(seed=7, random_state=3, n_estimators=1).fit(X, Y)
    with pytest.raises(ValueError, match="different rounds"):
        DMLRegressor(early_stopping=50, early_stopping_rounds=5).fit(X, Y, **HELD_OUT)
