"""One machine's part in a distributed fit of LightGBM or XGBoost, for scaling.py.

It prints a line when it has read its rows, starts at the next line of its input, and prints the digest of its
model. Its argument is JSON.
"""

import hashlib
import json
import sys
from contextlib import nullcontext
from importlib import import_module
from typing import Any

import numpy as np

ITERATIONS = 100
LEAVES = 31


def fit_lightgbm(features: np.ndarray, labels: np.ndarray, place: dict[str, Any]) -> str:
    import lightgbm

    params = {"objective": "binary", "num_leaves": LEAVES, "num_threads": 1, "verbose": -1}
    if len(place["addresses"]) > 1:
        params |= {
            "tree_learner": "data",
            "pre_partition": True,
            "num_machines": len(place["addresses"]),
            "machines": ",".join(place["addresses"]),
            "local_listen_port": place["port"],
        }
    model = lightgbm.train(params, lightgbm.Dataset(features, labels), ITERATIONS)
    return str(model.dump_model()["tree_info"])


def fit_xgboost(features: np.ndarray, labels: np.ndarray, place: dict[str, Any]) -> str:
    import xgboost

    params = {"objective": "binary:logistic", "grow_policy": "lossguide", "max_depth": 0, "eta": 0.1}
    tracker = place["tracker"]
    with xgboost.collective.CommunicatorContext(**tracker) if tracker else nullcontext():
        matrix = xgboost.QuantileDMatrix(features, labels, nthread=1)
        model = xgboost.train(params | {"max_leaves": LEAVES, "nthread": 1}, matrix, ITERATIONS)
        return str(model.get_dump())


def main() -> None:
    place = json.loads(sys.argv[1])
    import_module(place["library"].lower())
    shard = np.array_split(np.load(place["table"], mmap_mode="r"), len(place["addresses"]))[place["rank"]]
    features, labels = np.array(shard[:, :-1]), np.array(shard[:, -1])
    print("ready", flush=True)
    sys.stdin.readline()
    fit = fit_lightgbm if place["library"] == "LightGBM" else fit_xgboost
    print("model", hashlib.sha256(fit(features, labels, place).encode()).hexdigest(), flush=True)
    # The CPU time of a process can be read only while it exists.
    sys.stdin.readline()


if __name__ == "__main__":
    main()
