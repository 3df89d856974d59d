"""Scoring on an estimator's `eval_set`, and early stopping by it."""

from __future__ import annotations

import numbers
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np
from sklearn import metrics
from sklearn.base import BaseEstimator, is_classifier
from sklearn.utils import check_consistent_length

from ._types import ArrayLike, Scalar


def _mean(loss: Callable[..., np.ndarray]) -> Callable[..., float]:
    """Returns the metric that averages a loss per row."""

    def metric(y: np.ndarray, predicted: np.ndarray, sample_weight: ArrayLike, **options: float) -> float:
        check_consistent_length(y, predicted)
        mean = float(np.average(loss(y.astype("float64"), predicted, **options), weights=sample_weight))
        if not np.isfinite(mean):
            raise ValueError("cannot score eval_set: a target is not finite, or a prediction is not positive")
        return mean

    return metric


_METRICS: dict[str, dict[str, Callable[..., float]]] = {
    "classification": {
        "binary_logloss": metrics.log_loss,
        "multi_logloss": metrics.log_loss,
        "binary_error": metrics.zero_one_loss,
        "multi_error": metrics.zero_one_loss,
        "auc": metrics.roc_auc_score,
        "average_precision": metrics.average_precision_score,
    },
    "regression": {
        "l2": metrics.mean_squared_error,
        "rmse": metrics.root_mean_squared_error,
        "l1": metrics.mean_absolute_error,
        "quantile": metrics.mean_pinball_loss,
        "mape": _mean(lambda y, mu: np.abs(y - mu) / np.maximum(1, np.abs(y))),
        # Negative log-likelihoods without their constant terms, as in LightGBM.
        "poisson": _mean(lambda y, mu: mu - y * np.log(mu)),
        "gamma": _mean(lambda y, mu: y / mu + np.log(mu)),
        "tweedie": _mean(lambda y, mu, p: mu ** (2 - p) / (2 - p) - y * mu ** (1 - p) / (1 - p)),
    },
}

_ALIASES = {"mse": "l2", "squared_error": "l2", "mae": "l1", "absolute_error": "l1", "log_loss": "logloss"}

_MAXIMIZED = ("auc", "average_precision")

Curves = dict[str, dict[str, list[float]]]
"""The score after each iteration, by validation set and metric."""


class EvalSet(NamedTuple):
    """One validation set."""

    X: ArrayLike
    y: ArrayLike
    weights: ArrayLike
    is_training: bool

    def score(self, model: BaseEstimator, metric: str, predicted: np.ndarray) -> float:
        """Scores predicted values, or a classifier's probabilities."""
        function = _METRICS[model._task][metric]
        y = np.asarray(self.y).ravel()
        options = {"sample_weight": self.weights}
        if is_classifier(model) and not np.isin(y, model.classes_).all():
            raise ValueError(f"eval_set has a class that y lacks: the classes are {model.classes_.tolist()}")
        if function is metrics.log_loss:
            return float(function(y, predicted, labels=model.classes_, **options))
        if metric in _MAXIMIZED:
            if len(model.classes_) != 2 or len(np.unique(y)) != 2:
                raise ValueError(f"eval_metric {metric!r} needs exactly two classes, in y and in eval_set")
            return float(function(y == model.classes_[1], predicted[:, 1], **options))
        if metric == "quantile":
            options["alpha"] = getattr(model, "alpha", None) or 0.9
        if metric == "tweedie":
            options["p"] = getattr(model, "tweedie_variance_power", None) or 1.5
        if is_classifier(model):
            predicted = model._decide(predicted)
        return float(function(y, predicted, **options))


def paired(eval_set: ArrayLike, X: ArrayLike, y: ArrayLike) -> ArrayLike:
    """Returns `eval_set`, or its equivalent for `eval_X` and `eval_y`."""
    if X is None and y is None:
        return eval_set
    if eval_set is not None or X is None or y is None:
        raise ValueError("give either eval_set, or both eval_X and eval_y")
    if not isinstance(X, tuple):
        return [(X, y)]
    if not isinstance(y, tuple) or len(X) != len(y):
        raise ValueError(f"eval_X has {len(X)} tables, so eval_y must be a tuple of as many targets")
    return list(zip(X, y, strict=True))


