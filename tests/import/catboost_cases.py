"""Trains the CatBoost models of the differential test."""

import json
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any

import catboost
import numpy as np
from import_cases import CATEGORIES, Case, pick, probes, table

LOSSES: list[tuple[str, list[Any]]] = [
    ("RMSE", []),
    ("Logloss", ["stays", "leaves"]),
    ("MultiClass", ["low", "middle", "high"]),
    ("MultiClassOneVsAll", [10, -1, 2, 7, 30]),
    ("Poisson", []),
    ("CrossEntropy", [0, 1]),
    ("Tweedie:variance_power=1.5", []),
    ("MAE", []),
    ("MAPE", []),
    ("Quantile:alpha=0.8", []),
    ("Expectile:alpha=0.3", []),
    ("Huber:delta=10", []),
    ("Lq:q=3", []),
]
CTRS = [
    ["Borders", "Counter"],
    ["Buckets"],
    ["BinarizedTargetMeanValue"],
    ["Borders:Prior=-1:Prior=2"],
    ["Counter:CtrBorderCount=50"],
]


def one_output(node: dict[str, Any], output: int) -> dict[str, Any]:
    if "value" in node:
        return {**node, "value": float(np.atleast_1d(node["value"])[output])}
    return {**node, **{side: one_output(node[side], output) for side in ("left", "right")}}


def shap_values(model: catboost.CatBoost, json_file: Path, data: catboost.Pool) -> np.ndarray:
    """Returns CatBoost's SHAP values.

    For non-symmetric trees, they add up to the prediction only if the model has one output and was loaded
    from JSON, which gives each leaf a node of its own. With several outputs, CatBoost may even crash.
    """
    content = json.loads(json_file.read_bytes())
    if "trees" not in content:
        return model.get_feature_importance(data, type="ShapValues", thread_count=1)
    values = []
    for output, bias in enumerate(content["scale_and_bias"][1]):
        trees = [one_output(tree, output) for tree in content["trees"]]
        with NamedTemporaryFile("w") as file:
            file.write(
                json.dumps({**content, "model_info": {}, "trees": trees, "scale_and_bias": [1, [bias]]})
            )
            file.flush()
            single = catboost.CatBoost().load_model(file.name, format="json")
        values.append(single.get_feature_importance(data, type="ShapValues", thread_count=1))
    return np.stack(values, axis=1)


def case(seed: int, folder: Path) -> Case:
    rng = np.random.default_rng(seed)
    loss, labels = LOSSES[seed % len(LOSSES)]
    train, target = table(rng, seed % 7 < 6, len(labels))
    categorical = [name for name in CATEGORIES if name in train]
    if labels:
        target = np.array(labels)[target]
    ctrs = CTRS[seed % len(CTRS)]
    if loss.startswith(("RMSE", "MAE", "MAPE", "Quantile", "Poisson")):
        ctrs = [ctr if ctr.startswith("Counter") else f"{ctr}:TargetBorderCount=3" for ctr in ctrs]
    settings = {
        "loss_function": loss,
        "grow_policy": ["SymmetricTree", "SymmetricTree", "Depthwise", "Lossguide"][seed % 4],
        "depth": pick(rng, 2, 4, 6, 9),
        "border_count": pick(rng, 8, 32, 300),
        "nan_mode": pick(rng, "Min", "Max"),
        "one_hot_max_size": pick(rng, 1, 3, 6),
        "max_ctr_complexity": 4,
        "model_size_reg": 0,
        "simple_ctr": ctrs,
        "combinations_ctr": ctrs,
    }
    model = (catboost.CatBoostClassifier if labels else catboost.CatBoostRegressor)(
        8,
        learning_rate=0.1,
        random_seed=seed,
        thread_count=1,
        silent=True,
        allow_writing_files=False,
        **settings,
    )
    # A shuffled target makes an early iteration the best.
    valid = (train, rng.permutation(target)) if seed % 6 == 5 else None
    model.fit(train, target, cat_features=categorical, eval_set=valid)
    borders = model.get_borders().items()
    rows = probes(rng, train, [(train.columns[n], border) for n, values in borders for border in values])
    # CatBoost rejects missing categories in a data frame, and reads them as empty strings from a file.
    data = catboost.Pool(rows.fillna(dict.fromkeys(categorical, "")), cat_features=categorical)
    scaled = seed % 9 == 8
    if scaled:
        model.set_scale_and_bias(0.7, rng.random(len(labels) if len(labels) > 2 else 1).tolist())
    files = [folder / "model.cbm", folder / "model.json"]
    for file in files:
        model.save_model(str(file), format=file.suffix[1:])
    # CatBoost cannot explain a scaled model.
    shap = None if scaled else shap_values(model, files[1], data)
    predictions = (model.predict_proba if labels else model.predict)(data, thread_count=1)
    # The JSON files of version 0 have no column names.
    spec = {"columns": list(train)} if catboost.__version__.startswith("0.") else {}
    return Case(settings, files, rows, predictions, [str(label) for label in sorted(labels)], shap, spec)
