"""The base class of the scikit-learn estimators: parameters, where a fit runs, and prediction."""

from __future__ import annotations

import contextlib
import dataclasses
import numbers
import uuid
import warnings
import weakref
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

import numpy as np
from sklearn.base import BaseEstimator, clone, is_classifier
from sklearn.utils import Tags
from sklearn.utils.validation import check_is_fitted, check_random_state

from . import (
    _estimator_eval,
    _estimator_input,
    _estimator_params,
    _loaded_model,
    _local,
    _model_file,
    _program,
)
from ._cluster import Cluster, Training, TrainingFailed
from ._estimator_input import Samples
from ._frames import Frame
from ._http import INTERFACE, NoAnswer, Problem, segment
from ._loaded_model import LoadedModel, to_frame
from ._tables import materialize
from ._types import ArrayLike, Scalar

if TYPE_CHECKING:
    import shap
    from typing_extensions import Self

INTERVAL_FOLDS = 5
"""With fewer folds, their models are clearly worse than the final one, whose intervals are then too wide."""

_MIN_INTERVAL_ROWS = 19
"""The rows that a 90% interval needs."""

_FIRST_TRIAL_ITERATIONS = 250
"""With early stopping, `n_estimators` is often far more than is needed, so shorter fits come first."""

_LOADED: weakref.WeakKeyDictionary[DMLEstimator, LoadedModel] = weakref.WeakKeyDictionary()
"""Parsed models. They are not attributes, because predicting must not change an estimator or its pickle."""


class InvalidInput(Problem, ValueError):
    """The data or a hyperparameter is invalid. scikit-learn's callers expect a ValueError."""


class _Secret(str):
    """A string that the text and HTML representations of an estimator do not show."""

    def __repr__(self) -> str:
        return "'***'"


