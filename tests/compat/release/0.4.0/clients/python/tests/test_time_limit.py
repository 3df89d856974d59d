"""The choice among budgets under a time limit, with a simulated clock."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest
from dml import _time_limit


def run(monkeypatch: pytest.MonkeyPatch, limit: float, other: str = "") -> tuple[float | None, list[float]]:
    """Returns the budget reached and those cancelled. A budget of 1 takes 160 seconds.

    `other` says whether someone else submits each training "before" or "after"."""
    clock = SimpleNamespace(now=0.0, monotonic=lambda: clock.now)
    monkeypatch.setattr(_time_limit, "time", clock)
    cancelled: list[float] = []

    def start(budget: float, name: str = "mine") -> MagicMock:
        def wait(timeout: float) -> None:
            clock.now += min(160 * budget, timeout)
            if 160 * budget > timeout:
                raise TimeoutError

        training = MagicMock(
            id=budget, state="succeeded", _until_over=wait, cancel=lambda: cancelled.append(budget)
        )
        training.notes = [{"code": "training-joined"}] if other == "before" else []
        training._cluster.training.return_value.name = "mine" if other == "after" else name
        return training

    return _time_limit.train_within(start, 1, limit).budget, cancelled


def test_the_last_training_in_time_is_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    assert run(monkeypatch, 300) == (1, [])
    assert run(monkeypatch, 60) == (0.25, [1])
    assert run(monkeypatch, 5) == (0.01, [0.0625])
    with pytest.raises(TimeoutError, match="smallest budget"):
        run(monkeypatch, 1)


@pytest.mark.parametrize("other", ["before", "after"])
def test_a_shared_training_is_not_cancelled(monkeypatch: pytest.MonkeyPatch, other: str) -> None:
    assert run(monkeypatch, 60, other) == (0.25, [])
