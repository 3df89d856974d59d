"""Actual values and retraining for a deployed forecaster."""

import pandas as pd
import pytest


def test_a_forecaster_is_scored_on_a_frame_without_ids(remote):
    days = pd.date_range("2025-01-01", periods=103)
    rows = pd.DataFrame({"day": days, "units": 50.0 + days.day_of_week + days.day_of_year * 7919 % 5})
    model = remote.train(rows[:100], "units", time="day", horizon=7).wait().best
    errors = model.forecast().to_pandas().forecast[:3] - rows.units[100:].to_numpy()
    deployment = remote.deployments.deploy("daily-units", model).wait()
    assert deployment.add_outcomes(rows) == 3
    quality = deployment.quality()
    assert quality.versions[0]["metrics"]["bias"] == pytest.approx(errors.mean())
    assert [step["metrics"]["bias"] for step in quality.steps()] == pytest.approx(list(errors))
    (workflow,) = deployment.retrain(history="units.csv", dry_run=True)
    assert 'file = "units.csv"' in workflow["source"]
