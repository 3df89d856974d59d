"""The estimators in code that was written for LightGBM's."""

import lightgbm
import numpy as np
import pandas as pd
import pytest
from dml import DMLWarning, _estimator_params
from dml.sklearn import DMLClassifier, DMLRegressor
from scipy import sparse, special
from sklearn.base import clone

RNG = np.random.default_rng(0)
X = RNG.integers(0, 6, (200, 3)).astype(float)
Y = X[:, 0] + RNG.normal(size=200)
COMMON = {
    "n_estimators": 3,
    "num_leaves": 4,
    "min_child_samples": 5,
    "reg_lambda": 0,
    "n_jobs": 1,
    "verbose": -1,
}


def test_parameters_and_sparse_input_mean_the_same_as_in_lightgbm(remote, monkeypatch):
    params = {"n_estimators": 3, "num_leaves": 3, "min_child_samples": 5, "reg_lambda": 30, "subsample": 0.5}
    peer = lightgbm.LGBMRegressor(**params, n_jobs=1, verbose=-1).fit(X, Y)
    model = DMLRegressor(cluster=remote, **peer.get_params()).fit(sparse.csr_matrix(X), Y)
    monkeypatch.setattr("dml._estimator_input.SPARSE_BATCH_CELLS", 400)
    assert model.predict(sparse.coo_array(X)) == pytest.approx(peer.predict(X), rel=1e-4)
    assert list(model.feature_importances_) == list(peer.feature_importances_)
    with pytest.raises(ValueError, match="over the limit"):
        model.fit(sparse.csr_matrix((200, 10**7)), Y)


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({"boosting_type": "dart"}, "only boosting_type="),
        ({"categorical_feature": [3]}, "no column"),
        ({"is_unbalance": True, "scale_pos_weight": 2}, "remove one"),
        ({"num_leaves": 3, "max_leaves": 4}, "same hyperparameter"),
        ({"class_weight": {"yes": 2}}, "the classes are"),
        ({"early_stopping_rounds": 2}, "needs an eval_set"),
        ({"early_stopping_rounds": 2, "effort": "best"}, "remove effort"),
    ],
)
def test_refused_parameters(params, message):
    with pytest.raises(ValueError, match=message):
        DMLClassifier(**params).fit(X, Y > 2)


@pytest.mark.parametrize("params", [{"class_weight": {1: 3}}, {"scale_pos_weight": 3}])
def test_class_weights_multiply_sample_weights(remote, params):
    rows = np.repeat([[0], [1]], 20, axis=0)
    model = DMLClassifier(cluster=remote, n_estimators=1, **params).fit(rows, [0, 1] * 20, [1, 0.5] * 20)
    assert model.predict_proba([[0]])[0] == pytest.approx([0.4, 0.6], abs=1e-3)


def test_the_eval_set_decides_when_to_stop(remote):
    model = DMLRegressor(cluster=remote, n_estimators=16, folds=2)
    # Each iteration removes a tenth of the residual, so this target is reached after six.
    shrunk = Y.mean() + (X[:, 0] - Y.mean()) * (1 - 0.9**6)
    model.fit(X, X[:, 0], eval_set=[(X.copy(), shrunk)], callbacks=[lightgbm.early_stopping(4)])
    assert (model.best_iteration_, model.n_estimators) == (6, 16)
    assert model.best_score_ == {"valid_0": {"l2": pytest.approx(np.mean((model.predict(X) - shrunk) ** 2))}}


@pytest.mark.parametrize(
    "params",
    [
        {"reg_alpha": 8},
        {"min_child_weight": 12},
        {"min_split_gain": 15},
        {"monotone_constraints": [-1, 0, 1]},
        {"is_unbalance": True},
    ],
    ids=str,
)
def test_regularization_agrees_with_lightgbm(remote, params):
    plain, peer = (lightgbm.LGBMClassifier(**COMMON, **each).fit(X, Y > 2) for each in ({}, params))
    assert plain.predict_proba(X) != pytest.approx(peer.predict_proba(X), abs=1e-3)
    if "is_unbalance" in params:
        # With `is_unbalance`, LightGBM starts from the unweighted prior.
        peer = lightgbm.LGBMClassifier(**COMMON, class_weight="balanced").fit(X, Y > 2)
    model = DMLClassifier(cluster=remote, **COMMON, **params).fit(X, Y > 2)
    assert model.predict_proba(X) == pytest.approx(peer.predict_proba(X), abs=1e-4)


@pytest.mark.parametrize(
    "params",
    [{"reg_alpha": 40, "reg_lambda": 100}, {"min_child_weight": 200}, {"min_split_gain": 150}],
    ids=str,
)
def test_weighted_regularization_agrees_with_lightgbm(remote, params):
    weights = np.linspace(0, 10, len(Y))
    plain, peer = (lightgbm.LGBMRegressor(**COMMON | each).fit(X, Y, weights) for each in ({}, params))
    assert plain.predict(X) != pytest.approx(peer.predict(X), abs=1e-3)
    model = DMLRegressor(cluster=remote, folds=2, **COMMON | params).fit(X, Y, weights)
    assert model.predict(X) == pytest.approx(peer.predict(X), abs=1e-4)


def test_penalties_under_their_own_names_stay_relative_to_the_mean_weight():
    params = {"l1_regularization": 2, "l2_regularization": 3}
    assert _estimator_params.for_weights(params, params, 5) == params


def test_penalties_on_a_rescaled_loss_warn():
    params = {"objective": "poisson", "reg_alpha": 1, "reg_lambda": 0}
    with pytest.warns(DMLWarning, match="retune reg_alpha$"):
        _estimator_params.translate(params, "gradient_boosting", "regression", ["a"], 99)


