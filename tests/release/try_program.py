"""Runs the README's first commands with an installed program: `python try_program.py DML`."""

import csv
import io
import json
import os
import pathlib
import subprocess
import sys
import tempfile

PENGUINS = pathlib.Path(__file__).resolve().parents[2] / "data/penguins.csv"


def run(directory, *command):
    """Returns the output of a command that has no DML settings, and finds nothing on its PATH."""
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith(("DML_", "PYTHON"))
    }
    environment["PATH"] = str(directory)
    return subprocess.check_output(command, cwd=directory, env=environment, encoding="utf-8", timeout=900)


def train_and_predict(dml):
    """Returns the digest of the best model."""
    with tempfile.TemporaryDirectory() as home:
        run(home, dml, "cluster", "init", "--out", "secrets")
        run(home, dml, "dataset", "add", "--example", "penguins")
        run(home, dml, "train", "penguins", "--target", "species")
        predictions = run(home, dml, "predict", "penguins-species", "penguins", "-o", "-")
        model = json.loads(run(home, dml, "--json", "model", "show", "penguins-species"))
    rows = zip(
        *(csv.DictReader(io.StringIO(text)) for text in (predictions, PENGUINS.read_text())), strict=True
    )
    assert sum(predicted["prediction"] != actual["species"] for predicted, actual in rows) < 10
    return model["digest"]


if __name__ == "__main__":
    print(train_and_predict(os.path.abspath(sys.argv[1])))
