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


def test_the_words_point_to_the_explained_class(remote, encoding, tmp_path):
    texts = [f"order w{n % 17} of w{n % 23 + 20} was {('late', 'fine')[n % 2]} today" for n in range(300)]
    table = pandas.DataFrame({"body": texts, "is_angry": ["yes", "no"] * 150})
    trained = remote.train(table, "is_angry", "text_linear").wait(120).best
    trained.download(tmp_path / "model.dml")
    new = pandas.DataFrame({"body": ["order w1 of w21 was LATE today", "order w1 of w21 was fine today"]})
    loaded = dml.load(tmp_path / "model.dml")
    for explained in (trained.predict(new, explain=True), loaded.predict_table(new, explain=True)):
        assert list(explained["explained_class"]) == ["yes", "yes"]
        late, fine = explained["top_words_body"]
        assert late.startswith("'LATE' +") and fine.startswith("'fine' -")
