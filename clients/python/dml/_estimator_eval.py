"""Scoring on an estimator's `eval_set`, and early stopping by it."""

from __future__ import annotations

import functools
import inspect
import numbers
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np
from sklearn.base import BaseEstimator, is_classifier
from sklearn.utils import check_consistent_length

from ._types import ArrayLike, Scalar

_EPSILON = np.finfo("float64").eps

_REGRESSION_LOSSES: dict[str, Callable[..., np.ndarray]] = {
    "l2": lambda y, mu, _: (y - mu) ** 2,
    "rmse": lambda y, mu, _: (y - mu) ** 2,
    "rmsle": lambda y, mu, _: (np.log1p(y) - np.log1p(mu)) ** 2,
    "l1": lambda y, mu, _: np.abs(y - mu),
    "quantile": lambda y, mu, alpha: np.maximum(alpha * (y - mu), (alpha - 1) * (y - mu)),
    "mape": lambda y, mu, _: np.abs(y - mu) / np.maximum(1, np.abs(y)),
    # Negative log-likelihoods without their constant terms, as in LightGBM.
    "poisson": lambda y, mu, _: mu - y * np.log(mu),
    "gamma": lambda y, mu, _: y / mu + np.log(mu),
    "tweedie": lambda y, mu, p: mu ** (2 - p) / (2 - p) - y * mu ** (1 - p) / (1 - p),
}
"""The loss of each row, given its parameter. scikit-learn's functions are too slow for every iteration."""

_METRICS = {
    "classification": "binary_logloss multi_logloss binary_error multi_error auc average_precision".split(),
    "regression": list(_REGRESSION_LOSSES),
}

_ALIASES = {
    **dict.fromkeys(["mse", "mean_squared_error", "squared_error", "regression", "regression_l2"], "l2"),
    **dict.fromkeys(["mae", "mean_absolute_error", "absolute_error", "regression_l1"], "l1"),
    **dict.fromkeys(["root_mean_squared_error", "l2_root"], "rmse"),
    **dict.fromkeys(["log_loss", "binary", "multiclass"], "logloss"),
    "mean_absolute_percentage_error": "mape",
}

TRAINING_LOSSES = {
    "gamma_deviance": "gamma",
    "poisson_deviance": "poisson",
    "rmsle": "rmsle",
    "tweedie_deviance": "tweedie",
}
"""The loss that boosting minimizes for each of these metrics of a training."""

_NO_METRIC = (None, "None", "custom", "na", "null")

_MAXIMIZED = ("auc", "average_precision")

Curves = dict[str, dict[str, list[float]]]
"""The score after each iteration, by validation set and metric."""

Metric = str | Callable[..., Any]
"""One of LightGBM's names, or a function as for its `eval_metric`."""

Score = tuple[str, float, bool]
"""A metric's name and value, and whether higher is better."""


class EvalSet(NamedTuple):
    """One validation set."""

    X: ArrayLike
    y: ArrayLike
    weights: ArrayLike
    is_training: bool


