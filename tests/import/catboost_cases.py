"""Trains the CatBoost models of the differential test."""

import json
from pathlib import Path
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


def shap_values(model: catboost.CatBoost, json_file: Path, data: catboost.Pool) -> np.ndarray:
    if model.get_all_params()["grow_policy"] != "SymmetricTree":
        # CatBoost's values for these trees add up to the prediction only after a round trip through JSON,
        # which gives each leaf a node of its own.
        model = catboost.CatBoost().load_model(str(json_file), format="json")
    return model.get_feature_importance(data, type="ShapValues", thread_count=1)


def use_gpu_ctrs(model: catboost.CatBoost, file: Path) -> None:
    """Gives a model the CTR types that only training on a GPU produces, and that a CPU can evaluate."""
    model.save_model(str(file), format="json")
    content = json.loads(file.read_text())
    for key in content.keys() & {"ctr_data", "features_info"}:
        text = json.dumps(content[key]).replace("Counter", "FeatureFreq")
        content[key] = json.loads(text.replace("BinarizedTarget", "FloatTarget"))
    file.write_text(json.dumps(content))
    model.load_model(str(file), format="json")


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
    policy = ["SymmetricTree", "SymmetricTree", "Depthwise", "Lossguide"][seed % 4]
    if loss == "MultiClassOneVsAll" or "MeanValue" in ctrs[0]:
        # With that loss, Lossguide finds no split. With that CTR, CatBoost misreads its own JSON.
        policy = "SymmetricTree"
    settings = {
        "loss_function": loss,
        "grow_policy": policy,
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
    if seed % 20 in (4, 12) and not catboost.__version__.startswith("0."):
        use_gpu_ctrs(model, folder / "gpu.json")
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
