"""Training within a time limit, which chooses among trainings with growing budgets."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from ._http import Problem
from ._notes import warn_once

if TYPE_CHECKING:
    from ._cluster import Training

_MIN_BUDGET = 0.01
_MAX_BUDGET = 100
_MAX_SECONDS = 86_400
_LADDER = (0.0625, 0.25, 1.0)


def train_within(start: Callable[[float], Training], budget: float, seconds: float) -> Training:
    """Returns the last training that succeeds in time. The first always runs to its end."""
    if not _MIN_BUDGET <= budget <= _MAX_BUDGET:
        raise ValueError(f"budget must be from {_MIN_BUDGET} to {_MAX_BUDGET}, not {budget}")
    if not 0 < seconds <= _MAX_SECONDS:
        raise ValueError(f"time_limit must be more than 0 and at most {_MAX_SECONDS} seconds, not {seconds}")
    deadline = time.monotonic() + seconds
    reached, *larger = sorted({max(budget * fraction, _MIN_BUDGET) for fraction in _LADDER})
    result = start(reached).wait()
    is_late = time.monotonic() > deadline
    warning = "even the smallest budget took longer than the time limit" if is_late else None
    for step in larger:
        if time.monotonic() >= deadline:
            break
        training = start(step)
        try:
            training._until_over(max(deadline - time.monotonic(), 0))
        except TimeoutError:
            _cancel(training)
        else:
            if training.state == "succeeded":
                result, reached = training, step
                continue
            warning = f"the training {training.id}, which has a larger budget, did not succeed"
        # This moves the name back to the result.
        result = start(reached)
        break
    result.budget = reached
    if warning:
        warn_once(result, [{"code": "time-limit-missed", "message": warning, "warning": True}])
    return result


def _cancel(training: Training) -> None:
    """Cancels a training, unless it has just finished."""
    try:
        training.cancel()
    except Problem as problem:
        if problem.code != "not-cancellable":
            raise
