"""Trains the LightGBM models of the differential test."""

from pathlib import Path
from typing import Any

import lightgbm
import numpy as np
from import_cases import CATEGORIES, Case, pick, probes, table

OBJECTIVES = [
    *[
        (name, 0)
        for name in "regression regression_l1 huber fair quantile mape poisson gamma tweedie".split()
    ],
    ("binary", 2),
    ("cross_entropy", 0),
    ("multiclass", 3),
    ("multiclassova", 4),
]
VARIANTS: list[dict[str, Any]] = [
    {},
    {"zero_as_missing": True},
    {"use_missing": False},
    {"boosting": "dart"},
    {"boosting": "rf", "bagging_freq": 1, "bagging_fraction": 0.7},
    {"early_stopping_round": 2},
    {"reg_sqrt": True, "extra_trees": True},
]


def splits(node: dict[str, Any], names: list[str]) -> list[tuple[str, float]]:
    if "threshold" not in node:
        return []
    own = [(names[node["split_feature"]], node["threshold"])] if node["decision_type"] == "<=" else []
    return own + splits(node["left_child"], names) + splits(node["right_child"], names)


def case(seed: int, folder: Path) -> Case:
    rng = np.random.default_rng(seed)
    objective, classes = OBJECTIVES[-seed % len(OBJECTIVES)]
    train, target = table(rng, seed % 4 > 0, classes)
    if objective == "cross_entropy":
        target = target / 20
    settings = {
        "objective": objective,
        "num_class": classes if classes > 2 else 1,
        "num_leaves": pick(rng, 2, 7, 31, 100),
        "max_bin": pick(rng, 15, 255),
        "max_cat_to_onehot": pick(rng, 1, 4),
        "sigmoid": pick(rng, 1, 0.7),
        "min_data_in_leaf": 2,
        "min_data_per_group": 2,
        "cat_smooth": 1,
        **VARIANTS[seed % len(VARIANTS)],
    }
    data = lightgbm.Dataset(train, target)
    # A shuffled target makes early stopping certain.
    valid = [data.create_valid(train, rng.permutation(target))] if "early_stopping_round" in settings else []
    model = lightgbm.train({**settings, "seed": seed, "num_threads": 1, "verbose": -1}, data, 12, valid)
    file = folder / "model.txt"
    model.save_model(file)
    trees = model.dump_model()["tree_info"]
    rows = probes(rng, train, [s for tree in trees for s in splits(tree["tree_structure"], list(train))])
    frame = rows.astype({name: "category" for name in CATEGORIES if name in rows})
    shap = np.asarray(model.predict(frame, pred_contrib=True))
    if settings.get("boosting") == "rf":
        # LightGBM explains the sum of a forest's trees, although it predicts their mean.
        shap /= model.current_iteration()
    return Case(
        settings, [file], rows, np.asarray(model.predict(frame)), [str(n) for n in range(classes)], shap
    )