class Scorer:
    """Scores the predictions for one validation set. `params` are the hyperparameters of the fit."""

    def __init__(self, model: BaseEstimator, rows: EvalSet, params: Mapping[str, Any]) -> None:
        self._model = model
        self._y = np.asarray(rows.y).ravel()
        self._weights = None if rows.weights is None else np.asarray(rows.weights, dtype="float64").ravel()
        if self._weights is not None and (
            len(self._weights) != len(self._y) or not np.isfinite(self._weights).all()
        ):
            raise ValueError(f"eval_sample_weight needs a finite number for each of the {len(self._y)} rows")
        self._parameters = {
            "quantile": params.get("alpha") or 0.9,
            "tweedie": params.get("tweedie_variance_power") or 1.5,
        }
        if not is_classifier(model):
            self._y = self._y.astype("float64")
        elif np.isin(self._y, model.classes_).all():
            self._y = np.searchsorted(model.classes_, self._y)
        else:
            raise ValueError(f"eval_set has a class that y lacks: the classes are {model.classes_.tolist()}")

    def scores(self, metrics: Sequence[Metric], predicted: np.ndarray) -> list[Score]:
        """Scores predicted values, or a classifier's probabilities."""
        if len(predicted) != len(self._y):
            check_consistent_length(self._y, predicted)
        scores: list[Score] = []
        for metric in metrics:
            if callable(metric):
                scores += self._call(metric, predicted)
            else:
                scores.append((metric, self._score(metric, predicted), metric in _MAXIMIZED))
        names = [name for name, _, _ in scores]
        if len(set(names)) < len(names):
            raise ValueError(f"the metrics {names} repeat a name: let eval_metric return another")
        return scores

    def _score(self, metric: str, predicted: np.ndarray) -> float:
        if metric in _MAXIMIZED:
            return self._ranking_score(metric, predicted)
        if metric.endswith("_logloss"):
            losses = -np.log(predicted[np.arange(len(predicted)), self._y].clip(_EPSILON, 1 - _EPSILON))
        elif metric.endswith("_error"):
            losses = self._model._decide(predicted) != self._y
        else:
            losses = _REGRESSION_LOSSES[metric](self._y, predicted, self._parameters.get(metric))
        mean = float(np.average(losses, weights=self._weights))
        if not np.isfinite(mean):
            raise ValueError("cannot score eval_set: a target is not finite, or a prediction is not positive")
        return mean**0.5 if metric in ("rmse", "rmsle") else mean

    def _ranking_score(self, metric: str, predicted: np.ndarray) -> float:
        """Returns the area under the ROC curve, or the average precision."""
        order = np.argsort(-predicted[:, 1])
        weights = np.ones(len(order)) if self._weights is None else self._weights[order]
        # The weights of both classes at or above each distinct probability.
        ends = np.flatnonzero(np.diff(predicted[order, 1], append=-1))
        hits = np.cumsum(weights * (self._y[order] == 1))[ends]
        misses = np.cumsum(weights * (self._y[order] != 1))[ends]
        if predicted.shape[1] != 2 or not hits[-1] or not misses[-1]:
            raise ValueError(f"eval_metric {metric!r} needs exactly two classes, in y and in eval_set")
        gains = np.diff(hits, prepend=0)
        if metric == "auc":
            return float(np.sum(np.diff(misses, prepend=0) * (hits - gains / 2)) / (hits[-1] * misses[-1]))
        return float(np.sum(gains * hits / (hits + misses).clip(np.finfo("float64").tiny)) / hits[-1])

    def _call(self, metric: Callable[..., Any], predicted: np.ndarray) -> list[Score]:
        """Calls a function as LightGBM does: with class indices, and one probability for two classes."""
        is_binary = predicted.ndim == 2 and predicted.shape[1] == 2
        arguments = (self._y.astype("float64"), (predicted[:, 1] if is_binary else predicted).copy())
        extra = max(0, len(inspect.signature(metric).parameters) - 2)
        result = metric(*arguments, *(self._weights, None)[:extra])
        results = result if isinstance(result, list) else [result]
        if not all(isinstance(each, tuple) and len(each) == 3 for each in results):
            raise ValueError(f"eval_metric must return (name, value, is_higher_better), not {result!r}")
        return [(name, float(value), bool(is_maximized)) for name, value, is_maximized in results]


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


def metrics(extra: Scalar, metric: Scalar, task: str, objective: str | None, y: ArrayLike) -> list[Metric]:
    """Returns `eval_metric` and `metric`, whose default is the training loss, in LightGBM's order."""
    prefix = "binary" if task == "classification" and len(np.unique(y)) == 2 else "multi"

    def listed(given: Scalar) -> list[Scalar]:
        if isinstance(given, str):
            return [name.strip() for name in given.split(",")]
        return list(given) if isinstance(given, (list, tuple)) else [given]

    def canonical(given: Scalar) -> list[str]:
        named = [name for name in listed(given) if not callable(name) and name not in _NO_METRIC]
        names = [_ALIASES.get(name, str(name)) for name in named]
        return [f"{prefix}_{name}" if name in ("logloss", "error") else name for name in names]

    own = canonical(metric or ("logloss" if task == "classification" else objective or "l2"))
    if extra and not metric and own[0] not in _METRICS[task]:
        own = []
    names = list(dict.fromkeys([name for name in canonical(extra) if name not in own] + own))
    functions = [each for each in listed(extra) + listed(metric) if callable(each)]
    for name in names if names or functions else ["None"]:
        if name not in _METRICS[task]:
            raise ValueError(f"cannot score by {name!r}: set eval_metric to one of {_METRICS[task]}")
    return [*names, *functions]