class DMLEstimator(BaseEstimator):
    """The parameters and the fitted model that `DMLClassifier` and `DMLRegressor` have in common."""

    _task: str
    _is_clone = False
    # Defaults for estimators that were pickled before these attributes existed.
    effort: str | None = None
    holdout: float | None = None
    token: str | None = None
    ca: str | None = None
    identity: str | None = None
    keep: bool | None = None
    budget: float | None = None
    time_limit: float | str | None = None
    _hyperparameters: dict[str, Any] = {}
    model_file_: bytes

    def __init__(
        self,
        kind: str | None = "gradient_boosting",
        params: dict[str, Any] | None = None,
        folds: int | None = None,
        random_state: Scalar = 0,
        cluster: Cluster | str | Sequence[str] | None = None,
        effort: str | None = None,
        *,
        holdout: float | None = None,
        token: str | None = None,
        ca: str | None = None,
        identity: str | None = None,
        keep: bool | None = None,
        budget: float | None = None,
        time_limit: float | str | None = None,
        **hyperparameters: Scalar,
    ) -> None:
        self.kind = kind
        self.params = params
        self.folds = folds
        self.random_state = random_state
        self.cluster = cluster
        self.effort = effort
        self.holdout = holdout
        self.token = token
        self.ca = ca
        self.identity = identity
        self.keep = keep
        self.budget = budget
        self.time_limit = time_limit
        self._hyperparameters = hyperparameters

    def __getattr__(self, name: str) -> Scalar:
        """Returns a hyperparameter that was given, or else the value that the fitted model reports."""
        for params in (self._given(), vars(self).get("_fitted_params_", {})):
            for spelling in (name, _estimator_params.ALIASES.get(name, name)):
                if spelling in params:
                    return params[spelling]
        return object.__getattribute__(self, name)

    def __setattr__(self, name: str, value: Scalar) -> None:
        is_known = name in _estimator_params.NAMES or name in self._given()
        if is_known and name not in self._get_param_names():
            self._hyperparameters = self._hyperparameters | {name: value}
        else:
            super().__setattr__(name, value)

    def _given(self) -> dict[str, Any]:
        # Only `fit` may reject an invalid `params`, and unpickling starts without any.
        params = vars(self).get("params")
        return (params if isinstance(params, dict) else {}) | self._hyperparameters

    def get_params(self, deep: bool = True) -> dict[str, Any]:
        """Returns the estimator's parameters and the hyperparameters that were given as keywords."""
        params = super().get_params(deep) | self._hyperparameters
        if type(self.token) is str:
            params["token"] = _Secret(self.token)
        return params

    def set_params(self, **params: Scalar) -> Self:
        """Sets parameters. An unknown name, with or without `params__`, is a hyperparameter."""
        own = set(self._get_param_names())
        others = {name.removeprefix("params__"): value for name, value in params.items() if name not in own}
        self._hyperparameters = self._hyperparameters | others
        return super().set_params(**{name: value for name, value in params.items() if name in own})

    def __sklearn_clone__(self) -> Self:
        clone = super().__sklearn_clone__()
        # Cross-validation and searches fit clones, whose trainings nobody wants to find in the cluster.
        clone._is_clone = True
        return clone

    def __sklearn_is_fitted__(self) -> bool:
        return hasattr(self, "model_id_")

    def __sklearn_tags__(self) -> Tags:
        tags = super().__sklearn_tags__()
        tags.input_tags.allow_nan = True
        tags.input_tags.string = True
        tags.input_tags.sparse = True
        return tags

    def __getstate__(self) -> dict[str, Any]:
        state = dict(super().__getstate__())
        # An unfitted estimator needs its token in a joblib worker. A fitted one is saved and shared.
        if self.__sklearn_is_fitted__():
            state["token"] = None
            if isinstance(self.cluster, _local.LocalCluster):
                state["cluster"] = _local.LOCAL
            elif isinstance(self.cluster, Cluster):
                state["cluster"] = self.cluster._workers.addresses
                state |= self.cluster._workers.certificates
        return state

    def fit(
        self,
        X: ArrayLike,
        y: ArrayLike,
        sample_weight: ArrayLike = None,
        *,
        groups: ArrayLike = None,
        eval_set: ArrayLike = None,
        eval_X: ArrayLike = None,
        eval_y: ArrayLike = None,
        eval_names: Sequence[str] | None = None,
        eval_sample_weight: ArrayLike = None,
        eval_metric: str | Sequence[str] | None = None,
        categorical_feature: ArrayLike = None,
        callbacks: Sequence[object] | None = None,
    ) -> Self:
        """Trains the model. Rows with the same value in ``groups`` stay on one side of each validation split.

        The other keywords are LightGBM's. The ``(X, y)`` pairs of ``eval_set`` give ``evals_result_`` and
        ``best_score_``, and with early stopping select ``best_iteration_``. ``eval_X`` and ``eval_y`` are
        another way to give one pair, or as tuples several.
        """
        table = materialize(X)
        if categorical_feature is None:
            categorical_feature = self._given().get("categorical_feature")
        frame = self._fit_features(table, categorical_feature)
        given = (self.params or {}) | self._hyperparameters
        _estimator_params.threads(given.get("n_jobs"))
        params = _estimator_params.translate(given, self.kind, self._task, frame.names, len(frame))
        groups = _estimator_input.group_codes(groups, len(frame))
        eval_set = _estimator_eval.paired(eval_set, eval_X, eval_y)
        sets = _estimator_eval.named_sets(eval_set, eval_names, eval_sample_weight, X)
        metric = None
        stopping = _estimator_eval.Stopping()
        if self.kind == _estimator_params.BOOSTING:
            metric = params.pop("metric", None)
            stopping = _estimator_eval.take_stopping(params, callbacks or (), bool(sets))
        elif callbacks:
            raise ValueError("callbacks need kind='gradient_boosting'")
        is_booster = self.kind == _estimator_params.BOOSTING and self.effort != "best"
        if stopping.rounds and not is_booster:
            raise ValueError("effort='best' fits an ensemble, which eval_set cannot stop: remove effort")
        if stopping.rounds and all(each.is_training for each in sets.values()):
            raise ValueError("early stopping needs an eval_set other than the training set")
        if not sets:
            self._fit(frame, y, sample_weight, groups, params)
            return self
        metrics = _estimator_eval.metric_names(eval_metric, metric, self._task, params.get("objective"), y)

        def evaluate(iterations: int) -> _estimator_eval.Evaluation:
            trial = clone(self)
            # A classifier's folds decide the order of its rows, and so its subsamples.
            vars(trial).update(keep=False, folds=self.folds if is_classifier(self) else 2)
            rows = trial._fit_features(table, categorical_feature)
            trial._fit(rows, y, sample_weight, groups, params | {"n_estimators": iterations})
            return _estimator_eval.evaluate(trial, sets, metrics, stopping)

        self.best_iteration_ = 0
        if stopping.rounds:
            limit = int(params.get("n_estimators", 100))
            size = _FIRST_TRIAL_ITERATIONS
            while not (found := evaluate(min(size, limit))).has_stopped and size < limit:
                size = min(4 * size, limit)
            self.evals_result_ = found.curves
            # Refitting gives the same first trees, with the metrics, intervals and ID of the shorter model.
            params["n_estimators"] = self.best_iteration_ = found.best_iteration
        self._fit(frame, y, sample_weight, groups, params)
        if not stopping.rounds and is_booster and _loaded_model.HAS_MODULE:
            self.evals_result_ = _estimator_eval.evaluate(self, sets, metrics, stopping).curves
        self.best_score_ = {}
        for name, each in sets.items():
            predicted = self.predict_proba(each.X) if is_classifier(self) else self.predict(each.X)
            self.best_score_[name] = {metric: each.score(self, metric, predicted) for metric in metrics}
        return self

    def _stages(self, X: ArrayLike) -> Iterator[np.ndarray]:
        """Yields the predicted values or probabilities after each boosting iteration."""
        rows = to_frame(*_estimator_input.features(self, X, reset=False))
        return self._loaded()._stages(rows, vars(self).get("_labels", []))

    def _fit(
        self, frame: Frame, y: ArrayLike, sample_weight: ArrayLike, groups: ArrayLike, params: dict[str, Any]
    ) -> None:
        """Validates the target and the weights, and trains one model."""
        raise NotImplementedError

    def explain(self, X: ArrayLike) -> shap.Explanation:
        """Returns each feature's contribution to each prediction, for ``shap.plots``. Needs ``shap``.

        Of two classes, ``classes_[1]`` is explained. More classes are the last axis.
        """
        import shap

        check_is_fitted(self)
        rows, names = _estimator_input.features(self, X, reset=False)
        cells = self._contributions(rows, names)
        cells = cells[:, 0] if cells.shape[1] == 1 else cells.transpose(0, 2, 1)
        shown = list(getattr(self, "feature_names_in_", names))
        return shap.Explanation(cells[:, :-1], cells[:, -1], data=np.asarray(rows), feature_names=shown)

    def _contributions(self, rows: ArrayLike, names: Sequence[str]) -> np.ndarray:
        """Returns for each row and explained output the features' contributions, and then the base value."""
        labels = vars(self).get("_labels", [])
        loaded = self._loaded()
        with _as_estimator():
            if len(labels) > 2:
                outputs = [loaded._explain_class(rows, names, label) for label in labels]
            else:
                # A threshold's positive class is the one that is explained.
                options = {"threshold": 0.5, "positive": labels[1]} if labels else {}
                outputs = [loaded._columns(rows, names=names, explain=True, **options)]
        wanted = [*(f"contribution_{name}" for name in names), "base_value"]
        unused = np.zeros(len(rows))
        return np.stack([np.column_stack([each.get(name, unused) for name in wanted]) for each in outputs], 1)

    def _pred_contrib(self, X: ArrayLike) -> np.ndarray:
        """Returns the contributions in LightGBM's layout."""
        cells = self._contributions(*_estimator_input.features(self, X, reset=False))
        return cells.reshape(len(cells), -1)

    def _check_can_predict(self, num_iteration: int | None) -> None:
        check_is_fitted(self)
        if num_iteration and 0 < num_iteration < self._fitted_params_.get("n_estimators", 0):
            raise ValueError(f"num_iteration cannot shorten a model: fit with n_estimators={num_iteration}")

    def _loaded(self) -> LoadedModel:
        threads = _estimator_params.threads(self._given().get("n_jobs"))
        loaded = _LOADED.get(self)
        if loaded is None or loaded.model_file_ is not self.model_file_:
            loaded = _LOADED[self] = LoadedModel(self.model_file_, threads=threads)
        loaded.threads = threads
        return loaded

    def _fit_features(self, X: ArrayLike, categorical: ArrayLike) -> Frame:
        """Forgets the previous model, so that a failed fit leaves none, and validates `X`."""
        for name in [name for name in vars(self) if name.endswith("_")]:
            delattr(self, name)
        frame = to_frame(*_estimator_input.features(self, X, reset=True, categorical=categorical))
        if len(frame) == 1:
            raise ValueError("cannot train on 1 sample")
        return frame

    def _train(
        self, samples: Samples, target: str, params: dict[str, Any], **options: Scalar
    ) -> dict[str, Any]:
        """Trains a model, sets the fitted attributes, and returns the model's description."""
        if samples.weights is not None and self.kind == _estimator_params.BOOSTING:
            params = _estimator_params.for_weights(params, self._given(), float(samples.weights.mean()))
        options |= self._training_options(len(samples.y), params)
        if samples.origins is not None and samples.groups is None:
            # A few groups may leave a fold with only one target value. The copies must then cross the folds.
            with contextlib.suppress(InvalidInput, TrainingFailed):
                return self._train_once(samples, target, options)
        return self._train_once(dataclasses.replace(samples, origins=None), target, options)

    def _train_once(self, samples: Samples, target: str, options: dict[str, Any]) -> dict[str, Any]:
        table, column_options = samples.table(target)
        options = options | column_options
        with _as_estimator(), self._training(table, target, options) as training:
            best = training.wait().best
            with training._cluster._workers.send("GET", f"/v1/models/{best.id}/download") as answer:
                self.model_file_ = answer.read()
        self.metrics_ = best.metrics
        self._fitted_params_ = best.view.get("params") or {}
        self.notes_ = training.notes
        self.budget_ = training.budget or self.budget
        if self.kind == _estimator_params.BOOSTING and self._given().get("importance_type") == "split":
            self.feature_importances_ = self._loaded()._split_counts(samples.features.names)
        elif best.view.get("importance"):
            shares = dict(best.view["importance"])
            self.feature_importances_ = np.array([shares.get(name, 0.0) for name in samples.features.names])
        self.model_id_: str = best.id
        return best.view

    def _fold_count(self, rows: int) -> int:
        if self.folds is not None:
            return self.folds
        return INTERVAL_FOLDS if self._task == "regression" and rows >= _MIN_INTERVAL_ROWS else 2

    def _training_options(self, rows: int, params: dict[str, Any]) -> dict[str, Any]:
        if self.kind is None and params:
            raise ValueError("params are the hyperparameters of one algorithm: set kind, or remove params")
        if self.kind is not None and (self.budget is not None or self.time_limit is not None):
            raise ValueError("budget and time_limit apply to a portfolio: set kind=None, or remove them")
        seed = self.random_state
        if seed is not None and not isinstance(seed, numbers.Integral):
            seed = check_random_state(seed).randint(2**31)
        return {
            "models": [] if self.kind is None else [{"kind": self.kind, "params": params}],
            "task": self._task,
            "folds": self._fold_count(rows) if self.holdout is None else None,
            "holdout": self.holdout,
            "seed": seed,
            "effort": self.effort,
            "budget": self.budget,
            "time_limit": self.time_limit,
        }

    @contextlib.contextmanager
    def _training(self, table: Frame, target: str, options: dict[str, Any]) -> Iterator[Training]:
        """Starts a training, and afterwards removes whatever is not to be kept."""
        cluster = self._find_cluster()
        if cluster is None and self.keep:
            cluster = _local.local()
        self._is_kept = cluster is not None and (not self._is_clone if self.keep is None else self.keep)
        if cluster is None:
            with _local.LocalCluster() as private:
                yield private.train(table, target, **options)
        elif self._is_kept:
            yield cluster.train(cluster.upload(table, name="scikit-learn"), target, **options)
        else:
            with _temporary_training(cluster, table, target, options) as training:
                yield training

    def _find_cluster(self) -> Cluster | None:
        credentials = {"token": self.token, "ca": self.ca, "identity": self.identity}
        if not isinstance(self.cluster, Cluster):
            return _local.find(self.cluster, **credentials)
        if any(credentials.values()):
            raise ValueError("cluster is a dml.Cluster: pass token, ca and identity to that instead")
        return self.cluster

    def _predict(self, X: ArrayLike, outputs: Sequence[str], interval: float | None = None) -> np.ndarray:
        """Returns the named columns of the model's predictions."""
        is_local = hasattr(self, "model_file_") and _program.find() is not None
        parts = []
        for batch in _estimator_input.batches(X):
            rows, names = _estimator_input.features(self, batch, reset=False)
            with _as_estimator():
                if is_local:
                    parts.append(self._loaded()._outputs(rows, outputs, names=names, interval=interval))
                else:
                    parts.append(self._predict_on_cluster(to_frame(rows, names), outputs, interval))
        return np.concatenate(parts)

    def _predict_on_cluster(self, rows: Frame, outputs: Sequence[str], interval: float | None) -> np.ndarray:
        cluster = self._find_cluster()
        if cluster is None:
            reason = f"no cluster is running, and {_program.NOT_INSTALLED}"
            raise _program.ProgramError(f"cannot predict: {reason}")
        if not hasattr(self, "model_file_"):
            # A pickle of release 0.1.0 has only the ID of a model whose features are numbered.
            rows = rows.renamed([f"x{at}" for at in range(len(rows.names))])
            return _model_file.predict_on_cluster(cluster, self.model_id_, rows, outputs, interval)
        if self._is_kept:
            try:
                return _model_file.predict_on_cluster(cluster, self.model_id_, rows, outputs, interval)
            except Problem as problem:
                if problem.status != 404:
                    raise
        return _model_file.predict_on_cluster(cluster, self.model_file_, rows, outputs, interval)


