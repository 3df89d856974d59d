"""Scoring on an estimator's `eval_set`, and early stopping by it."""

from __future__ import annotations

import numbers
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

import numpy as np
from sklearn import metrics
from sklearn.base import BaseEstimator, is_classifier

from ._types import ArrayLike, Scalar

_METRICS = {
    "classification": {
        "log_loss": metrics.log_loss,
        "binary_logloss": metrics.log_loss,
        "multi_logloss": metrics.log_loss,
        "logloss": metrics.log_loss,
        "binary_error": metrics.zero_one_loss,
        "multi_error": metrics.zero_one_loss,
        "auc": metrics.roc_auc_score,
        "average_precision": metrics.average_precision_score,
    },
    "regression": {
        "l2": metrics.mean_squared_error,
        "mse": metrics.mean_squared_error,
        "rmse": metrics.root_mean_squared_error,
        "l1": metrics.mean_absolute_error,
        "mae": metrics.mean_absolute_error,
        "quantile": metrics.mean_pinball_loss,
    },
}

MAXIMIZED = ("auc", "average_precision")


class EvalSet(NamedTuple):
    """One validation set."""

    X: ArrayLike
    y: ArrayLike
    weights: ArrayLike

    def score(self, model: BaseEstimator, metric: str) -> float:
        function = _METRICS[model._task][metric]
        y = np.asarray(self.y).ravel()
        options = {"sample_weight": self.weights}
        if is_classifier(model) and not np.isin(y, model.classes_).all():
            raise ValueError(f"eval_set has a class that y lacks: the classes are {model.classes_.tolist()}")
        if function is metrics.log_loss:
            return float(function(y, model.predict_proba(self.X), labels=model.classes_, **options))
        if metric in MAXIMIZED:
            if len(model.classes_) != 2 or len(np.unique(y)) != 2:
                raise ValueError(f"eval_metric {metric!r} needs exactly two classes, in y and in eval_set")
            return float(function(y == model.classes_[1], model.predict_proba(self.X)[:, 1], **options))
        if metric == "quantile":
            options["alpha"] = getattr(model, "alpha", None) or 0.9
        return float(function(y, model.predict(self.X), **options))


def named_sets(eval_set: ArrayLike, names: Sequence[str] | None, weights: ArrayLike) -> dict[str, EvalSet]:
    """Validates `eval_set`, `eval_names` and `eval_sample_weight`."""
    pairs = [] if eval_set is None else [eval_set] if isinstance(eval_set, tuple) else list(eval_set)
    if not all(isinstance(pair, (tuple, list)) and len(pair) == 2 for pair in pairs):
        raise ValueError("eval_set must be a list of (X, y) pairs")
    names = [f"valid_{at}" for at in range(len(pairs))] if names is None else names
    weights = [None] * len(pairs) if weights is None else weights
    if not len(pairs) == len(names) == len(set(names)) == len(weights):
        raise ValueError("eval_names and eval_sample_weight need one entry of their own for each eval_set")
    return {name: EvalSet(X, y, weight) for name, (X, y), weight in zip(names, pairs, weights, strict=True)}


def metric_names(given: Scalar, task: str, objective: str | None, y: ArrayLike) -> list[str]:
    """Validates `eval_metric`. The default is the training loss."""
    if not given and task == "classification":
        given = "binary_logloss" if len(np.unique(y)) == 2 else "multi_logloss"
    given = given or {None: "l2", "squared_error": "l2", "absolute_error": "l1"}.get(objective, objective)
    names = list(given) if isinstance(given, (list, tuple)) else [given]
    for name in names:
        if name not in _METRICS[task]:
            raise ValueError(f"cannot score by {name!r}: set eval_metric to one of {list(_METRICS[task])}")
    return names


def take_stopping_rounds(params: dict[str, Any], callbacks: Iterable[Any], has_eval_set: bool) -> int:
    """Removes early stopping by `eval_set` from `params`. Returns its rounds, or 0 if there is none."""
    rounds = params.pop("early_stopping_rounds", 0)
    if has_eval_set and params.get("early_stopping") in (True, "true"):
        del params["early_stopping"]
        rounds = rounds or params.get("n_iter_no_change", 10)
    for callback in callbacks:
        if hasattr(callback, "stopping_rounds") and not getattr(callback, "min_delta", 0):
            rounds = callback.stopping_rounds
        elif type(callback).__name__ != "_LogEvaluationCallback":
            raise ValueError("callbacks supports only early_stopping without min_delta, and log_evaluation")
    if not isinstance(rounds, numbers.Integral):
        raise ValueError(f"early_stopping_rounds must be an integer, not {rounds!r}")
    return max(0, int(rounds))


def best_iteration(loss: Callable[[int], float], rounds: int, limit: int) -> int:
    """Returns the checkpoint with the lowest loss.

    Each checkpoint costs a fit, so they double until one that is at least `rounds` later is no better.
    The midpoints on both sides of the best are then tried.
    """
    best = last = min(rounds, limit)
    losses = {best: loss(best)}
    while best == last < limit:
        last = min(2 * last, limit)
        losses[last] = loss(last)
        best = min(losses, key=losses.__getitem__)
    # The minimum may also lie far below the first checkpoint.
    while best == min(losses) > 1:
        losses[best // 2] = loss(best // 2)
        best = min(losses, key=losses.__getitem__)
    below = max((count for count in losses if count < best), default=best)
    above = min((count for count in losses if count > best), default=best)
    for count in sorted({(below + best) // 2, (best + above) // 2} - losses.keys()):
        losses[count] = loss(count)
    return min(sorted(losses), key=losses.__getitem__)
