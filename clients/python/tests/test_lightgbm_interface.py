"""The estimators in code that was written for LightGBM's."""

import lightgbm
import numpy as np
import pytest
from dml import _estimator_params
from dml.sklearn import DMLClassifier, DMLRegressor
from scipy import sparse, special
from sklearn.base import clone

RNG = np.random.default_rng(0)
X = RNG.integers(0, 6, (200, 3)).astype(float)
Y = X[:, 0] + RNG.normal(size=200)


def test_parameters_and_sparse_input_mean_the_same_as_in_lightgbm(remote, monkeypatch):
    params = {"n_estimators": 3, "num_leaves": 3, "min_child_samples": 5, "reg_lambda": 30, "subsample": 0.5}
    peer = lightgbm.LGBMRegressor(**params, importance_type="gain", n_jobs=1, verbose=-1).fit(X, Y)
    model = DMLRegressor(cluster=remote, **peer.get_params()).fit(sparse.csr_matrix(X), Y)
    monkeypatch.setattr("dml._estimator_input.SPARSE_BATCH_CELLS", 400)
    assert model.predict(sparse.coo_array(X)) == pytest.approx(peer.predict(X), rel=1e-4)
    with pytest.raises(ValueError, match="over the limit"):
        model.fit(sparse.csr_matrix((200, 10**7)), Y)


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({"reg_alpha": 1}, "only reg_alpha=0"),
        ({"num_leaves": 3, "max_leaves": 4}, "same hyperparameter"),
        ({"class_weight": {"yes": 2}}, "the classes are"),
        ({"early_stopping_rounds": 2}, "needs an eval_set"),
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


def test_groups_do_not_leak_into_the_metrics(remote):
    groups = np.repeat(np.arange(60), 6)
    model = DMLRegressor("knn_regressor", n_neighbors=1, cluster=remote)
    assert model.fit(groups[:, None] / 7, Y[groups], groups=groups).metrics_["r2"] < 0.5


def test_hyperparameters_are_attributes(remote):
    model = DMLClassifier(n_estimators=1, cluster=remote)
    model.num_leaves = 2
    model = clone(model).fit(X, Y > 2, eval_set=(X, Y > 2), eval_metric=["auc", "logloss"])
    assert len(np.unique(model.predict_proba(X)[:, 1])) == 2 and model.best_score_["valid_0"]["auc"] > 0.7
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
