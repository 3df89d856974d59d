"""The estimators' hyperparameters, and the translation of LightGBM's and scikit-learn's names to them."""

from __future__ import annotations

import numbers
import os
import re
import warnings
from collections.abc import Mapping, Sequence
from typing import Any

from ._loaded_model import MAX_THREADS
from ._notes import DMLWarning
from ._types import Scalar

BOOSTING = "gradient_boosting"

_LIGHTGBM_SPELLINGS = {
    "boosting_type": "boost boosting",
    "categorical_feature": "cat_column cat_feature categorical_column",
    "colsample_bytree": "feature_fraction sub_feature",
    "device_type": "device",
    "early_stopping_rounds": "early_stopping_round",
    "is_unbalance": "unbalance unbalanced_sets",
    "l1_regularization": "lambda_l1 reg_alpha",
    "l2_regularization": "lambda lambda_l2 reg_lambda",
    "learning_rate": "eta shrinkage_rate",
    "max_bins": "max_bin",
    "max_delta_step": "max_leaf_output max_tree_output",
    "max_features": "colsample_bynode feature_fraction_bynode sub_feature_bynode",
    "max_leaves": "max_leaf num_leaf num_leaves",
    "metric": "metric_types metrics",
    "min_child_weight": "min_hessian min_sum_hessian min_sum_hessian_in_leaf min_sum_hessian_per_leaf",
    "min_samples_leaf": "min_child_samples min_data min_data_in_leaf min_data_per_leaf",
    "min_split_gain": "min_gain_to_split",
    "monotone_constraints": "mc monotone_constraint",
    "n_estimators": (
        "n_iter nrounds num_boost_round num_iteration num_iterations num_round num_rounds num_tree num_trees"
    ),
    "n_jobs": "nthread nthreads num_thread num_threads",
    "num_class": "num_classes",
    "objective": "app application objective_type",
    "random_splits": "extra_tree extra_trees",
    "seed": "random_seed",
    "subsample": "bagging bagging_fraction sub_row",
    "subsample_for_bin": "bin_construct_sample_cnt",
    "subsample_freq": "bagging_freq",
}

ALIASES = {alias: name for name, aliases in _LIGHTGBM_SPELLINGS.items() for alias in aliases.split()}
"""The name that each of LightGBM's other spellings stands for."""

_SKLEARN_ALIASES = {
    "categorical_features": "categorical_feature",
    "loss": "objective",
    "max_iter": "n_estimators",
    "max_leaf_nodes": "max_leaves",
    "monotonic_cst": "monotone_constraints",
    "quantile": "alpha",
}
"""The names of scikit-learn's HistGradientBoosting. Other algorithms have some as their own."""

_BOOSTING_ALIASES = ALIASES | _SKLEARN_ALIASES

MAX_ITERATIONS = 10_000
_MAX_LEAVES = 65_536

_AUTO_STOPPING_ROWS = 10_000
"""The number of rows above which `early_stopping="auto"` is on, as in scikit-learn."""

_PENALTIES = ("l1_regularization", "l2_regularization", "min_child_weight", "min_split_gain")
"""The hyperparameters that are compared with sums of the rows' derivatives."""

_RESCALED_OBJECTIVES = ("huber", "poisson", "tweedie", "absolute_error", "l1", "mae")
"""The objectives whose derivatives differ from LightGBM's."""

_FIXED = {
    "boost_from_average": True,
    "boosting_type": "gbdt",
    "device_type": "cpu",
    "scoring": "loss",
    "subsample_for_bin": 200_000,
    "warm_start": False,
}
"""The parameters of LightGBM and scikit-learn that DML cannot vary, and the value that is accepted."""

_NOT_FOR_TRAINING = (
    "deterministic",
    "feature_pre_filter",
    "force_col_wise",
    "force_row_wise",
    "n_jobs",
    "verbose",
    "verbosity",
)

_DEFAULT_OBJECTIVES = {
    "classification": "binary log_loss multiclass softmax".split(),
    "regression": "l2 l2_root mean_squared_error mse regression regression_l2 rmse".split(),
}

_OBJECTIVE_ALIASES = {"mean_absolute_error": "absolute_error", "regression_l1": "absolute_error"}

_RANKING_METRICS = frozenset(
    """
    accuracy average_precision balanced_accuracy brier f1 log_loss macro_f1 mae mape mcc precision r2 recall
    rmse rmsle roc_auc gamma_deviance poisson_deviance tweedie_deviance pinball
    """.split()
)
"""The values of `dml train --metric`."""

_LIGHTGBM_METRICS = ("average_precision", "log_loss", "mae", "mape", "rmse")
"""Those that can also score an `eval_set`."""

