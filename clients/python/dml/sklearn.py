"""Estimators of scikit-learn that learn on a cluster. Needs NumPy and scikit-learn.

A fit uploads the rows, trains one kind of model on all of them, and keeps its name; a prediction asks the cluster. Trained
again on the same rows with the same parameters, nothing is computed twice.
"""

from __future__ import annotations

from typing import Any

import numpy as np
from sklearn.base import BaseEstimator, ClassifierMixin, RegressorMixin
from sklearn.utils.multiclass import check_classification_targets
from sklearn.utils.validation import check_is_fitted, validate_data

from ._cluster import Cluster, Model

_TARGET = "target"
_WEIGHT = "weight"


class _DMLEstimator(BaseEstimator):
    _task: str
    # A class attribute, because an estimator that was pickled by release 0.1.0 does not have it.
    effort: str | None = None

    def __init__(
        self,
        kind: str | None = "gradient_boosting",
        params: dict[str, Any] | None = None,
        folds: int = 2,
        random_state: int = 0,
        cluster: str = "http://127.0.0.1:7300",
        effort: str | None = None,
    ):
        self.kind = kind
        self.params = params
        self.folds = folds
        self.random_state = random_state
        self.cluster = cluster
        self.effort = effort

    def _train(self, X: np.ndarray, y: np.ndarray, weights: np.ndarray | None, **options: Any) -> None:
        if self.kind is None and self.params:
            raise ValueError("params are the hyperparameters of one algorithm: set kind, or remove params")
        cluster = Cluster(self.cluster)
        table = [dict(zip([*_names(X), _TARGET], [*row, value])) for row, value in zip(X, y)]
        if weights is not None:
            table = [{**row, _WEIGHT: weight} for row, weight in zip(table, weights)]
        dataset = cluster.upload(table, name="scikit-learn")
        training = cluster.train(
            dataset,
            _TARGET,
            [] if self.kind is None else [{"kind": self.kind, "params": self.params or {}}],
            task=self._task,
            folds=self.folds,
            seed=self.random_state,
            effort=self.effort,
            weight=None if weights is None else _WEIGHT,
            **options,
        )
        best = training.wait().best
        self.model_id_: str = best.id
        self.metrics_ = best.metrics

    def _model(self) -> Model:
        return Cluster(self.cluster).model(self.model_id_)

    def _said(self, X: Any) -> list[dict[str, Any]]:
        check_is_fitted(self)
        X = validate_data(self, X, reset=False, dtype="float64", ensure_all_finite="allow-nan")
        return self._model().predict(dict(zip(_names(X), row)) for row in X)

    def __sklearn_tags__(self):
        tags = super().__sklearn_tags__()
        tags.input_tags.allow_nan = True
        return tags


class DMLRegressor(RegressorMixin, _DMLEstimator):
    """A regression by any kind of model of the cluster: see ``Cluster.kinds()``.

    ``params`` are those of the kind. ``metrics_`` tells how good models of this kind are, by ``folds``-fold cross-validation; the
    model that predicts is trained on all rows. With ``kind=None``, the cluster selects among a portfolio of algorithms,
    whose size depends on ``effort``. ``fit`` accepts ``sample_weight``.
    """

    _task = "regression"

    def fit(self, X: Any, y: Any, **fit_params: Any) -> DMLRegressor:
        X, y = validate_data(self, X, y, dtype="float64", ensure_all_finite="allow-nan", y_numeric=True)
        self._train(X, y, _weights(len(X), **fit_params))
        return self

    def predict(self, X: Any) -> np.ndarray:
        return np.array([row["prediction"] for row in self._said(X)], dtype="float64")


