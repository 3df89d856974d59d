"""Writes the models of dml-import's CatBoost unit tests, and CatBoost's answers."""

import json
from pathlib import Path
from typing import Any

import catboost
import numpy as np
import pandas as pd
from catboost_cases import shap_values

FOLDER = Path(__file__).parents[2] / "dml-compute/import/src/catboost/fixtures"


def save(name: str, data: catboost.Pool, formats: list[str], **settings: Any) -> catboost.CatBoost:
    quiet = {"thread_count": 1, "silent": True, "allow_writing_files": False}
    model = catboost.CatBoost({"iterations": 1, "depth": 1, "learning_rate": 0.5, **quiet, **settings}).fit(
        data
    )
    # The other metadata would be most of the file.
    small = model.copy()
    metadata = small.get_metadata()
    params = json.loads(metadata["params"])
    metadata["params"] = json.dumps({key: params[key] for key in ("loss_function", "cat_feature_params")})
    for key in set(metadata.keys()) - {"params", "class_params"}:
        del metadata[key]
    for suffix in formats:
        file = FOLDER / f"{name}.{suffix}"
        small.save_model(str(file), format=suffix)
        if suffix == "json":
            file.write_text(json.dumps(json.loads(file.read_text()), separators=(",", ":")))
    return model


def main() -> None:
    rng = np.random.default_rng(1)
    x = rng.normal(size=200)
    city, shop, member = rng.integers([3, 3, 2], size=(200, 3)).T
    cities = np.array(["Oslo", "São José dos Campos", "long " * 30])
    train = pd.DataFrame(
        {"city": cities[city], "x": np.where(x > 1, np.nan, x), "shop": shop, "member": member > 0}
    )
    target = (city + shop) % 3 + 2 * (x > 0) * (city + 1) + 2 * member
    categorical = ["city", "shop", "member"]
    rows = [
        [cities[0], np.nan, 0, True],
        [cities[1], -0.5, 1, False],
        [cities[2], 0.5, 2, True],
        ["", 0.1, 9, False],
    ]
    probes = catboost.Pool(pd.DataFrame(rows, columns=train.columns), cat_features=categorical)
    answers = {}
    models: list[tuple[str, np.ndarray, str, dict[str, Any]]] = [
        (
            "symmetric",
            target,
            "RawFormulaVal",
            {"nan_mode": "Max", "max_ctr_complexity": 3, "model_size_reg": 0},
        ),
        (
            "lossguide",
            np.array(["low", "mid", "high"])[target // 4],
            "Probability",
            {"loss_function": "MultiClass", "grow_policy": "Lossguide", "max_leaves": 5},
        ),
    ]
    for name, labels, scale, settings in models:
        data = catboost.Pool(train, labels, cat_features=categorical)
        model = save(name, data, ["cbm", "json"], iterations=5, depth=4, **settings)
        answers[name] = {
            "rows": [[str(value) for value in row] for row in rows],
            "predictions": model.predict(probes, scale).ravel().tolist(),
            "shap": shap_values(model, FOLDER / f"{name}.json", probes).ravel().tolist(),
            "importance": model.get_feature_importance().tolist(),
        }
    (FOLDER / "answers.json").write_text(json.dumps(answers))
    save("text", catboost.Pool(train[["city"]], city, text_features=[0]), ["cbm"])
    vectors = pd.DataFrame({"vector": list(rng.normal(size=(20, 2)))})
    data = catboost.Pool(vectors, member[:20], embedding_features=[0])
    save("embedding", data, ["cbm"], loss_function="Logloss")


if __name__ == "__main__":
    main()