_OTHER_NAMES = """
    C alpha alpha_scale arithmetic_features batch_size binarize bootstrap category_crosses class_weight
    dropout early_stopping epsilon eta0 fit_prior frequency_scale group_statistics hidden_layers hidden_units
    integer_categories is_unbalance keep_best l1_ratio learning_rate linear_trend loss max_delta_step
    max_depth max_iter max_tree_kib metric min_samples_split monotone_constraints n_iter_no_change n_neighbors
    objective one_hot_max_size penalty power power_t random_strength scale_pos_weight shards tol
    tweedie_variance_power validation_fraction var_smoothing weight_decay weights
    char_ngrams max_ngrams max_sample_mib
    early_stopping_min_delta first_metric_only gradient_sampling importance_type monotone
"""

_COMMON_WORDS = "app application bagging boost boosting device mc metrics quantile scoring seed".split()
"""The names that callers may use for attributes of their own."""

NAMES = frozenset(
    [*_BOOSTING_ALIASES, *ALIASES.values(), *_FIXED, *_NOT_FOR_TRAINING, *_OTHER_NAMES.split()]
).difference(_COMMON_WORDS)
"""The attributes whose assignment sets a hyperparameter, even if the constructor did not get it."""


def translate(
    given: Mapping[str, Any], kind: str | None, task: str, features: Sequence[str], rows: int
) -> dict[str, Any]:
    """Returns the hyperparameters that are set, under DML's names."""
    has_no_leaf_limit = given.get("max_leaf_nodes", 0) is None
    given = {name: value for name, value in given.items() if value is not None}
    if kind != BOOSTING:
        # A custom learner may have a hyperparameter with any of LightGBM's names.
        return {name: value for name, value in given.items() if name != "n_jobs"}
    params: dict[str, Any] = {}
    spellings: dict[str, str] = {}
    for spelling, value in given.items():
        name = _BOOSTING_ALIASES.get(spelling, spelling)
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
    if has_no_leaf_limit:
        params.setdefault("max_leaves", min(max(2, rows), _MAX_LEAVES))
    if params.get("early_stopping") == "auto":
        params["early_stopping"] = rows > _AUTO_STOPPING_ROWS
    elif type(params.get("early_stopping")) is int and params["early_stopping"] > 1:
        rounds = params.pop("early_stopping")
        if params.setdefault("early_stopping_rounds", rounds) != rounds:
            raise ValueError("early_stopping and early_stopping_rounds give different rounds: remove one")
    objective = params.pop("objective", None)
    if callable(objective):
        raise ValueError(f"{spellings['objective']} cannot be a function: name one of DML's objectives")
    if objective is not None and objective not in _DEFAULT_OBJECTIVES[task]:
        params["objective"] = _OBJECTIVE_ALIASES.get(objective, objective)
    if spellings.get("alpha") == "quantile" and objective != "quantile":
        del params["alpha"]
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
    if isinstance(signs, Mapping) and set(signs) <= set(features):
        signs = [signs.get(name, 0) for name in features]
    if isinstance(signs, (str, Mapping, numbers.Number)) or len(signs) != len(features):
        raise ValueError(f"monotone_constraints must list -1, 0 or 1 for all {len(features)} features")
    return params | {f"monotone.{name}": sign for name, sign in zip(features, signs, strict=True) if sign}


def align_constraints(params: dict[str, Any], given: Mapping[str, Any], labels: Sequence[str]) -> None:
    """Makes `monotone_constraints` refer to the second of two labels. A model sorts "2" before "10"."""
    are_integers = len(labels) == 2 and all(re.fullmatch(r"[+-]?[0-9]{1,18}", label) for label in labels)
    if are_integers and int(labels[0]) > int(labels[1]):
        derived = [name for name in params if name.startswith("monotone.") and name not in given]
        params.update({name: -int(params[name]) for name in derived})


def lookup(given: Mapping[str, Any], kind: str | None, name: str) -> Scalar:
    """Returns the value that was given for a parameter under any of its names, or None."""
    aliases = _BOOSTING_ALIASES if kind == BOOSTING else {}
    values = (value for spelling, value in given.items() if aliases.get(spelling, spelling) == name)
    return next((value for value in values if value is not None), None)


def take_metric(params: dict[str, Any], kind: str | None) -> str | None:
    """Removes and returns `metric` if it is the option of the training, and has no meaning in LightGBM."""
    metric = params.get("metric")
    is_shared = kind == BOOSTING and metric in _LIGHTGBM_METRICS
    if kind is None or isinstance(metric, str) and metric in _RANKING_METRICS and not is_shared:
        return params.pop("metric", None)
    return None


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
    """Returns the threads of a fit or a prediction, or None for all. Negative values count as in joblib."""
    if n_jobs in (None, 0, -1):
        return None
    if not isinstance(n_jobs, numbers.Integral):
        raise ValueError(f"n_jobs must be an integer or None, not {n_jobs!r}")
    count = int(n_jobs)
    return min(count, MAX_THREADS) if count > 0 else max(1, (os.cpu_count() or 1) + 1 + count)
