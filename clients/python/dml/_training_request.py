"""Converts the arguments of uploads, trainings and studies to the fields of requests."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from ._http import Workers, segment
from ._tables import as_frame
from ._upload import Table, json_value


def with_task(dataset: Table, target: str, task: str | None) -> tuple[Table, str | None]:
    """Makes a categorical target of numbers a classification whose classes are those numbers, not strings."""
    frame = as_frame(dataset)
    decoded = None if frame is None else frame.decode_categories(str(target))
    if decoded is not None:
        return decoded, task or "classification"
    return dataset if frame is None else frame, task


def recipe_options(
    weight: str | None,
    time: str | None,
    threshold: float | str | None,
    positive: str | float | None,
    recipe: int | None,
) -> dict[str, Any]:
    """Returns the options of a recipe that trainings and studies have in common."""
    # The cluster matches class labels such as True and 1.0 in any spelling.
    label = None if positive is None else str(positive)
    return {
        "weight": weight,
        "time": time,
        "threshold": json_value(threshold),
        "positive": label,
        "recipe": recipe,
    }


def request_like(workers: Workers, model: str, fields: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the ``model``, ``request`` and ``notes`` for training like a model. ``fields`` override."""
    given = {field: value for field, value in fields.items() if value is not None}
    repeated: dict[str, Any] = workers.json("POST", f"/v1/models/{segment(model)}/request", given)
    return repeated


def read_options(options: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    """Yields reading options as query parameters, of which a list or a dict gives several."""
    for name, value in options.items():
        if isinstance(value, Mapping):
            yield from ((name, f"{column}={item}") for column, item in value.items())
        elif isinstance(value, (list, tuple)):
            yield from ((name, item) for item in value)
        else:
            yield name, str(value).lower() if isinstance(value, bool) else value
