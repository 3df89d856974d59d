"""Uses the installed package `dml-client`, alone, against the program in the first argument."""

import importlib.util
import os
import sys

import dml

assert importlib.util.find_spec("dml._native") is None

try:
    dml.local()
except dml.ProgramError:
    os.environ["DML_PROGRAM"] = sys.argv[1]
else:
    sys.exit("the pure client must not contain the program")

with dml.local() as cluster:
    training = cluster.train([{"x": x, "y": 2 * x} for x in range(20)], "y", "linear").wait()
    assert round(training.best.predict([{"x": 50}])[0]["prediction"]) == 100