class Stopping(NamedTuple):
    """The arguments of `lightgbm.early_stopping`. With 0 rounds, boosting does not stop early."""

    rounds: int = 0
    first_metric_only: bool = False
    min_delta: float = 0.0


def take_stopping(params: dict[str, Any], callbacks: Iterable[Any], has_eval_set: bool) -> Stopping:
    """Removes early stopping by `eval_set` from `params`, and returns it."""
    rule = Stopping(params.pop("early_stopping_rounds", 0), params.pop("first_metric_only", False))
    rule = rule._replace(min_delta=params.pop("early_stopping_min_delta", 0.0))
    if has_eval_set and params.get("early_stopping") in (True, "true"):
        del params["early_stopping"]
        rule = rule._replace(rounds=rule.rounds or params.get("n_iter_no_change", 10))
    for callback in callbacks:
        if hasattr(callback, "stopping_rounds"):
            rule = Stopping(callback.stopping_rounds, callback.first_metric_only, callback.min_delta)
        elif type(callback).__name__ != "_LogEvaluationCallback":
            name = getattr(callback, "__name__", type(callback).__name__)
            raise ValueError(
                f"callbacks supports only LightGBM's early_stopping and log_evaluation, not {name}"
            )
    if not isinstance(rule.rounds, numbers.Integral) or not isinstance(rule.min_delta, numbers.Real):
        raise ValueError("early stopping needs an integer number of rounds, and one number as min_delta")
    return rule._replace(rounds=max(0, int(rule.rounds)))


class History:
    """Scores each iteration until any metric on any held-out set stops improving, as LightGBM does."""

    def __init__(
        self,
        model: BaseEstimator,
        sets: Mapping[str, EvalSet],
        metrics: Sequence[Metric],
        rule: Stopping,
        params: Mapping[str, Any],
    ) -> None:
        self.sets = sets
        self.curves: Curves = {name: {} for name in sets}
        self.best_iteration = 0
        self.has_stopped = False
        self._model = model
        self._metrics = metrics
        self._rule = rule
        self._params = params
        self._iteration = 0
        self._best: dict[tuple[str, str], tuple[float, int]] = {}

    @functools.cached_property
    def _scorers(self) -> list[Scorer]:
        # The classes are known only once the fit has begun.
        return [Scorer(self._model, rows, self._params) for rows in self.sets.values()]

    def observe(self, classes: list[str], predictions: Sequence[bytearray], is_last: bool) -> int | None:
        """Scores the next iteration's predictions. Returns the iterations to keep, once that is decided."""
        self._iteration += 1
        deciding = []
        for (name, rows), scorer, content in zip(self.sets.items(), self._scorers, predictions, strict=True):
            scores = scorer.scores(self._metrics, self._model._by_label(np.frombuffer(content), classes, 0))
            for metric, value, _ in scores:
                self.curves[name].setdefault(metric, []).append(value)
            if self._rule.rounds and not rows.is_training:
                deciding += [(name, score) for score in scores[: 1 if self._rule.first_metric_only else None]]
        for name, (metric, value, is_maximized) in deciding:
            if np.isnan(value):
                raise ValueError(
                    f"cannot stop early by {metric!r}, which is NaN in iteration {self._iteration}"
                )
            lowest, at = self._best.setdefault((name, metric), (np.inf, 1))
            loss = -value if is_maximized else value
            if loss < lowest - self._rule.min_delta:
                self._best[name, metric] = (loss, self._iteration)
            elif self._iteration - at >= self._rule.rounds:
                self.has_stopped = True
                self.best_iteration = at
                return at
        self.best_iteration = next((at for _, at in self._best.values()), 0)
        return self.best_iteration if is_last and self.best_iteration else None

    def replay(self) -> None:
        """Scores the iterations of the fitted model."""
        loaded = self._model._loaded()
        stages = [loaded._stages(self._model._frame(rows.X)) for rows in self.sets.values()]
        for predictions in zip(*stages, strict=True):
            if self.observe(loaded._description["classes"], predictions, is_last=False):
                return
