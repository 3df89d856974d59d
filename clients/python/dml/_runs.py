"""Applied workflows and their runs."""

from __future__ import annotations

import datetime
import os
import pathlib
import uuid
from typing import TypeAlias

from . import _display
from ._api import (
    Annotated,
    Json,
    LiveResource,
    OperationFailed,
    Routes,
    View,
    flag,
    given,
    pages,
    poll,
    write,
)
from ._display import Listing
from ._http import Problem, segment, with_query
from ._model_package import archive, read_directory
from ._notes import warn_once, warned
from .workflow import Workflow

Definition: TypeAlias = Workflow | os.PathLike[str] | str
"""A workflow written in Python, the ``pathlib.Path`` of a TOML or JSON file, or the text of one."""

ENDED = ("succeeded", "failed", "skipped", "cancelled")

LOG_LINES_IN_ERROR = 20


class Run(LiveResource):
    """A run of a workflow. ``steps`` has the ``state``, ``attempts`` and ``outputs`` of each step by name.

    ``state`` ends as succeeded, failed, skipped or cancelled. Until then, each read of it or of ``steps``
    is a request.
    """

    _live_fields = ("state", "steps")
    _summary_fields = ("workflow", "state", "trigger", "params", "started_ms", "finished_ms", "error")

    def wait(self, timeout: float | None = None) -> Run:
        """Waits for the end. Raises OperationFailed unless the run succeeds, or TimeoutError."""
        self._until_succeeded(timeout)
        for name, step in self.steps.items():
            notes = [note for status in [step, *step.get("items", [])] for note in status.get("notes", [])]
            warn_once(self, [note | {"message": f"{note['message']} (step {name})"} for note in notes])
        return self

    def _until_succeeded(self, timeout: float | None) -> None:
        views = poll(
            self._cluster._workers,
            self._path(),
            repr(self),
            timeout,
            lambda view: view["state"] in ENDED,
            _progress,
        )
        try:
            for view in views:
                self.view = view
        except TimeoutError as error:
            raise TimeoutError(f"{error}; {_progress(self.view)[1]}") from None
        if self.state != "succeeded":
            raise OperationFailed(self._failure())

    def outputs(self, step: str) -> View:
        """Returns a step's outputs. With ``for_each``, each output is a list in the order of the items."""
        status = self.view.get("steps", {}).get(step, {})
        # A list of runs omits the outputs.
        if status.get("state") not in ENDED or not status.get("outputs"):
            self.refresh()
        steps = self.view["steps"]
        if step not in steps:
            raise KeyError(f"the workflow has no step {step!r}: its steps are {', '.join(steps)}")
        return steps[step].get("outputs", {})

    def logs(self, step: str | None = None, item: int | None = None) -> Listing[View]:
        """Returns the ``text`` and the ``error`` of each attempt."""
        path = with_query(f"{self._path()}/logs", [("step", step), ("item", item)])
        attempts = self._cluster._workers.json("GET", path)["items"]
        return Listing(attempts, ("step", "item", "attempt", "worker", "error", "text"))

    def cancel(self) -> Run:
        """Stops the running steps, and cancels the rest."""
        self.view = write(self._cluster._workers, "POST", f"{self._path()}/cancel", {})
        return self

    def retry(self) -> Run:
        """Continues a failed or cancelled run from the steps that did not succeed."""
        self.view = write(self._cluster._workers, "POST", f"{self._path()}/retry", {})
        return self

    def _failure(self) -> str:
        """Describes the failure, with the end of the failed attempt's log."""
        failed = [attempt for attempt in self.logs() if attempt.get("error")]
        log = max(failed, key=lambda attempt: attempt["started_ms"])["text"] if failed else ""
        reason = f"run {self.id} of {self.workflow}: {self.view.get('error') or self.state}"
        return "\n".join([reason, *log.splitlines()[-LOG_LINES_IN_ERROR:]])

    def _is_pending(self) -> bool:
        return self.view["state"] not in ENDED

    def _path(self) -> str:
        return f"/v1/runs/{self.id}"

    def _repr_html_(self) -> str:
        summary = super()._repr_html_()
        steps = [{"step": name, **step} for name, step in self.view.get("steps", {}).items()]
        steps.sort(key=lambda step: step["position"])
        return summary + _display.table(steps, ("step", "kind", "state", "attempts", "note", "error"))


