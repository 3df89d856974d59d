"""Copies an MLflow server or store into a cluster. A repeated import adds only what has changed."""

from __future__ import annotations

import hashlib
import itertools
import json
import tempfile
import warnings
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from urllib.parse import quote

from ._api import OperationFailed, View
from ._http import Problem, Workers, with_query
from ._mlflow_source import Entity, Source, open_source
from ._notes import DMLWarning
from ._progress import Progress

API = "/api/2.0/mlflow"
ARTIFACTS = "/api/2.0/mlflow-artifacts/artifacts"
ARTIFACT_SCHEME = "mlflow-artifacts:/"

# The tag that a complete copy gets. It identifies the state of the original.
MARK = "dml.imported"

# The limits of one batch.
MAX_METRICS = 1000
MAX_PAIRS = 100


def import_mlflow(workers: Workers, uri: str, registry_uri: str | None) -> dict[str, int]:
    with open_source(uri, registry_uri) as source, Progress("Importing") as progress:
        job = Import(workers, source, progress)
        try:
            return job.run()
        finally:
            advice = "if there are any, put them beside the store, or import on the server's machine"
            for root in source.missing_roots():
                warnings.warn(DMLWarning(f"found no artifacts below {root}: {advice}"), stacklevel=3)
            if empty := job.models_without_files:
                message = f"found no files for {len(empty):,} of the logged models, such as {empty[0]}"
                warnings.warn(DMLWarning(f"{message}: {advice}"), stacklevel=3)


