"""The estimators' hyperparameters, and the translation of LightGBM's names to them."""

from __future__ import annotations

import numbers
import os
import warnings
from collections.abc import Mapping, Sequence
from typing import Any

from ._loaded_model import MAX_THREADS
from ._notes import DMLWarning
from ._types import Scalar

BOOSTING = "gradient_boosting"

ALIASES = {
    "bagging_fraction": "subsample",
    "bagging_freq": "subsample_freq",
    "colsample_bynode": "max_features",
    "early_stopping_round": "early_stopping_rounds",
    "extra_trees": "random_splits",
    "feature_fraction": "colsample_bytree",
    "feature_fraction_bynode": "max_features",
    "lambda_l1": "l1_regularization",
    "lambda_l2": "l2_regularization",
    "max_bin": "max_bins",
    "min_child_samples": "min_samples_leaf",
    "min_data_in_leaf": "min_samples_leaf",
    "min_gain_to_split": "min_split_gain",
    "min_sum_hessian_in_leaf": "min_child_weight",
    "num_iterations": "n_estimators",
    "num_leaves": "max_leaves",
    "reg_alpha": "l1_regularization",
    "reg_lambda": "l2_regularization",
}

_PENALTIES = ("l1_regularization", "l2_regularization", "min_child_weight", "min_split_gain")
"""The hyperparameters that are compared with sums of the rows' derivatives."""

_RESCALED_OBJECTIVES = ("huber", "poisson", "tweedie", "absolute_error", "l1", "mae")
"""The objectives whose derivatives differ from LightGBM's."""

_FIXED = {"boosting_type": "gbdt", "subsample_for_bin": 200_000}
"""LightGBM's parameters that DML cannot vary, and the value that is accepted."""

_NOT_FOR_TRAINING = ("n_jobs", "verbose", "verbosity", "deterministic", "force_col_wise", "force_row_wise")

_DEFAULT_OBJECTIVES = {
    "classification": ("binary", "multiclass"),
    "regression": ("regression", "regression_l2", "l2", "mse", "rmse"),
}

_OTHER_NAMES = """
    C alpha alpha_scale arithmetic_features batch_size binarize bootstrap category_crosses class_weight
    dropout early_stopping epsilon eta0 fit_prior frequency_scale group_statistics hidden_layers hidden_units
    integer_categories is_unbalance keep_best l1_ratio learning_rate linear_trend loss max_delta_step
    max_depth max_iter max_tree_kib metric min_samples_split monotone_constraints n_iter_no_change n_neighbors
    objective one_hot_max_size penalty power power_t random_strength scale_pos_weight shards tol
    tweedie_variance_power validation_fraction var_smoothing weight_decay weights
    categorical_feature first_metric_only importance_type num_class
"""

NAMES = frozenset([*ALIASES, *ALIASES.values(), *_FIXED, *_NOT_FOR_TRAINING, *_OTHER_NAMES.split()])
"""The attributes whose assignment sets a hyperparameter, even if the constructor did not get it."""


def translate(
    given: Mapping[str, Any], kind: str | None, task: str, features: Sequence[str], rows: int
) -> dict[str, Any]:
    """Returns the hyperparameters that are set, under DML's names."""
    given = {name: value for name, value in given.items() if value is not None}
    if kind != BOOSTING:
        # A custom learner may have a hyperparameter with any of LightGBM's names.
        return {name: value for name, value in given.items() if name != "n_jobs"}
    params: dict[str, Any] = {}
    spellings: dict[str, str] = {}
    for spelling, value in given.items():
        name = ALIASES.get(spelling, spelling)
        if name in params and params[name] != value:
            raise ValueError(f"{spellings[name]} and {spelling} are the same hyperparameter: remove one")
        if name not in _NOT_FOR_TRAINING:
            params[name] = value
            spellings[name] = spelling
    _take_subsample_freq(params, is_lightgbm=any(name in ALIASES for name in given))
    for name, accepted in _FIXED.items():
        if params.pop(name, accepted) != accepted:
            raise ValueError(f"DML supports only {spellings[name]}={accepted!r}: remove the parameter")
    if params.pop("importance_type", "gain") not in ("gain", "split"):
        raise ValueError("importance_type must be 'gain' or 'split'")
    params.pop("categorical_feature", None)
    if task == "classification":
        # The target decides.
        params.pop("num_class", None)
    if params.get("max_depth") == -1:
        params["max_depth"] = 0
    if params.get("objective") in _DEFAULT_OBJECTIVES[task]:
        del params["objective"]
    elif params.get("objective") == "regression_l1":
        params["objective"] = "absolute_error"
    if params.get("objective") in _RESCALED_OBJECTIVES and (penalties := _lightgbm_penalties(params, given)):
        names = ", ".join(spellings[name] for name in penalties)
        message = f"the {params['objective']} loss has another scale than in LightGBM: retune {names}"
        warnings.warn(DMLWarning(message), stacklevel=3)
    leaf_size = params.get("min_samples_leaf")
    cap = max(1, rows // 16)
    if "min_samples_leaf" not in given and isinstance(leaf_size, numbers.Integral) and int(leaf_size) > cap:
        message = f"{spellings['min_samples_leaf']}={leaf_size} is capped at {cap}, 1/16 of the rows"
        warnings.warn(DMLWarning(message), stacklevel=3)
    signs = params.pop("monotone_constraints", [0] * len(features))
    if isinstance(signs, (str, Mapping, numbers.Number)) or len(signs) != len(features):
        raise ValueError(f"monotone_constraints must list -1, 0 or 1 for all {len(features)} features")
    return params | {f"monotone.{name}": sign for name, sign in zip(features, signs, strict=True) if sign}


def _lightgbm_penalties(params: Mapping[str, Any], given: Mapping[str, Any]) -> list[str]:
    """Returns the names of the nonzero penalties that were given under one of LightGBM's names."""
    own = [name for name in ("l1_regularization", "l2_regularization") if given.get(name) is not None]
    return [name for name in _PENALTIES if name not in own and params.get(name)]


def for_weights(params: dict[str, Any], given: Mapping[str, Any], mean_weight: float) -> dict[str, Any]:
    """Divides LightGBM's penalties by the mean weight, as the booster does with the weights themselves."""
    return params | {name: float(params[name]) / mean_weight for name in _lightgbm_penalties(params, given)}


def _take_subsample_freq(params: dict[str, Any], *, is_lightgbm: bool) -> None:
    """Removes `subsample_freq`. `subsample` is also DML's own name, which applies without a frequency."""
    frequency = params.pop("subsample_freq", None if is_lightgbm else 1)
    if frequency == 0:
        params.pop("subsample", None)
    elif frequency != 1 and params.get("subsample", 1) != 1:
        other = "ignores it without subsample_freq" if frequency is None else f"does so every {frequency}"
        message = f"subsample draws rows in every iteration, but LightGBM {other}: set subsample_freq=1 or 0"
        warnings.warn(DMLWarning(message), stacklevel=4)


def threads(n_jobs: Scalar) -> int | None:
    """Returns the threads of a prediction, or None for all. Negative values count as in joblib."""
    if n_jobs in (None, 0, -1):
        return None
    if not isinstance(n_jobs, numbers.Integral):
        raise ValueError(f"n_jobs must be an integer or None, not {n_jobs!r}")
    count = int(n_jobs)
    return min(count, MAX_THREADS) if count > 0 else max(1, (os.cpu_count() or 1) + 1 + count)
