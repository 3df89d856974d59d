"""The choice among budgets under a time limit, with a simulated clock."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
from dml import _time_limit
from dml._notes import DMLWarning


def run(monkeypatch: pytest.MonkeyPatch, limit: float) -> tuple[float | None, list[Any]]:
    """Returns the budget reached and the requests sent. A budget of 1 takes 160 seconds."""
    clock = SimpleNamespace(now=0.0, monotonic=lambda: clock.now)
    monkeypatch.setattr(_time_limit, "time", clock)
    sent: list[Any] = []

    def start(budget: float) -> Any:
        def wait(timeout: float = 1e9) -> Any:
            clock.now += min(160 * budget, timeout)
            if 160 * budget > timeout:
                raise TimeoutError
            return training

        sent.append(budget)
        training = SimpleNamespace(state="succeeded", wait=wait, _until_over=wait)
        training.cancel = lambda: sent.append("cancel")
        return training

    return _time_limit.train_within(start, 1, limit).budget, sent


def test_the_last_training_in_time_is_kept_and_named(monkeypatch: pytest.MonkeyPatch) -> None:
    assert run(monkeypatch, 300) == (1, [0.0625, 0.25, 1])
    assert run(monkeypatch, 60) == (0.25, [0.0625, 0.25, 1, "cancel", 0.25])


def test_a_missed_limit_gives_a_model_and_a_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.warns(DMLWarning, match="time-limit-missed"):
        assert run(monkeypatch, 5) == (0.0625, [0.0625])