def named_sets(
    eval_set: ArrayLike, names: Sequence[str] | None, weights: ArrayLike, training: ArrayLike
) -> dict[str, EvalSet]:
    """Validates `eval_set`, `eval_names` and `eval_sample_weight`. `training` is the fit's `X`."""
    pairs = [] if eval_set is None else [eval_set] if isinstance(eval_set, tuple) else list(eval_set)
    if not all(isinstance(pair, (tuple, list)) and len(pair) == 2 for pair in pairs):
        raise ValueError("eval_set must be a list of (X, y) pairs")
    if names is None:
        names = ["training" if X is training else f"valid_{at}" for at, (X, _) in enumerate(pairs)]
    weights = [None] * len(pairs) if weights is None else weights
    if not len(pairs) == len(names) == len(set(names)) == len(weights):
        raise ValueError("eval_names and eval_sample_weight need one entry of their own for each eval_set")
    return {
        name: EvalSet(X, y, weight, X is training)
        for name, (X, y), weight in zip(names, pairs, weights, strict=True)
    }


def metric_names(extra: Scalar, metric: Scalar, task: str, objective: str | None, y: ArrayLike) -> list[str]:
    """Returns LightGBM's names for `eval_metric` and then `metric`, whose default is the training loss."""
    prefix = "binary" if len(np.unique(y)) == 2 else "multi"

    def canonical(given: Scalar) -> list[str]:
        listed = given if isinstance(given, (list, tuple)) else [given]
        names = [_ALIASES.get(name, str(name)) for name in listed if name not in (None, "None")]
        return [f"{prefix}_{name}" if name in ("logloss", "error") else name for name in names]

    own = canonical(metric or ("logloss" if task == "classification" else objective or "l2"))
    if extra and not metric and own[0] not in _METRICS[task]:
        own = []
    names = list(dict.fromkeys([name for name in canonical(extra) if name not in own] + own))
    for name in names or ["None"]:
        if name not in _METRICS[task]:
            raise ValueError(f"cannot score by {name!r}: set eval_metric to one of {list(_METRICS[task])}")
    return names


class Stopping(NamedTuple):
    """The arguments of `lightgbm.early_stopping`. With 0 rounds, boosting does not stop early."""

    rounds: int = 0
    first_metric_only: bool = False
    min_delta: float = 0.0


def take_stopping(params: dict[str, Any], callbacks: Iterable[Any], has_eval_set: bool) -> Stopping:
    """Removes early stopping by `eval_set` from `params`, and returns it."""
    rule = Stopping(params.pop("early_stopping_rounds", 0), params.pop("first_metric_only", False))
    if has_eval_set and params.get("early_stopping") in (True, "true"):
        del params["early_stopping"]
        rule = rule._replace(rounds=rule.rounds or params.get("n_iter_no_change", 10))
    for callback in callbacks:
        if hasattr(callback, "stopping_rounds"):
            rule = Stopping(callback.stopping_rounds, callback.first_metric_only, callback.min_delta)
        elif type(callback).__name__ != "_LogEvaluationCallback":
            raise ValueError("callbacks supports only LightGBM's early_stopping and log_evaluation")
    if not isinstance(rule.rounds, numbers.Integral) or not isinstance(rule.min_delta, numbers.Real):
        raise ValueError("early stopping needs an integer number of rounds, and one number as min_delta")
    return rule._replace(rounds=max(0, int(rule.rounds)))


class Evaluation(NamedTuple):
    """The result of `evaluate`."""

    curves: Curves
    best_iteration: int
    has_stopped: bool


def evaluate(
    model: BaseEstimator, sets: Mapping[str, EvalSet], names: Sequence[str], rule: Stopping
) -> Evaluation:
    """Scores each iteration until any metric on any held-out set stops improving, as LightGBM does."""
    curves: Curves = {name: {metric: [] for metric in names} for name in sets}
    deciding = names[:1] if rule.first_metric_only else names
    held_out = [name for name, each in sets.items() if rule.rounds and not each.is_training]
    best = {(name, metric): (np.inf, 1) for name in held_out for metric in deciding}
    stages = zip(*(model._stages(each.X) for each in sets.values()), strict=True)
    for iteration, predictions in enumerate(stages, 1):
        for (name, each), predicted in zip(sets.items(), predictions, strict=True):
            for metric in names:
                curves[name][metric].append(each.score(model, metric, predicted))
        for (name, metric), (lowest, at) in best.items():
            loss = curves[name][metric][-1] * (-1 if metric in _MAXIMIZED else 1)
            if loss < lowest - rule.min_delta:
                best[name, metric] = (loss, iteration)
            elif iteration - at >= rule.rounds:
                return Evaluation(curves, at, True)
    return Evaluation(curves, next((at for _, at in best.values()), 0), False)