@contextlib.contextmanager
def _temporary_training(
    cluster: Cluster, table: Frame, target: str, options: dict[str, Any]
) -> Iterator[Training]:
    """Starts a training, and deletes it and its dataset afterwards."""
    name = f"scikit-learn-{uuid.uuid4().hex}"
    # Equal tables are one dataset. A column with a unique name makes this dataset and its training private,
    # so that deleting them cannot affect another user or a parallel fit.
    table = table.with_column(name, np.zeros(len(table), dtype=bool))
    excluded = {name, target, options.get("weight"), options.get("group")}
    dataset = None
    try:
        dataset = cluster.upload(table, name=name)
        features = [column for column in dataset.columns if column not in excluded]
        yield cluster.train(dataset, target, features=features, name=name, **options)
    finally:
        if dataset is not None and options["time_limit"] is not None:
            # Each budget has a training of its own.
            for training in list(cluster.trainings()):
                if training.view["dataset"] == dataset.id:
                    _delete(cluster, f"/v1/trainings/{training.id}")
        # By name, because Ctrl-C may have interrupted a request before its response gave the ID.
        for collection in ("trainings", "datasets"):
            _delete(cluster, f"/v1/{collection}/{segment(name)}")


def _delete(cluster: Cluster, path: str) -> None:
    """Deletes a resource if it exists. A failure only warns, so as not to hide the fit's outcome."""
    try:
        with cluster._workers.send("DELETE", path):
            pass
    except (Problem, NoAnswer) as error:
        # Without permission to write, the fit cannot have created anything.
        if getattr(error, "status", None) not in (401, 403, 404):
            warnings.warn(f"cannot delete {path}: {error}", RuntimeWarning, stacklevel=2)


@contextlib.contextmanager
def _as_estimator() -> Iterator[None]:
    """Asks for remedies without the options that an estimator lacks, and raises ValueError for bad input."""
    previous = INTERFACE.set("scikit-learn")
    try:
        yield
    except Problem as problem:
        if problem.status not in (400, 422):
            raise
        raise InvalidInput(problem.status, vars(problem)) from None
    finally:
        INTERFACE.reset(previous)
