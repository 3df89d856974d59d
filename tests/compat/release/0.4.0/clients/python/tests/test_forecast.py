"""Forecasts from data frames."""

import dml
import numpy as np
import pandas as pd
import pytest


def sales(days):
    frame = pd.MultiIndex.from_product([[7, 12], days], names=["store", "day"]).to_frame(index=False)
    offer = frame.day.dt.day_of_year * 7919 % 11 < 3
    return frame.assign(
        offer=offer.astype(int), units=10.0 * frame.store + frame.day.dt.day_of_week + 40 * offer
    )


def test_a_forecast_follows_its_covariates_and_matches_predictions(remote):
    history = sales(pd.date_range("2025-01-01", periods=200)).set_index(["store", "day"])
    future = sales(pd.date_range("2025-07-20", periods=7))
    options = {"time": "day", "series": "store", "horizon": 7, "known": "offer"}
    model = remote.train(history, "units", **options).wait().best
    forecast = model.forecast(future.drop(columns="units"), interval=0.8)
    assert (forecast.summary["frequency"], forecast.summary["from"]) == ("daily", "2025-07-20T00:00:00")

    rows = forecast.to_pandas()
    assert list(rows.columns) == ["store", "day", "forecast", "lower", "upper"]
    assert list(rows.store) == list(future.store)
    assert list(rows.day) == list(future.day)
    assert np.abs(rows.forecast - future.units).mean() < 4
    predicted = model.predict(future, interval=0.8)
    assert np.array_equal(predicted.to_numpy(), rows[["forecast", "lower", "upper"]].to_numpy())
    assert model.evaluate(future)["mae"] == pytest.approx(np.abs(rows.forecast - future.units).mean())
    assert "units: 12" in forecast.plot(12).svg
    with pytest.raises(dml.Problem, match="the series '7' at 2025-07-20"):
        model.forecast().to_pandas()


@pytest.mark.parametrize("zone", [None, "Asia/Tokyo"])
def test_a_forecast_has_the_times_of_the_given_frame(remote, encoding, zone):
    rows = sales(pd.date_range("2025-01-01", periods=63, tz=zone)).drop(columns="offer")
    is_future = rows.day > rows.day[59]
    history, future = rows[~is_future].set_index("day"), rows[is_future]
    model = remote.train(history, "units", time="day", series="store", horizon=3).wait().best
    with pytest.warns(dml.DMLWarning, match="ignores the future values"):
        like_future = remote.model(model.id).forecast(future.drop(columns="units")).to_pandas()
    for found in (model.forecast().to_pandas(), like_future):
        assert found.day.dtype == future.day.dtype
        assert len(found.merge(future, on=["store", "day"])) == 6


def test_like_keeps_the_forecast_options_that_are_not_overridden(remote):
    history = sales(pd.date_range("2025-01-01", periods=60))
    history["region"] = history.store
    options = {"time": "day", "series": "store", "known": "offer", "features": ["offer"]}
    first = remote.train(history, "units", horizon=3, **options).wait().best
    for changes, horizon in [({"horizon": 5}, 5), ({"season": 14}, 3)]:
        summary = remote.train(history, like=first, **changes).wait().best.forecast().summary
        assert (summary["horizon"], summary["series"], summary["known"]) == (horizon, ["store"], ["offer"])
        assert summary["attributes"] == []