class Import:
    def __init__(self, workers: Workers, source: Source, progress: Progress) -> None:
        self._workers = workers
        self._source = source.client
        self._artifacts = source.artifacts
        self._progress = progress
        self._counts = Counter(
            dict.fromkeys(["experiments", "runs", "logged_models", "versions", "artifacts"], 0)
        )
        self._failures: list[str] = []
        # The IDs of each experiment in the source and in the cluster.
        self._experiments: list[tuple[str, str]] = []
        self.models_without_files: list[str] = []

    def run(self) -> dict[str, int]:
        for experiment in _all(self._source.search_experiments):
            self._attempt(f"the experiment {experiment.name!r}", self._copy_experiment, experiment)
        # A logged model's metrics belong to runs, which may be in any experiment.
        for original, target in self._experiments:
            self._attempt(
                f"the logged models of the experiment {original}", self._copy_models, original, target
            )
        for model in _all(self._source.search_registered_models):
            self._attempt(f"the registered model {model.name!r}", self._copy_registered_model, model)
        if self._failures:
            listed = "\n".join(self._failures[:20])
            raise OperationFailed(
                f"the import lacks {len(self._failures)} items, and has the rest:\n{listed}"
            )
        return dict(self._counts)

    def _attempt(self, what: str, copy: Callable[..., None], *arguments: Entity) -> None:
        self._progress.update(None, f"{what}, after {self._counts['runs']:,} runs")
        try:
            copy(*arguments)
        except Exception as error:
            if isinstance(error, Problem) and error.status in (401, 403, 507):
                raise
            self._failures.append(f"{what}: {error}")

    def _send(self, route: str, method: str = "POST", /, **fields: object) -> View:
        return self._workers.json(method, f"{API}/{route}", fields, timeout=600)

    def _find(self, route: str, **query: object) -> Entity:
        """Returns the one field of a response, or None if there is no such thing."""
        try:
            response = self._workers.json("GET", with_query(f"{API}/{route}", list(query.items())))
        except Problem as problem:
            if problem.status != 404:
                raise
            return None
        return next(iter(response.values()))

    def _find_or_create(self, find: Callable[[], Entity], route: str, **fields: object) -> View | None:
        """Returns a run or a logged model, or None if the cluster has deleted one with its ID."""
        if copy := find():
            return copy
        try:
            return next(iter(self._send(route, **fields).values()))
        except Problem as problem:
            if problem.code != "version-conflict":
                raise
            # The request may have been repeated after it had taken effect.
            return find()

    def _copy_experiment(self, experiment: Entity) -> None:
        known = self._find("experiments/get-by-name", experiment_name=experiment.name)
        if known and known["lifecycle_stage"] == "deleted":
            return
        if not known:
            known = self._send(
                "experiments/create", name=experiment.name, experiment_id=experiment.experiment_id
            )
            self._counts["experiments"] += 1
        target = known["experiment_id"]
        for tag in _pairs(experiment.tags):
            if tag not in known.get("tags", []):
                self._send("experiments/set-experiment-tag", experiment_id=target, **tag)
        self._experiments.append((experiment.experiment_id, target))
        for run in _all(self._source.search_runs, [experiment.experiment_id]):
            self._attempt(f"the run {run.info.run_id}", self._copy_run, run, target)

    def _copy_models(self, experiment_id: str, target: str) -> None:
        for model in self._logged_models([experiment_id]):
            self._attempt(f"the logged model {model.model_id}", self._copy_logged_model, model, target)

    def _logged_models(self, experiment_ids: list[str]) -> list[Entity]:
        try:
            return list(_all(self._source.search_logged_models, experiment_ids))
        except Exception as error:
            # Clients and servers of MLflow 2 have none.
            if isinstance(error, AttributeError) or getattr(error, "error_code", "") == "ENDPOINT_NOT_FOUND":
                return []
            raise

    def _copy_run(self, run: Entity, experiment_id: str) -> None:
        info = run.info
        find = partial(self._find, "runs/get", run_id=info.run_id)
        fields = {"run_name": info.run_name, "user_id": info.user_id, "start_time": info.start_time}
        copy = self._find_or_create(
            find, "runs/create", run_id=info.run_id, experiment_id=experiment_id, **fields
        )
        if not copy or copy["info"]["lifecycle_stage"] == "deleted":
            return
        # The values come first, so that a run whose artifacts are out of reach still has them.
        self._copy_values(run, copy)
        self._copy_artifacts(self._artifacts(info.artifact_uri), copy["info"]["artifact_uri"])

    def _copy_values(self, run: Entity, copy: View) -> None:
        info = run.info
        message = _message(run)
        mark = {"key": MARK, "value": _fingerprint(message)}
        if mark in copy["data"]["tags"]:
            return
        for key in run.data.metrics:
            history = map(_point, self._source.get_metric_history(info.run_id, key))
            for metrics in _batches(history, MAX_METRICS):
                self._send("runs/log-batch", run_id=info.run_id, metrics=metrics)
        for field, values in [("params", run.data.params), ("tags", run.data.tags)]:
            for pairs in _batches(_pairs(values), MAX_PAIRS):
                self._send("runs/log-batch", run_id=info.run_id, **{field: pairs})
        for route, field in [("runs/log-inputs", "inputs"), ("runs/outputs", "outputs")]:
            if message.get(field):
                self._send(route, run_id=info.run_id, **message[field])
        self._send("runs/update", run_id=info.run_id, status=info.status, end_time=info.end_time)
        self._send("runs/set-tag", run_id=info.run_id, **mark)
        self._counts["runs"] += 1

    def _copy_logged_model(self, model: Entity, experiment_id: str) -> None:
        route = f"logged-models/{model.model_id}"
        message = _message(model)
        kept = ["model_id", "name", "model_type", "source_run_id", "creation_timestamp_ms"]
        fields = {name: message["info"].get(name) for name in kept}
        find = partial(self._find, route)
        copy = self._find_or_create(find, "logged-models", experiment_id=experiment_id, **fields)
        if not copy:
            return
        files = self._copy_artifacts(self._artifacts(model.artifact_location), copy["info"]["artifact_uri"])
        if not files and message["info"]["status"] == "LOGGED_MODEL_READY":
            self.models_without_files.append(model.model_id)
        mark = {"key": MARK, "value": _fingerprint(message)}
        if mark in copy["info"]["tags"]:
            return
        self._send(f"{route}/params", params=_pairs(model.params))
        points = sorted(model.metrics or [], key=lambda point: point.run_id or "")
        marks = [mark]
        for run_id, of_run in itertools.groupby(points, lambda point: point.run_id):
            run = run_id and self._find("runs/get", run_id=run_id)
            if run_id and not run and self._failures:
                # The run may be among the failures, so the next import must add these points.
                marks = []
            if run and run["info"]["lifecycle_stage"] == "active":
                for metrics in _batches(
                    (_model_point(point, model.model_id) for point in of_run), MAX_METRICS
                ):
                    self._send("runs/log-batch", run_id=run_id, metrics=metrics)
        self._send(route, "PATCH", status=message["info"]["status"])
        self._send(f"{route}/tags", "PATCH", tags=[*_pairs(model.tags), *marks])
        self._counts["logged_models"] += 1

    def _copy_artifacts(self, source: Entity, target: str, directory: str = "") -> int:
        """Copies the files that the target lacks, or has in another size. Returns the number of files."""
        below = f"/{directory}" if directory else ""
        path = target.removeprefix(ARTIFACT_SCHEME)
        files = source.list_artifacts(directory or None) if source else []
        listing = self._workers.json("GET", with_query(ARTIFACTS, [("path", path + below)])) if files else {}
        sizes = {file["path"]: file.get("file_size") for file in listing.get("files", [])}
        count = 0
        for file in files:
            if file.is_dir:
                count += self._copy_artifacts(source, target, file.path)
                continue
            count += 1
            if sizes.get(file.path.rpartition("/")[2], -1) == file.file_size:
                continue
            with tempfile.TemporaryDirectory() as scratch:
                with Path(source.download_artifacts(file.path, scratch)).open("rb") as content:
                    route = f"{ARTIFACTS}/{quote(f'{path}/{file.path}')}"
                    with self._workers.send("PUT", route, content, "application/octet-stream") as answer:
                        answer.read()
            self._counts["artifacts"] += 1
        return count

    def _copy_registered_model(self, model: Entity) -> None:
        name = model.name
        known = self._find("registered-models/get", name=name) or {}
        if not known:
            self._send(
                "registered-models/create", name=name, description=model.description, tags=_pairs(model.tags)
            )
        last_copied = int(_mark(known) or 0)
        condition = f"name = '{name}'"
        copies = {
            int(copy["version"]): copy for copy in self._find("model-versions/search", filter=condition) or []
        }
        versions = {
            int(version.version): version for version in _all(self._source.search_model_versions, condition)
        }
        for number, copy in list(copies.items()):
            original = _mark(copy).partition(" ")[0]
            if original.isdigit() and int(original) > number:
                # An interrupted import has left this placeholder.
                self._send(
                    "model-versions/delete", "DELETE", name=name, version=copies.pop(number)["version"]
                )
        for number, version in sorted(versions.items()):
            mark = {"key": MARK, "value": f"{number} {version.creation_timestamp}"}
            if number in copies and mark not in copies[number]["tags"]:
                raise OperationFailed(
                    f"the cluster has another model as version {number}: rename one of them"
                )
            if number not in copies and number <= max([last_copied, *copies]):
                # Its copy has been deleted, and a number is never used again.
                continue
            if number not in copies:
                copies[number] = self._copy_version(version, mark)
                self._send("registered-models/set-tag", name=name, key=MARK, value=str(number))
            self._update_version(version, copies[number])
        aliased = {alias["alias"]: int(alias["version"]) for alias in known.get("aliases", [])}
        imported = {number for number, copy in copies.items() if _mark(copy)}
        for alias, target in self._source.get_registered_model(name).aliases.items():
            # A deployment may follow the cluster's alias, so it moves only between copies.
            number = int(target)
            if aliased.get(alias) != number and {number, aliased.get(alias, number)} <= imported:
                self._send("registered-models/alias", name=name, alias=alias, version=str(number))

    def _copy_version(self, version: Entity, mark: View) -> View:
        """Registers a version under its number. Placeholders use up the numbers of deleted versions."""
        location = self._source.get_model_version_download_uri(version.name, version.version)
        staging = self._send("logged-models", name="import")["model"]["info"]
        fields = {
            name: getattr(version, name, None)
            for name in ["name", "source", "run_id", "run_link", "model_id"]
        }
        unwanted = []
        try:
            if not self._copy_artifacts(self._artifacts(location), staging["artifact_uri"]):
                raise OperationFailed(f"version {version.version} has no files at {location}")
            while True:
                created = self._send(
                    "model-versions/create", copied_source=staging["artifact_uri"], tags=[mark], **fields
                )
                copy = created["model_version"]
                if copy["version"] == str(version.version):
                    self._counts["versions"] += 1
                    return copy
                unwanted.append(copy["version"])
                if int(copy["version"]) > int(version.version):
                    raise OperationFailed(
                        f"the cluster has already used the number of version {version.version}"
                    )
        finally:
            for number in unwanted:
                self._send("model-versions/delete", "DELETE", name=version.name, version=number)
            self._workers.json(
                "DELETE", f"{ARTIFACTS}/{staging['artifact_uri'].removeprefix(ARTIFACT_SCHEME)}"
            )
            self._send(f"logged-models/{staging['model_id']}", "DELETE")

    def _update_version(self, version: Entity, copy: View) -> None:
        key = {"name": version.name, "version": copy["version"]}
        for tag in _pairs(version.tags):
            if tag not in copy["tags"]:
                self._send("model-versions/set-tag", **key, **tag)
        if version.description and version.description != copy["description"]:
            self._send("model-versions/update", "PATCH", description=version.description, **key)
        if version.current_stage != copy["current_stage"]:
            self._send("model-versions/transition-stage", stage=version.current_stage, **key)