def test_early_stopping_and_contributions_agree_with_lightgbm(remote, monkeypatch):
    monkeypatch.setattr("dml._estimator._FIRST_TRIAL_ITERATIONS", 3)
    params = COMMON | {"n_estimators": 50, "learning_rate": 0.3}
    sets = [(X, Y), (X[:50], 0.7 * Y[:50] + 0.8)]
    peer, model = (
        each.fit(X, Y, eval_set=sets, eval_metric="mae", callbacks=[lightgbm.early_stopping(2)])
        for each in (lightgbm.LGBMRegressor(**params), DMLRegressor(cluster=remote, folds=2, **params))
    )
    assert 1 < model.best_iteration_ == peer.best_iteration_ < 10
    for name, curves in peer.evals_result_.items():
        assert model.best_score_[name] == pytest.approx(dict(peer.best_score_[name]), rel=1e-4)
        for metric, curve in curves.items():
            assert model.evals_result_[name][metric] == pytest.approx(curve, rel=1e-4)
    contributions = model.predict(X, num_iteration=model.best_iteration_, pred_contrib=True)
    assert contributions == pytest.approx(peer.predict(X, pred_contrib=True), abs=1e-3)
    with pytest.raises(ValueError, match="cannot shorten"):
        model.predict(X, num_iteration=1)


def test_regression_metrics_agree_with_lightgbm(remote):
    y = np.abs(Y)
    params = COMMON | {"metric": ["mape", "poisson", "gamma", "tweedie"]}
    sets = {"eval_X": (X[:50], X[50:]), "eval_y": (y[:50], y[50:]), "eval_sample_weight": [y[:50], None]}
    peer = lightgbm.LGBMRegressor(**params).fit(X, y, **sets)
    model = DMLRegressor(cluster=remote, folds=2, **params).fit(X, y, **sets)
    for name in ("valid_0", "valid_1"):
        assert model.best_score_[name] == pytest.approx(dict(peer.best_score_[name]), rel=1e-4)
    with pytest.raises(ValueError, match="both eval_X and eval_y"):
        model.fit(X, y, eval_X=X)


def test_all_classes_are_scored_and_explained(remote):
    y = np.array([2, 10, 33])[np.digitize(Y, [1.5, 3.5])]
    model = DMLClassifier(cluster=remote, num_class=3, **COMMON).fit(X, y, eval_X=X, eval_y=y)
    curve = model.evals_result_["training"]["multi_logloss"]
    assert curve[2:] == pytest.approx([model.best_score_["training"]["multi_logloss"]])
    cells = model.predict(X, pred_contrib=True).reshape(200, 3, 4)
    assert special.softmax(cells.sum(axis=2), axis=1) == pytest.approx(model.predict_proba(X))
    assert model.explain(X)[:, :, 2].values == pytest.approx(cells[:, 2, :3])


@pytest.mark.parametrize(("rows", "column"), [(X, 0), (pd.DataFrame(X, columns=list("abc")), "a")])
def test_categorical_features_have_no_order(remote, rows, column):
    stump = DMLClassifier(cluster=remote, n_estimators=1, num_leaves=2, learning_rate=1)
    y = X[:, 0] % 2
    assert stump.fit(rows, y, categorical_feature=[column]).score(rows.astype(int), y) == 1
    assert np.asarray(rows).dtype == float


@pytest.mark.parametrize("params", [{"num_leaves": 3}, {"subsample_freq": 5}])
def test_subsampling_that_differs_from_lightgbm_warns(params):
    with pytest.warns(DMLWarning, match="in every iteration"):
        _estimator_params.translate(params | {"subsample": 0.5}, "gradient_boosting", "regression", ["a"], 99)


def test_groups_do_not_leak_into_the_metrics(remote):
    groups = np.repeat(np.arange(60), 6)
    model = DMLRegressor("knn_regressor", n_neighbors=1, cluster=remote)
    assert model.fit(groups[:, None] / 7, Y[groups], groups=groups).metrics_["r2"] < 0.5


def test_hyperparameters_are_attributes(remote):
    model = DMLClassifier(n_estimators=1, cluster=remote)
    model.num_leaves = 2
    model = clone(model).fit(X, Y > 2, eval_set=(X, Y > 2), eval_metric=["auc", "logloss"])
    assert len(np.unique(model.predict_proba(X)[:, 1])) == 2 and model.best_score_["training"]["auc"] > 0.7
    assert (model.num_leaves, model.learning_rate) == (2, 0.1)
    names = {param["name"] for kind in remote.kinds() for param in kind["params"]}
    assert set(filter(str.isidentifier, names)) <= _estimator_params.NAMES


@pytest.mark.parametrize(("kind", "link"), [("logistic", special.expit), ("decision_tree", np.asarray)])
def test_shap_plots_the_second_class(remote, customers, kind, link):
    import shap

    rows = customers[0]
    model = DMLClassifier(kind, cluster=remote).fit(rows, np.where(rows.spend > 0.7, "a", "b"))
    explanation = model.explain(rows)
    total = explanation.base_values + explanation.values.sum(axis=1)
    assert link(total) == pytest.approx(model.predict_proba(rows)[:, 1], abs=1e-6)
    shap.plots.beeswarm(explanation, show=False)
    shap.plots.waterfall(explanation[0], show=False)


def test_a_training_predicts_with_its_selected_model(remote, customers):
    rows, y = customers
    training = remote.train(rows.assign(y=y), "y", "logistic").wait()
    assert list(training.predict(rows)["prediction"]) == list(y)
