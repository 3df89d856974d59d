"""Trains the XGBoost models of the differential test."""

import json
from pathlib import Path
from typing import Any

import numpy as np
import xgboost
from import_cases import CATEGORIES, Case, pick, probes, table

OBJECTIVES: list[tuple[str, int, dict[str, Any]]] = [
    ("reg:squarederror", 0, {}),
    ("binary:logistic", 2, {}),
    ("multi:softprob", 3, {"num_class": 3}),
    ("count:poisson", 0, {}),
    ("reg:gamma", 0, {}),
    ("reg:tweedie", 0, {}),
    ("binary:logistic", 2, {"base_score": 0.2, "scale_pos_weight": 3}),
    ("reg:absoluteerror", 0, {}),
    ("reg:quantileerror", 0, {"quantile_alpha": 0.8}),
    ("reg:pseudohubererror", 0, {"huber_slope": 10}),
    ("reg:squaredlogerror", 0, {"base_score": 9}),
    ("reg:logistic", 0, {}),
    ("multi:softprob", 7, {"num_class": 7}),
]
VARIANTS: list[dict[str, Any]] = [
    {},
    {"booster": "dart", "rate_drop": 0.3},
    {"num_parallel_tree": 2, "subsample": 0.7},
    {"grow_policy": "lossguide", "max_leaves": 20},
    {"gamma": 0.5},
]


def case(seed: int, folder: Path) -> Case:
    rng = np.random.default_rng(seed)
    objective, classes, extra = OBJECTIVES[seed % len(OBJECTIVES)]
    categorical = seed % 4 > 0
    train, target = table(rng, categorical, classes)
    if objective == "reg:logistic":
        target = target / 20
    settings = {
        "objective": objective,
        "tree_method": pick(rng, "hist", "approx" if categorical else "exact"),
        "max_depth": pick(rng, 1, 3, 6, 10),
        "max_cat_to_onehot": pick(rng, 1, 8),
        "min_child_weight": 0.1,
        **extra,
        **VARIANTS[seed % len(VARIANTS)],
    }
    if objective in ("reg:absoluteerror", "reg:quantileerror"):
        settings.pop("num_parallel_tree", None)
    if objective in ("reg:absoluteerror", "reg:quantileerror") or "grow_policy" in settings:
        settings["tree_method"] = "hist"
    stops = seed % 3 == 2
    model = xgboost.train(
        {**settings, "seed": seed, "nthread": 1},
        xgboost.DMatrix(train, target, enable_categorical=True),
        8,
        # A shuffled target makes early stopping certain. The file keeps the trees after the best iteration.
        evals=[(xgboost.DMatrix(train, rng.permutation(target), enable_categorical=True), "valid")],
        early_stopping_rounds=2 if stops else None,
        verbose_eval=False,
    )
    files = [folder / "model.json", folder / "model.ubj"]
    for file in files:
        model.save_model(file)
    booster = json.loads(files[0].read_bytes())["learner"]["gradient_booster"]
    splits = [
        (train.columns[tree["split_indices"][node]], tree["split_conditions"][node])
        for tree in booster.get("gbtree", booster)["model"]["trees"]
        for node, child in enumerate(tree["left_children"])
        if child >= 0
    ]
    rows = probes(rng, train, splits)
    categories = CATEGORIES if categorical else {}
    frame = rows.copy()
    for name, values in categories.items():
        # XGBoost needs the categories of training, and converting to them makes an unseen one missing.
        frame[name] = rows[name].where(rows[name].isin(values)).astype(train[name].dtype)
    data = xgboost.DMatrix(frame, enable_categorical=True)
    rounds = (0, model.best_iteration + 1 if stops else 0)
    predictions = model.predict(data, iteration_range=rounds)
    shap = model.predict(data, iteration_range=rounds, pred_contribs=True)
    spec = {}
    if categorical and xgboost.__version__.startswith("2."):
        spec["categories"] = {name: [str(value) for value in values] for name, values in categories.items()}
    return Case(settings, files, rows, predictions, [str(n) for n in range(classes)], shap, spec)
