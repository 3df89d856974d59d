"""Training within a time limit, which the worker that receives the request enforces."""

from __future__ import annotations

import contextlib
import datetime
import http.client
import json
import re
import secrets
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

from ._http import NoAnswer, Problem, Workers, encoded, left
from ._notes import warn_once
from ._resources import Training

if TYPE_CHECKING:
    from ._cluster import Cluster

_MIN_BUDGET = 0.01
_MAX_BUDGET = 100
_MAX_SECONDS = 86_400
_LADDER = (0.0, 0.0625, 0.25, 1.0)
_UNIT_SECONDS = {"s": 1, "m": 60, "h": 3600, "d": 86_400}
_MAX_RECONNECTS = 30
# A worker sends a line at least every 10 seconds.
_IDLE_SECONDS = 45
_TOO_SHORT = "even the smallest budget exceeded time_limit: raise it, or use fewer rows"


def to_seconds(limit: float | str | datetime.timedelta) -> float:
    """Converts a time limit, which may be written as on the command line."""
    if isinstance(limit, datetime.timedelta):
        return limit.total_seconds()
    if not isinstance(limit, str):
        return limit
    parts = re.fullmatch(r"(\d+(?:\.\d+)?)([smhd])", limit)
    if parts is None:
        raise ValueError(f"time_limit must be seconds or a duration such as '30s' or '5m', not {limit!r}")
    return float(parts[1]) * _UNIT_SECONDS[parts[2]]


def train_limited(cluster: Cluster, request: dict[str, Any], seconds: float) -> Training | None:
    """Returns the last training that succeeds in time, or None if the cluster knows no time limit."""
    budget = request.get("budget", 1)
    if not _MIN_BUDGET <= budget <= _MAX_BUDGET:
        raise ValueError(f"budget must be from {_MIN_BUDGET} to {_MAX_BUDGET}, not {budget}")
    if not 0 < seconds <= _MAX_SECONDS:
        raise ValueError(f"time_limit must be more than 0 and at most {_MAX_SECONDS} seconds, not {seconds}")
    deadline = time.monotonic() + seconds
    # The warnings about the table would repeat for every budget.
    issued: list[dict[str, Any]] = []
    running = None
    try:
        for update in _updates(cluster._workers, request, deadline):
            result = update.get("result")
            training = Training(cluster, result["training"] if result else update["started"])
            vars(training)["_issued_notes"] = issued
            if result:
                warn_once(training, training.notes)
                training.budget = result["budget"]
                return training if training.state == "succeeded" else training.wait()
            running = Training(cluster, training.view)
            # Only the updates decide the outcome, so a failure to show the progress is ignored.
            with contextlib.suppress(TimeoutError, Problem, NoAnswer):
                training._until_over(left(deadline))
    except KeyboardInterrupt:
        if running is not None:
            _abandon(running)
        raise
    except Problem as problem:
        if "unknown field `time_limit`" in str(problem):
            return None
        if problem.code == "no-model-yet" and left(deadline) == 0.0:
            raise TimeoutError(_TOO_SHORT) from None
        raise
    raise NoAnswer("the response to a request with time_limit was interrupted repeatedly")


def _updates(workers: Workers, request: dict[str, Any], deadline: float) -> Iterator[dict[str, Any]]:
    """Yields the lines of the response, and sends the request again if its worker or its connection fails."""
    # By the key, the next worker recognizes the running training as this request's own.
    headers = {"idempotency-key": secrets.token_hex(16)}
    for _ in range(_MAX_RECONNECTS):
        body = encoded({**request, "time_limit": left(deadline)})
        answer = workers.send(
            "POST", "/v1/trainings", body, "application/json", "application/jsonl", _IDLE_SECONDS, headers
        )
        with answer, contextlib.suppress(OSError, http.client.HTTPException, json.JSONDecodeError):
            for update in map(json.loads, filter(bytes.strip, answer.lines())):
                problem = update.get("problem")
                if problem is None:
                    yield update
                elif problem["status"] != 503:
                    raise Problem(problem["status"], problem)
        time.sleep(0.2)


def _abandon(created: Training) -> None:
    """Cancels a training, which also ends its time limit, unless another request shares it."""
    is_joined = any(note["code"] == "training-joined" for note in created.notes)
    # A later submission would have given it another name.
    if not is_joined and created._cluster.training(created.id).name == created.name:
        _cancel(created)


def train_within(start: Callable[..., Training], budget: float, seconds: float) -> Training:
    """Does the work of a worker that knows no time limit. `start` takes a budget and an optional name."""
    deadline = time.monotonic() + seconds
    result = None
    for step in sorted({max(budget * fraction, _MIN_BUDGET) for fraction in _LADDER}):
        temporary_name = f"time-limit-{secrets.token_hex(8)}"
        training = start(step, temporary_name)
        if result is not None:
            # The warnings about the table would repeat for every budget.
            vars(training)["_issued_notes"] = list(result.notes)
        if not _ends_in_time(training, temporary_name, deadline):
            break
        if result is None:
            training.wait()
        if training.state != "succeeded":
            message = f"the training {training.id} with a larger budget did not succeed"
            warn_once(training, [{"code": "larger-budget-failed", "message": message, "warning": True}])
            break
        named = start(step)
        if named.id != training.id:
            raise RuntimeError("the dataset was replaced during the training: repeat the call")
        training.view = named.view
        training.budget = step
        result = training
        # The training now has another name, so this removes only the name.
        path = f"/v1/trainings/{temporary_name}"
        with contextlib.suppress(Problem, NoAnswer), training._cluster._workers.send("DELETE", path):
            pass
    if result is None:
        raise TimeoutError(_TOO_SHORT)
    return result


def _ends_in_time(training: Training, temporary_name: str, deadline: float) -> bool:
    """Waits for a training. At the deadline or on Ctrl-C, cancels it unless another request shares it."""
    is_joined = any(note["code"] == "training-joined" for note in training.notes)
    try:
        training._until_over(max(deadline - time.monotonic(), 0))
    except (TimeoutError, KeyboardInterrupt) as error:
        # A later submission would have given it another name.
        if not is_joined and training._cluster.training(training.id).name == temporary_name:
            _cancel(training)
        if isinstance(error, KeyboardInterrupt):
            raise
        return False
    return True


def _cancel(training: Training) -> None:
    """Cancels a training, unless it has just finished."""
    try:
        training.cancel()
    except Problem as problem:
        if problem.code != "not-cancellable":
            raise