class DMLClassifier(ClassifierMixin, _DMLEstimator):
    """A classification by any kind of model of the cluster; otherwise as :class:`DMLRegressor`.

    For two classes, ``threshold`` is the probability from which ``classes_[1]`` is predicted, or a metric to tune it for,
    such as ``"f1"``. After ``fit``, ``threshold_`` is that probability, or None.
    """

    _task = "classification"
    threshold: float | str | None = None

    def __init__(
        self,
        kind: str | None = "gradient_boosting",
        params: dict[str, Any] | None = None,
        folds: int = 2,
        random_state: int = 0,
        cluster: str = "http://127.0.0.1:7300",
        effort: str | None = None,
        threshold: float | str | None = None,
    ):
        super().__init__(kind, params, folds, random_state, cluster, effort)
        self.threshold = threshold

    def fit(self, X: Any, y: Any, **fit_params: Any) -> DMLClassifier:
        X, y = validate_data(self, X, y, dtype="float64", ensure_all_finite="allow-nan")
        check_classification_targets(y)
        self.classes_, codes = np.unique(y, return_inverse=True)
        if len(self.classes_) < 2:
            raise ValueError(f"Classifier can't train when only one class is present: {self.classes_[0]!r}")
        rows = np.bincount(codes)
        if len(rows) == 2 and rows.min() < 2:
            rarest = self.classes_[np.argmin(rows)]
            raise ValueError(f"The least populated class in y has only 1 member, which is too few: {rarest!r}")
        order = _dealt(codes, max(self.folds, 1))
        # Classes go by the letters of their places, so that any type of label can be told from any other.
        labels = np.array([_label(code) for code in codes[order]])
        weights = _weights(len(X), **fit_params)
        if weights is not None and len(np.unique(codes[weights != 0])) < 2:
            raise ValueError("sample_weight leaves fewer than two classes: give rows of another class a weight")
        options = {} if self.threshold is None else {"threshold": self.threshold, "positive": _label(1)}
        self._train(X[order], labels, None if weights is None else weights[order], **options)
        self.threshold_: float | None = self._model().view.get("threshold") if options else None
        return self

    def predict(self, X: Any) -> np.ndarray:
        probabilities = self.predict_proba(X)
        # An estimator that was pickled by release 0.1.0 does not have the attribute.
        threshold = getattr(self, "threshold_", None)
        if threshold is None:
            return self.classes_[np.argmax(probabilities, axis=1)]
        return self.classes_[(probabilities[:, 1] >= threshold).astype(int)]

    def predict_proba(self, X: Any) -> np.ndarray:
        said = self._said(X)
        columns = [f"probability_{_label(code)}" for code in range(len(self.classes_))]
        return np.array([[row[column] for column in columns] for row in said], dtype="float64")


def _dealt(codes: np.ndarray, folds: int) -> np.ndarray:
    """An order of the rows in which neighbours are of one class, `folds` at a time. The cluster deals neighbours to different folds, so
    that each fold has its share of rare classes, too."""
    counts = np.bincount(codes)
    by_class = np.argsort(codes, kind="stable")
    place = np.arange(len(codes)) - np.repeat(np.cumsum(counts) - counts, counts)
    is_whole = place < np.repeat(counts // folds * folds, counts)
    hands = by_class[is_whole].reshape(-1, folds)
    # What is left of the rarest classes comes first, for no hand to part it.
    rest = by_class[~is_whole]
    rest = rest[np.argsort(counts[codes[rest]], kind="stable")]
    return np.concatenate([hands[np.argsort(hands[:, 0])].ravel(), rest])


def _weights(rows: int, sample_weight: Any = None) -> np.ndarray | None:
    """Validates the keyword arguments of ``fit``.

    ``sample_weight`` is not in the signature of ``fit``, where it would promise scikit-learn that a weight equals repeating
    a row. That does not hold for bin edges or for limits such as ``min_samples_leaf``.
    """
    if sample_weight is None:
        return None
    weights = np.asarray(sample_weight, dtype="float64")
    if weights.shape != (rows,):
        raise ValueError(
            f"sample_weight must have one number for each of the {rows} rows, not the shape {weights.shape}"
        )
    return weights


def _names(X: np.ndarray) -> list[str]:
    return [f"x{column}" for column in range(X.shape[1])]


def _label(code: int) -> str:
    return f"class {code:06}"