def _all(search: Callable[..., Entity], *arguments: object) -> Iterator[Entity]:
    token = None
    while True:
        page = search(*arguments, page_token=token)
        yield from page
        token = page.token
        if not token:
            return


def _batches(items: Iterable[View], size: int) -> Iterator[list[View]]:
    remaining = iter(items)
    while batch := list(itertools.islice(remaining, size)):
        yield batch


def _pairs(values: Mapping[str, str]) -> list[View]:
    return [{"key": key, "value": value} for key, value in values.items() if key != MARK]


def _mark(copy: View) -> str:
    return next((tag["value"] for tag in copy.get("tags", []) if tag["key"] == MARK), "")


def _point(metric: Entity) -> View:
    # As a string, a value may also be NaN or infinite.
    return {
        "key": metric.key,
        "value": repr(float(metric.value)),
        "timestamp": metric.timestamp,
        "step": metric.step,
    }


def _model_point(metric: Entity, model_id: str) -> View:
    dataset = {"dataset_name": metric.dataset_name, "dataset_digest": metric.dataset_digest}
    return _point(metric) | dataset | {"model_id": model_id}


def _message(entity: Entity) -> View:
    """Returns an entity as MLflow's API has it."""
    from google.protobuf.json_format import MessageToDict

    return MessageToDict(entity.to_proto(), preserving_proto_field_name=True)


def _fingerprint(message: View) -> str:
    def canonical(value: object) -> object:
        if isinstance(value, dict):
            return {key: canonical(item) for key, item in value.items()}
        if isinstance(value, list):
            return sorted(json.dumps(canonical(item), sort_keys=True) for item in value)
        return value

    return hashlib.sha256(json.dumps(canonical(message), sort_keys=True).encode()).hexdigest()[:16]
