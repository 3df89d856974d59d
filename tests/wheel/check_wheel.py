"""Uses the installed package `dml-cluster` with no server and no Rust. `run.sh` runs this."""

import pathlib
import pickle
import shutil
import socket
import subprocess
import sys
import unittest.mock

import dml
import numpy as np
import pandas as pd
from dml.sklearn import DMLClassifier, DMLRegressor
from sklearn.model_selection import cross_val_score
from sklearn.utils.estimator_checks import check_estimator

assert pathlib.Path(dml.__file__).is_relative_to(sys.prefix)
assert shutil.which("cargo") is None and shutil.which("dml") is None

# Nothing listens at the default address, even if the developer runs a cluster.
reserved = socket.socket()
reserved.bind(("127.0.0.1", 0))
dml._address.DEFAULT_ADDRESS = f"http://127.0.0.1:{reserved.getsockname()[1]}"

rng = np.random.default_rng(0)
X = pd.DataFrame(
    {
        "plan": rng.choice(["1.1", "1.10", None], 600),
        "joined": pd.date_range("2025-01-01", periods=600).where(rng.random(600) > 0.1),
        "spend": np.where(rng.random(600) > 0.1, rng.random(600), np.nan),
    }
)
y = pd.Series(pd.Categorical(np.where(X["plan"] == "1.10", "1", np.where(X["spend"] > 0.5, "2", "3"))))
fitted = DMLClassifier().fit(X, y)
assert list(fitted.classes_) == ["1", "2", "3"]
assert fitted.score(X, y) > 0.98

# Prediction needs no program.
with unittest.mock.patch.dict("os.environ", DML_PROGRAM="absent"):
    assert np.array_equal(dml.load(fitted.model_file_).predict_proba(X), fitted.predict_proba(X))

predict = (
    "import pickle, sys; m, X = pickle.load(sys.stdin.buffer); pickle.dump(m.predict(X), sys.stdout.buffer)"
)
other = subprocess.run(
    [sys.executable, "-c", predict], input=pickle.dumps((fitted, X)), stdout=subprocess.PIPE
)
assert np.array_equal(pickle.loads(other.stdout), fitted.predict(X))

assert cross_val_score(DMLClassifier(cluster="local"), X, y, cv=2, n_jobs=2).min() > 0.9
check_estimator(DMLClassifier(), on_skip=None)
check_estimator(DMLRegressor(), on_skip=None)

# This cluster is still running when the interpreter exits.
assert dml.local().train(X.assign(churn=y), "churn", effort="fast").wait().best.metrics["accuracy"] > 0.9
