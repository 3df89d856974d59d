"""Converts the arguments of uploads, trainings and studies to the fields of requests."""

from __future__ import annotations

import datetime
import unicodedata
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from ._http import Workers, segment
from ._index import for_upload
from ._resources import Dataset
from ._tables import as_frame
from ._upload import Table, json_value

if TYPE_CHECKING:
    from ._cluster import Cluster

DATE_INDEX = "__index__"
"""The column for a file's unnamed index of dates, which is no feature by default."""


def common_fields(
    cluster: Cluster,
    dataset: Dataset | Table,
    target: str,
    models: Iterable[str | Mapping[str, Any]],
    features: Iterable[str] | None,
    holdout: float | None,
    folds: int | None,
    group: str | None,
) -> dict[str, Any]:
    """Returns the fields that the requests for trainings and studies have in common."""
    if holdout is not None and folds is not None:
        raise ValueError("pass holdout or folds, not both")
    if isinstance(models, (str, Mapping)):
        models = [models]
    validation = (
        {"holdout": holdout} if holdout is not None else {"folds": folds} if folds is not None else None
    )
    return {
        **_training_table(cluster, dataset),
        "target": str(target),
        "models": [{"kind": model} if isinstance(model, str) else dict(model) for model in models],
        "features": None if features is None else list(features),
        "group": group,
        "validation": validation,
    }


def _training_table(cluster: Cluster, table: Dataset | Table) -> dict[str, Any]:
    """Returns a request's dataset, and the formats of its upload if another upload has replaced them."""
    stored = cluster._stored(table)
    if stored is None:
        uploaded = cluster.upload(table)
        return {"dataset": uploaded.id, "formats": uploaded.view.get("formats")}
    # Only the response to an upload has `replicas`.
    if isinstance(table, Dataset) and table.view.get("replicas"):
        formats = table.view.get("formats", {})
        if formats != cluster.dataset(stored).view.get("formats", {}):
            return {"dataset": stored, "formats": formats}
    return {"dataset": stored}


def own_validation(
    cluster: Cluster,
    request: Mapping[str, Any],
    fold_column: str | None,
    table: Dataset | Table | None,
    wanted: Sequence[str | None],
) -> dict[str, Any]:
    """Returns the fields for the user's own validation. Uploads `table` with the index levels in `wanted`."""
    validate_on = None if table is None else cluster._stored(table)
    if table is not None and validate_on is None:
        table, _ = with_task(for_upload(table, [request["target"], *wanted]), request["target"], None)
        # A frame has its own types.
        reading = {"like": request["dataset"]} if as_frame(table) is None else {}
        validate_on = cluster._upload("/v1/datasets", table, "", reading)["id"]
    return {"fold_column": None if fold_column is None else str(fold_column), "validate_on": validate_on}


def features_without(
    columns: Sequence[str],
    without: str | Iterable[str],
    features: Sequence[str] | None,
    roles: Iterable[str | None],
    inherited: Sequence[str] | None = None,
) -> list[str]:
    """Returns the `inherited` features or else the columns, except `without` and `roles`."""
    if features is not None:
        raise ValueError("pass features or without, not both")
    is_single = isinstance(without, str) or not isinstance(without, Iterable)
    names = [str(name) for name in ([without] if is_single else without)]
    # A feature set's outputs are features, but no columns of the new table.
    columns = list(dict.fromkeys([*columns, *(inherited or ())]))
    for name in names:
        if not _matches(name, columns):
            raise ValueError(f"cannot exclude unknown column {name!r}; the columns are {', '.join(columns)}")
    names += [str(role) for role in (*roles, DATE_INDEX) if role is not None]
    excluded = {column for name in names for column in _matches(name, columns)}
    return [column for column in inherited or columns if column not in excluded]


def _matches(name: str, columns: Sequence[str]) -> list[str]:
    """Finds a column as the cluster does: by its exact name, or else regardless of case and spacing."""
    if name in columns:
        return [name]
    for key in (_loose_key, lambda text: _loose_key(text.strip().replace(" ", "_"))):
        found = [column for column in columns if key(column) == key(name)]
        if len(found) == 1:
            return found
    return []


def _loose_key(name: str) -> str:
    return " ".join(unicodedata.normalize("NFKC", name).lower().split())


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
    monotone: Mapping[str, str] | None,
) -> dict[str, Any]:
    """Returns the options of a recipe that trainings and studies have in common."""
    # The cluster matches class labels such as True and 1.0 in any spelling.
    label = None if positive is None else str(positive)
    return {
        "weight": weight,
        "time": time,
        "threshold": json_value(threshold),
        "positive": label,
        "monotone": {str(column): direction for column, direction in monotone.items()} if monotone else None,
    }


def gap_field(gap: float | str | datetime.timedelta | None) -> float | str | None:
    """Returns a gap as a request states it."""
    if isinstance(gap, datetime.timedelta):
        days, rest = divmod(gap, datetime.timedelta(days=1))
        return f"{gap.total_seconds()}s" if rest else f"{days}d"
    return gap if gap is None or isinstance(gap, str) else float(gap)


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
