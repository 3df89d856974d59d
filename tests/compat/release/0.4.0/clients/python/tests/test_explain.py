"""Explanations and decision thresholds, against the cluster at DML_TEST_URL."""

import math
import os
import pathlib

import dml
import pandas
import pytest

PENGUINS = pathlib.Path(__file__).parents[3] / "data" / "penguins.csv"


@pytest.fixture(scope="module")
def model():
    cluster = dml.Cluster(os.environ["DML_TEST_URL"])
    return cluster.train(cluster.upload(PENGUINS), "sex", ["logistic"], effort="fast").wait(120).best


def test_a_large_frame_is_explained_in_parts(model):
    frame = pandas.concat([pandas.read_csv(PENGUINS)] * 30, ignore_index=True)
    explained = model.predict(frame, explain=True)
    assert len(explained) > 10_000 and explained.index.equals(frame.index)
    log_odds = explained["base_value"] + explained.filter(like="contribution_").sum(axis=1)
    probabilities = log_odds.map(lambda value: 1 / (1 + math.exp(-value)))
    assert (probabilities - explained["probability_female"]).abs().max() < 1e-9


def test_a_threshold_selects_the_label(model):
    rows = [{"body_mass_g": 6000}]
    assert model.predict(rows)[0]["prediction"] == "male"
    assert model.predict(rows, threshold=0, positive="female")[0]["prediction"] == "female"
    with pytest.raises(dml.Problem, match="positive class"):
        model.predict(PENGUINS, threshold=0.5, positive="a & b")