class AppliedWorkflow(LiveResource, Annotated):
    """A workflow in the cluster, with its ``version``, ``triggers``, ``next_times`` and ``recent_runs``."""

    _summary_fields = ("version", "description", "paused", "triggers", "next_times", "running", "queued")

    def run(self, **params: Json) -> Run:
        """Starts a run of the applied version."""
        return self._cluster.workflows._start(workflow=self.name, params=params)

    def pause(self) -> AppliedWorkflow:
        """Turns the triggers off."""
        self.view = write(self._cluster._workers, "POST", f"{_path(self.name)}/pause", {})
        return self

    def resume(self) -> AppliedWorkflow:
        """Turns the triggers on."""
        self.view = write(self._cluster._workers, "POST", f"{_path(self.name)}/resume", {})
        return self

    def trigger_states(self) -> Listing[View]:
        """Returns the ``phase`` of each trigger on a deployment, and a ``message`` with what it waits for."""
        states = self._cluster._workers.json("GET", f"{_path(self.name)}/triggers")["items"]
        return Listing(states, ("trigger", "deployment", "phase", "message", "last_run"))

    def backfill(
        self,
        start: datetime.date | str,
        end: datetime.date | str | None = None,
        *,
        params: View | None = None,
        dry_run: bool = False,
        rerun: bool = False,
    ) -> Listing[View]:
        """Queues a run for each past scheduled time without one. Returns each ``id`` and ``time``.

        With ``rerun``, times whose runs have ended run again too, with the current definition.
        """
        times = [time.isoformat() if isinstance(time, datetime.date) else time for time in (start, end)]
        body = {
            "from": times[0],
            **given(to=times[1], params=params, rerun=rerun or None),
            "dry_run": dry_run,
        }
        response = write(self._cluster._workers, "POST", f"{_path(self.name)}/backfill", body)
        return Listing(warned(response)["runs"])

    def versions(self) -> Listing[View]:
        """Returns the ``source`` and the graph of each version."""
        versions = pages(self._cluster._workers, f"{_path(self.name)}/versions")
        return Listing(versions, ("version", "author", "created_ms"))

    def delete(self) -> None:
        """Removes the workflow with its versions and runs, all of which must have ended."""
        write(self._cluster._workers, "DELETE", _path(self.name))

    def _path(self) -> str:
        return _path(self.name)

    def _annotations_path(self) -> str:
        return f"/v1/annotations/workflows/{segment(self.name)}"


class Workflows(Routes):
    """The workflows of a cluster."""

    def check(self, definition: Definition) -> Listing[View]:
        """Returns a definition's errors, each with its ``line``, ``column`` and ``message``."""
        return Listing(
            self._workers.json("POST", "/v1/workflow-checks", {"source": _source(definition)})["errors"]
        )

    def run(self, definition: Definition, /, **params: Json) -> Run:
        """Starts a run of a definition, without enabling its triggers.

        >>> flow = dml.Workflow("nightly")
        >>> fit = flow.train("fit", dataset="houses", target="price", models=["ridge"])
        >>> cluster.workflows.run(flow).wait().state
        'succeeded'
        """
        return self._start(source=self._prepare(definition), params=params)

    def apply(self, definition: Definition, *, paused: bool = False) -> AppliedWorkflow:
        """Stores a definition as the version that triggers and runs by name use."""
        body = {"source": self._prepare(definition), "paused": paused}
        return AppliedWorkflow(self._cluster, warned(write(self._workers, "POST", "/v1/workflows", body)))

    def store_code(self, path: str | os.PathLike[str]) -> str:
        """Stores a directory, and returns the digest to give as a command's ``code``.

        A single script is stored as ``train.py``.
        """
        source = pathlib.Path(path)
        content = archive(read_directory(source) if source.is_dir() else {"train.py": source.read_bytes()})
        files = self._cluster.files
        # Only the cluster computes digests.
        draft = files.put(f"code/{uuid.uuid4().hex}", content)
        files.purge(draft.name)
        name = f"code/{draft.digest}.zip"
        if not any(file.digest == draft.digest for file in files.list(name)):
            files.put(name, content)
        return draft.digest

    def get(self, name: str) -> AppliedWorkflow:
        """Returns a workflow."""
        return AppliedWorkflow(self._cluster, self._workers.json("GET", _path(name)))

    def list(self, prefix: str | None = None, *, all_owners: bool = False) -> Listing[AppliedWorkflow]:
        """Returns the workflows in name order."""
        views = pages(self._workers, "/v1/workflows", prefix=prefix, all_owners=flag(all_owners))
        workflows = (AppliedWorkflow(self._cluster, view) for view in views)
        return Listing(workflows, ("name", "version", "paused", "triggers", "running", "queued"))

    def _prepare(self, definition: Definition) -> str:
        """Returns a definition's text. Errors in generated text quote their line."""
        source = _source(definition)
        if isinstance(definition, Workflow):
            lines = source.split("\n")
            errors = [
                f"{error['message']}: {lines[error['line'] - 1].strip()[:200]}"
                for error in self.check(source)
            ]
            if errors:
                raise Problem(422, {"code": "bad-workflow", "detail": "\n".join(errors)})
            self._cluster._allow_scripts(definition._scripts)
        return source

    def _start(self, **request: Json) -> Run:
        return Run(self._cluster, write(self._workers, "POST", "/v1/runs", request))


class Runs(Routes):
    """The caller's workflow runs."""

    def get(self, id: str) -> Run:
        """Returns a run."""
        return Run(self._cluster, self._workers.json("GET", f"/v1/runs/{segment(id)}"))

    def list(self, workflow: str | None = None, state: str | None = None) -> Listing[Run]:
        """Returns the runs, or those of one workflow or in one state."""
        views = pages(self._workers, "/v1/runs", workflow=workflow, state=state)
        columns = ("id", "workflow", "state", "trigger", "created_ms", "error")
        return Listing((Run(self._cluster, view) for view in views), columns)


def _source(definition: Definition) -> str:
    if isinstance(definition, Workflow):
        return definition.to_json()
    if isinstance(definition, os.PathLike) or os.path.isfile(definition):
        return pathlib.Path(definition).read_text(encoding="utf-8")
    return definition


def _progress(run: View) -> tuple[float, str]:
    """Returns the fraction of steps that have ended, and the state and note of the active ones."""
    steps = run["steps"]
    ended = sum(step["state"] in ENDED for step in steps.values())
    active = [
        f"{name}: {step.get('note') or step['state']}"
        for name, step in steps.items()
        if step["state"] not in (*ENDED, "pending")
    ]
    return ended / max(len(steps), 1), "; ".join(active)


def _path(name: str) -> str:
    return f"/v1/workflows/{segment(name)}"
