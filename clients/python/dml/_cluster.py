"""Clusters, and the things in them."""

from __future__ import annotations

import functools
import io
import json
import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from . import _display
from ._address import default_address
from ._api import Annotated, poll, write
from ._deployments import Deployments, Tasks
from ._display import Listing, Plot
from ._download import save
from ._files import Files
from ._http import Answer, Problem, Workers, encoded, left, segment, with_query
from ._index import for_upload, index_levels, with_levels, without_index
from ._login import sign_in
from ._notes import header_notes, read_warned, warn, warn_once, warned
from ._operations import Admin, Logs
from ._predict import batch_size as _most_rows, predict, require_bounds
from ._progress import Progress
from ._registry import Registry
from ._runs import Runs, Workflows
from ._tables import Downloadable, Library, as_frame, infer_type, library_of, read_frame
from ._time_limit import train_within
from ._training_request import read_options, recipe_options, request_like, with_task
from ._upload import Table, encode_frame, encode_table, json_rows, tracked


class TrainingFailed(Exception):
    """A training ended without a model."""


class Cluster:
    """A cluster, by the addresses of some workers: ``http://HOST[:PORT][/PREFIX][,…]`` or a list.

    The addresses default to ``DML_CLUSTER``, or else to ``http://127.0.0.1:7300``. For https, ``token`` defaults to
    ``DML_TOKEN`` and ``ca``, the file of the cluster's CA certificate, to ``DML_CA``. ``identity`` is a file with a client
    certificate and its key, such as ``admin.pem``. Without a token or an identity, the session of ``dml login`` is used.
    ``token`` may be a function, which is called for each request, for an identity provider's short-lived tokens.
    """

    def __init__(
        self,
        addresses: str | Iterable[str] | None = None,
        *,
        token: str | Callable[[], str] | None = None,
        ca: str | None = None,
        timeout: float = 60.0,
        identity: str | None = None,
    ):
        self._workers = Workers(default_address() if addresses is None else addresses, token, ca, timeout, identity)
        self.files = Files(self)
        self.registry = Registry(self)
        self.deployments = Deployments(self)
        self.tasks = Tasks(self)
        self.workflows = Workflows(self)
        self.runs = Runs(self)
        self.logs = Logs(self)
        self.admin = Admin(self)

    def login(self, owner: str | None = None) -> dict[str, Any]:
        """Signs in through the cluster's identity provider: prints a link, and asks for the code that the page shows.

        The session stays in this object. ``owner`` chooses among the owners of your groups. Returns :meth:`whoami`."""
        return sign_in(self._workers, owner)

    def whoami(self) -> dict[str, Any]:
        """Returns your ``name``, ``owner``, ``scope`` and ``other_owners``."""
        return self._workers.json("GET", "/v1/whoami")

    def close(self) -> None:
        """Does nothing, so that a script can treat a remote cluster like an embedded one."""

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<Cluster {','.join(self._workers.addresses)}>"

    def upload(self, table: Table, name: str | None = None, **reading: Any) -> Dataset:
        """Uploads a table. The same table is the same dataset.

        ``reading`` has options for a file, such as ``delimiter=";"``, ``sheet="2026"`` or ``type={"zip": "category"}``."""
        named = [str(value).rsplit("=", 1)[0] for option, value in read_options(reading) if option in ("keep", "type")]
        table = for_upload(table, named)
        return Dataset(self, self._upload("/v1/datasets", table, name or None, reading))

    def _upload(self, route: str, table: Table, name: str | None, reading: Mapping[str, Any]) -> dict[str, Any]:
        """Sends a table to a route that stores it. An empty ``name`` leaves it unnamed."""
        frame = as_frame(table)
        body, kind, called = encode_table(table) if frame is None else encode_frame(frame)
        name = called if name is None else name or None
        options = [] if frame is None else frame.read_options()
        path = with_query(route, [("name", name), *options, *read_options(reading)])
        try:
            with Progress(f"uploading {name or 'a table'}") as bar:
                with self._workers.send("POST", path, tracked(body, bar), kind, "application/json") as answer:
                    return warned(json.loads(answer.read()))
        finally:
            if isinstance(body, io.IOBase):
                body.close()

    def dataset(self, id: str) -> Dataset:
        """A dataset by id or name."""
        return Dataset(self, self._workers.json("GET", f"/v1/datasets/{segment(id)}"))

    def datasets(self, search: str = "") -> Iterator[Dataset]:
        """All datasets, newest first; those alone that have `search` in their name."""
        return (Dataset(self, view) for view in self._all("datasets", search))

    def train(
        self,
        dataset: Dataset | Table,
        target: str | None = None,
        models: Iterable[str | Mapping[str, Any]] = (),
        *,
        like: str | Training | Model | None = None,
        task: str | None = None,
        features: Iterable[str] | None = None,
        holdout: float | None = None,
        folds: int | None = None,
        group: str | None = None,
        seed: int | None = None,
        name: str | None = None,
        metric: str | None = None,
        ensemble: str | None = None,
        min_members: int | None = None,
        effort: str | None = None,
        budget: float | None = None,
        time_limit: float | None = None,
        weight: str | None = None,
        time: str | None = None,
        threshold: float | str | None = None,
        positive: str | float | None = None,
        recipe: int | None = None,
        priority: int | None = None,
        requires: Mapping[str, Any] | None = None,
    ) -> Training:
        """Starts a training. An identical request returns the same training.

        ``dataset`` is a dataset, its name or ID, or a table to upload.

        ``effort`` is fast, default or best. It defaults to fast if ``models`` or ``ensemble`` is given. ``metric`` ranks
        the models. Rows with the same value in the column ``group`` stay on one side of the train/test split. With the
        column ``time``, models are validated on later rows. ``weight`` is a column of sample weights. ``threshold`` is the
        probability from which the class ``positive`` is predicted, or a metric to tune it for, such as f1. With
        ``ensemble`` (averaging, voting, stacking or bagging), the models also predict together: see Training.predict.
        ``recipe=1`` selects the procedure of release 0.1.0, and ``recipe=2`` that of 0.2.0.

        ``budget`` scales the work of the portfolio, from 0.01 to 100. With ``time_limit`` in seconds, the call waits, and
        returns the best training so far or raises TimeoutError. Its attribute ``budget`` reproduces it without a limit.

        ``like`` is a model, a training, a registered version or a deployment's name. Its request is repeated on the new
        rows, including its target, feature set and threshold. The other arguments override it."""
        features = None if features is None else list(features)
        wanted = [group, weight, time, *(features or ())]
        champion = None
        if like is not None:
            reference = like if isinstance(like, str) else like._reference
            champion = warned(request_like(self._workers, reference, {"target": None if target is None else str(target)}))
            own = champion["request"]
            target = own["target"]
            wanted += [own.get("group"), own.get("weight"), own.get("time"), *own["features"]]
        if target is None:
            raise TypeError("Cluster.train() missing 1 required positional argument: 'target'")
        dataset = for_upload(dataset, [target, *wanted])
        dataset, task = with_task(dataset, target, task)
        # A frame has its own types.
        if champion and features is None and as_frame(dataset) is None and self._stored(dataset) is None:
            dataset = self.upload(dataset, model=champion["model"], target=target)
        new = _asked(self, dataset, target, models, features, holdout, folds, group)
        new |= {"task": task, "seed": seed, "name": name, "metric": metric, "priority": priority, "requires": requires}
        new |= {"effort": effort, **recipe_options(weight, time, threshold, positive, recipe)}
        new["ensemble"] = None if ensemble is None else {"method": ensemble, "min_members": min_members}
        if champion:
            repeated = request_like(self._workers, champion["model"], {**new, "budget": budget, "formats": None})
            warn(note for note in repeated.get("notes", ()) if note not in champion.get("notes", ()))
            new = repeated["request"]
            budget = new.get("budget")
            name = new.get("name")

        def start(budget: float | None, name: str | None = name) -> Training:
            request = _given({**new, "budget": budget, "name": name})
            return Training(self, self._workers.json("POST", "/v1/trainings", request))

        if time_limit is not None:
            return train_within(start, 1 if budget is None else budget, time_limit)
        training = start(budget)
        warn_once(training, training.notes)
        return training

    def training(self, id: str) -> Training:
        """A training by id or name."""
        return Training(self, self._workers.json("GET", f"/v1/trainings/{segment(id)}"))

    def trainings(self, search: str = "") -> Iterator[Training]:
        """All trainings, newest first; those alone that have `search` in their name."""
        return (Training(self, view) for view in self._all("trainings", search))

    def tune(
        self,
        dataset: Dataset | Table,
        target: str,
        models: Iterable[str | Mapping[str, Any]] = (),
        *,
        strategy: str | None = None,
        trials: int | None = None,
        metric: str | None = None,
        keep: int | None = None,
        batch: int | None = None,
        reduction: int | None = None,
        task: str | None = None,
        features: Iterable[str] | None = None,
        holdout: float | None = None,
        folds: int | None = None,
        group: str | None = None,
        seed: int | None = None,
        name: str | None = None,
        weight: str | None = None,
        time: str | None = None,
        threshold: float | str | None = None,
        positive: str | float | None = None,
        recipe: int | None = None,
        priority: int | None = None,
        requires: Mapping[str, Any] | None = None,
    ) -> Study:
        """Searches for the parameters with which a model is best (by default of gradient boosting).

        A model is a kind, or ``{"kind": …, "params": {what is fixed}, "space": {what is looked for}}``: for each parameter a
        list of values or ``{"low": …, "high": …, "log": True}``. ``strategy`` is tpe, random, latin_hypercube, grid or
        halving. The other arguments are those of :meth:`train`."""
        features = None if features is None else list(features)
        dataset = for_upload(dataset, [target, group, weight, time, *(features or ())])
        dataset, task = with_task(dataset, target, task)
        new = _asked(self, dataset, target, models, features, holdout, folds, group)
        new |= {"strategy": strategy, "trials": trials, "metric": metric, "keep": keep, "batch": batch}
        new |= {"reduction": reduction, "task": task, "seed": seed, "name": name, "priority": priority, "requires": requires}
        new |= recipe_options(weight, time, threshold, positive, recipe)
        study = Study(self, self._workers.json("POST", "/v1/studies", _given(new)))
        warn_once(study, study.view.get("notes"))
        return study

    def study(self, id: str) -> Study:
        """A study by id or name."""
        return Study(self, self._workers.json("GET", f"/v1/studies/{segment(id)}"))

    def studies(self, search: str = "") -> Iterator[Study]:
        """All studies, newest first; those alone that have `search` in their name."""
        return (Study(self, view) for view in self._all("studies", search))

    def model(self, id: str) -> Model:
        """A model by id or name, or the best one of a training."""
        version = self.registry._resolve(id)
        view = self._workers.json("GET", f"/v1/models/{segment(version or id)}")
        return Model(self, view | _given({"model_version": version}))

    def models(self, search: str = "") -> Iterator[Model]:
        """All finished models, newest first; those alone that have `search` in their name."""
        return (Model(self, view) for view in self._all("models", search))

    def prediction(self, id: str) -> Prediction:
        """Returns a batch prediction by ID or name."""
        return Prediction(self, self._workers.json("GET", f"/v1/predictions/{segment(id)}"))

    def predictions(self, search: str = "") -> Iterator[Prediction]:
        """Yields the batch predictions whose name contains `search`, newest first."""
        return (Prediction(self, view) for view in self._all("predictions", search))

    def request(self, method: str, path: str, body: Any = None) -> Any:
        """Sends JSON to any route of the REST API, with failover, and returns the response."""
        return self._workers.json(method, path, body)

    def kinds(self) -> list[dict[str, Any]]:
        """Every kind of model with its parameters."""
        return self._workers.json("GET", "/v1/kinds")["items"]

    def nodes(self) -> list[dict[str, Any]]:
        """Every node ever seen, with its state."""
        return Listing(self._workers.json("GET", "/v1/nodes")["items"], ("id", "role", "address", "state", "slots", "busy"))

    def _allow_scripts(self, scripts: Iterable[str]) -> None:
        """Permits the scripts of function steps on an embedded cluster. On any other, its operator decides."""

    def _reference(self, dataset: Dataset | Table) -> str:
        """Returns the name or ID of a dataset, and uploads a table first. A name takes precedence over a file."""
        stored = self._stored(dataset)
        return self.upload(dataset).id if stored is None else stored

    def _stored(self, dataset: Dataset | Table) -> str | None:
        """Returns the name or ID of a dataset, or None for a table that needs uploading."""
        if isinstance(dataset, Dataset):
            return dataset.id
        if isinstance(dataset, str):
            if not os.path.isfile(dataset):
                return dataset
            try:
                return self.dataset(dataset).id
            except Problem as problem:
                if problem.status not in (400, 404):
                    raise
        return None

    def _all(self, things: str, search: str) -> Iterator[dict[str, Any]]:
        cursor, searched = "", f"&search={segment(search)}" if search else ""
        while True:
            page = self._workers.json("GET", f"/v1/{things}?limit=100{searched}{cursor}")
            yield from warned(page)["items"]
            if not page.get("next_cursor"):
                return
            cursor = f"&cursor={segment(page['next_cursor'])}"


class _Thing(Annotated):
    """Something in a cluster, as it was when it was asked for."""

    _kind: str

    def __init__(self, cluster: Cluster, view: dict[str, Any]):
        self._cluster, self.view = cluster, view

    @property
    def id(self) -> str:
        """Its id."""
        return self.view["id"]

    @property
    def name(self) -> str | None:
        """The name given last."""
        return self.view.get("name")

    @property
    def state(self) -> str:
        """queued, running, succeeded, failed or cancelled, of what takes its time."""
        return self.view["state"]

    def _until_over(self, timeout: float | None) -> None:
        """Waits until it is over; a TimeoutError if it takes longer."""
        views = poll(
            self._cluster._workers,
            f"/v1/{self._kind}/{self.id}",
            repr(self),
            timeout,
            lambda view: view["state"] in ("succeeded", "failed", "cancelled"),
            lambda view: (view["progress"], view["state"]),
        )
        for view in views:
            self.view = view
        warn_once(self, self.view.get("notes"))

    @property
    def _reference(self) -> str:
        """Identifies it in requests. A registered model outlives the training that its ID belongs to."""
        return self.view.get("model_version") or self.id

    def _annotations_path(self) -> str:
        return f"/v1/annotations/{self._kind}/{self.id}"

    def sharing(self) -> dict[str, Any]:
        """Returns its ``owner`` and ``readers``. A resource from before the isolation has no owner."""
        return self._cluster._workers.json("GET", f"/v1/readers/{self._kind}/{self.id}")

    def share(self, reader: str, *, revoke: bool = False) -> None:
        """Lets another owner, or ``"*"`` for everyone, read it. A model is shared with its training."""
        path = f"/v1/readers/{self._kind}/{self.id}/{segment(reader)}"
        write(self._cluster._workers, "DELETE" if revoke else "PUT", path)

    def _plot(self) -> Plot:
        with self._cluster._workers.send("GET", f"/{self._kind}/{segment(self._reference)}/plot.svg") as answer:
            return Plot(answer.read().decode())

    def _repr_html_(self) -> str:
        return _display.resource(f"{type(self).__name__} {self.name or self.id[:12]}", self._kind, self.view)

    def delete(self) -> None:
        """Deletes it on all nodes."""
        self._cluster._workers.send("DELETE", f"/v1/{self._kind}/{self.id}").__exit__()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.name or self.id[:12]}>"


class Dataset(_Thing, Downloadable):
    """A table in the cluster; ``view`` has its columns with types, blanks and statistics."""

    _kind = "datasets"

    @property
    def columns(self) -> list[str]:
        """The names of its columns."""
        return [column["name"] for column in self.view["columns"]]

    def __len__(self) -> int:
        return self.view["rows"]

    def rows(self, offset: int = 0, limit: int = 20) -> list[dict[str, Any]]:
        """Some rows."""
        path = f"/v1/datasets/{self.id}/rows?offset={offset}&limit={limit}"
        return Listing(self._cluster._workers.json("GET", path)["rows"])

    def _types(self) -> dict[str, str]:
        return {column["name"]: column["type"] for column in self.view["columns"]}

    def _to_frame(self, library: Library) -> Any:
        def fetch(accept: str) -> list[bytes]:
            with self._cluster._workers.send("GET", f"/v1/datasets/{self.id}/content", accept=accept) as answer:
                return [answer.read()]

        return read_frame(library, fetch, self._cluster.dataset(self.id)._types())


class Training(_Thing):
    """Models that are trained together, best first."""

    _kind = "trainings"

    budget: float | None = None
    """For the result of a call with ``time_limit``, the budget that reproduces it."""

    @property
    def models(self) -> list[dict[str, Any]]:
        """What is known of each model, the best first."""
        return Listing(self.view["models"], ("place", "name", "state", "metrics"))

    @property
    def best(self) -> Model:
        """The best finished model."""
        if self.view["best"] is None:
            raise TrainingFailed(self._why() or "no model is finished yet: wait()")
        return self._cluster.model(self.view["best"])

    @property
    def baseline(self) -> dict[str, Any] | None:
        """The metrics of a model that ignores the features."""
        return self.view.get("baseline")

    @property
    def notes(self) -> list[dict[str, Any]]:
        """Notes on the columns and the results, such as a warning of leakage. Each has a ``code`` and a ``message``."""
        return self.view.get("notes", [])

    def wait(self, timeout: float | None = None) -> Training:
        """Waits until it is over. Raises TimeoutError if it takes longer, and TrainingFailed if no model came of it."""
        self._until_over(timeout)
        if self.view["best"] is None:
            raise TrainingFailed(self._why() or f"it was {self.state}")
        return self

    def evaluate(self) -> dict[str, Any]:
        """How good the members of an ensemble are together: ``quality``, ``members_used``, ``members_total``, ``errors``."""
        return self._cluster._workers.json("POST", f"/v1/ml-distributed/evaluate?name={self.id}", {})

    def predict(self, rows: Iterable[Mapping[str, Any]] | Any) -> Any:
        """Waits for the training and predicts with its selected model, like :meth:`Model.predict`.

        A training with ``ensemble`` instead returns a dict of ``predictions`` and the members that took part.
        """
        if not self.view.get("ensemble"):
            return self.wait().best.predict(rows)
        frame = as_frame(with_levels(rows, lambda: index_levels(rows)))
        if frame is not None:
            path = with_query("/v1/ml-distributed/predict", [("name", self.id), *frame.prediction_options()])
            with self._cluster._workers.send("POST", path, frame.prediction_chunks, frame.media_type, "application/json") as answer:
                return warned(json.loads(answer.read()))
        plain = json_rows(rows)
        return warned(self._cluster._workers.json("POST", f"/v1/ml-distributed/predict?name={self.id}", {"rows": plain}))

    def cancel(self) -> Training:
        """Cancels what is left of it."""
        self.view = self._cluster._workers.json("POST", f"/v1/trainings/{self.id}/cancel", {})
        return self

    def _why(self) -> str:
        return "; ".join(f"{model['name']}: {model['error']}" for model in self.models if model.get("error"))


class Study(_Thing):
    """A search for the best parameters."""

    _kind = "studies"

    def wait(self, timeout: float | None = None) -> Study:
        """Waits until it is over. Raises TimeoutError if it takes longer, and TrainingFailed if no trial succeeded."""
        self._until_over(timeout)
        if self.state != "succeeded" or self.view["training"] is None:
            errors = [trial["error"] for trial in self.view["leaders"] if trial["error"]]
            raise TrainingFailed(self.view.get("error") or next(iter(errors), f"it was {self.state}"))
        return self

    @property
    def best(self) -> dict[str, Any] | None:
        """The best trial so far: its ``kind``, ``params``, ``score`` and ``metrics``."""
        return next((trial for trial in self.view["leaders"] if trial["score"] is not None), None)

    @property
    def training(self) -> Training:
        """The training of the best, which begins when the study ends."""
        if self.view["training"] is None:
            raise TrainingFailed("nothing is kept yet: wait()")
        return self._cluster.training(self.view["training"])

    def test_score(self, timeout: float | None = None) -> float | None:
        """Waits for the final training, and returns its score on the rows that no trial has used, if any were reserved."""
        deadline = None if timeout is None else time.monotonic() + timeout
        self.wait(timeout).training.wait(None if deadline is None else left(deadline))
        return self.wait().view.get("test_score")

    def trials(self) -> list[dict[str, Any]]:
        """All trials so far, best first."""
        return Listing(self._cluster._workers.json("GET", f"/v1/studies/{self.id}/trials")["items"], ("kind", "params", "score"))

    def plot(self) -> Plot:
        """Plots the scores of the trials and the importance of the hyperparameters."""
        return self._plot()

    def cancel(self) -> Study:
        """Cancels what is left of it."""
        self.view = self._cluster._workers.json("POST", f"/v1/studies/{self.id}/cancel", {})
        return self


class Model(_Thing):
    """A model that can predict."""

    _kind = "models"

    @property
    def metrics(self) -> dict[str, Any]:
        """How good it is on rows that it has not seen."""
        return self.view.get("metrics") or {}

    def predict(
        self,
        table: Table,
        *,
        explain: bool = False,
        interval: float | None = None,
        threshold: float | None = None,
        positive: str | None = None,
        max_failed: float | None = None,
        **reading: Any,
    ) -> Any:
        """Returns the predictions in the order of the rows: a data frame of the same library for a data frame, and
        otherwise a list of dicts.

        ``explain`` adds ``base_value`` and one ``contribution_COLUMN`` per feature, which add up to the model's output on
        the scale in ``explanation_scale``. ``threshold`` predicts the class ``positive`` (by default the model's positive
        class) if its probability is at least that.

        For regression, ``interval=0.9`` adds ``lower`` and ``upper``, a 90% prediction interval.

        With ``max_failed``, that share of the rows in each request may be invalid, and the column ``error`` has the reasons.
        ``reading`` has options as in :meth:`Cluster.upload`, which override the formats in :attr:`signature`.
        """
        options = {"explain": "true" if explain else None, "threshold": threshold, "positive": positive}
        pairs = [*options.items(), ("interval", interval), ("max_failed", max_failed), *read_options(reading)]
        path = with_query(f"/v1/models/{segment(self._reference)}/predict", pairs)
        table = with_levels(table, self._feature_names)
        predictions = predict(self._cluster._workers, path, table, lambda: self._output_types, _most_rows)
        return predictions if interval is None else require_bounds(predictions)

    @property
    def signature(self) -> dict[str, Any] | None:
        """The ``columns`` that the model reads, with their types, formats, ranges and categories, and the ``missing`` markers."""
        return self.view.get("signature") or self._cluster.model(self._reference).view.get("signature")

    def _feature_names(self) -> list[str]:
        return [column["name"] for column in (self.signature or {}).get("columns", ())]

    def _input(self, dataset: Dataset | Table, reading: Mapping[str, Any], max_failed: float | None = None) -> str:
        """Returns the name or ID of a dataset. A file or a list of rows is first stored as the model reads it."""
        stored = self._cluster._stored(dataset)
        if stored is not None:
            if reading:
                raise ValueError("reading options apply to a file, but this is a dataset")
            return stored
        if library_of(dataset):
            # A frame has its own types, so nothing is inferred.
            frame = without_index(dataset, lambda: [*self._feature_names(), self.view.get("target")])
            return self._cluster.upload(frame, **reading).id
        if max_failed is None:
            return self._cluster.upload(dataset, model=self._reference, **reading).id
        route = f"/v1/models/{segment(self._reference)}/inputs"
        return self._cluster._upload(route, dataset, "", {"max_failed": max_failed, **reading})["id"]

    def explain(self, table: Table, **options: Any) -> Any:
        """Returns the predictions with each feature's contribution: see :meth:`predict`."""
        return self.predict(table, explain=True, **options)

    def evaluate(self, dataset: Dataset | Table, **reading: Any) -> dict[str, Any]:
        """Evaluates the model on all rows of a table that contains the target."""
        body = encoded({"dataset": self._input(dataset, reading)})
        path = f"/v1/models/{segment(self._reference)}/evaluate"
        with self._cluster._workers.send("POST", path, body, "application/json", "application/json") as answer:
            return json.loads(read_warned(answer))

    def compare(
        self,
        challenger: Model | str,
        dataset: Dataset | Table,
        *,
        target: str | None = None,
        max_failed: float | None = None,
        **reading: Any,
    ) -> dict[str, Any]:
        """Scores this model and ``challenger`` on the same held-out rows.

        Each entry of ``metrics`` has both values, the challenger's ``difference``, its paired 95% ``interval`` and a ``verdict``.
        """
        other = self._cluster.model(challenger) if isinstance(challenger, str) else challenger
        request = {
            "challenger": other._reference,
            "dataset": self._input(dataset, reading, max_failed),
            "target": target,
            "max_failed": max_failed,
        }
        # Each model reads the table by its own signature, unless it can be read only once.
        if not hasattr(dataset, "read") and not hasattr(dataset, "__next__"):
            request["challenger_dataset"] = other._input(dataset, reading, max_failed)
        return warned(self._cluster._workers.json("POST", f"/v1/models/{segment(self._reference)}/compare", request))

    def plot(self) -> Plot:
        """Plots the evaluation, such as ROC curves or predicted against actual values."""
        return self._plot()

    @functools.cached_property
    def _output_types(self) -> dict[str, str]:
        """The types of the columns of predictions. Classes have the type of the target column."""
        if self.view["task"] != "classification":
            return {"prediction": "float", "explanation_scale": "text"}
        try:
            label = self._cluster.dataset(self.view["dataset"])._types()[self.view["target"]]
        except (Problem, KeyError) as error:
            if isinstance(error, Problem) and error.status != 404:
                raise
            # The dataset was deleted, or the model was registered from a file.
            classes = self._classes()
            label = infer_type(classes) if classes else "class"
        return {"prediction": label, "explained_class": label, "explanation_scale": "text"}

    def _classes(self) -> list[str]:
        """What it tells apart, which lists of models leave out."""
        if self.view["task"] == "classification" and "classes" not in self.view:
            self.view = self._cluster.model(self._reference).view
        return self.view.get("classes") or []

    def predict_dataset(
        self,
        dataset: Dataset | Table,
        name: str | None = None,
        *,
        interval: float | None = None,
        max_failed: float | None = None,
        **reading: Any,
    ) -> Prediction:
        """Predicts a whole dataset, as a job of the cluster. The options are as in :meth:`predict`."""
        new = _given({"model": self._reference, "dataset": self._input(dataset, reading, max_failed), "max_failed": max_failed})
        new |= _given({"interval": interval})
        view = self._cluster._workers.json("POST", "/v1/predictions", {**new, **({"name": name} if name else {})})
        return Prediction(self._cluster, view, self)

    def download(self, path: str | os.PathLike[str], format: str | None = None) -> None:
        """Writes the model into a file: ``native``, ``onnx`` or ``json``, by default as the file's name ends."""
        ending = os.path.splitext(path)[1]
        format = format or {".onnx": "onnx", ".json": "json"}.get(ending, "native")
        with self._cluster._workers.send("GET", f"/v1/models/{segment(self._reference)}/download?format={format}") as answer:
            save(answer, path)
        warn(header_notes(answer))

    def delete(self) -> None:
        """Models are deleted with their training."""
        raise TypeError("a model is deleted with its training")


class Prediction(_Thing, Downloadable):
    """A dataset that is being predicted."""

    _kind = "predictions"

    def __init__(self, cluster: Cluster, view: dict[str, Any], model: Model | None = None):
        super().__init__(cluster, view)
        self._model = model

    def wait(self, timeout: float | None = None) -> Prediction:
        """Waits until it is over."""
        self._until_over(timeout)
        if self.state != "succeeded":
            raise Problem(409, {"code": "prediction-failed", "detail": self.view.get("error") or "it failed"})
        warn_once(self, self.notes)
        return self

    @functools.cached_property
    def notes(self) -> list[dict[str, Any]]:
        """Notes on the input, such as unseen categories. Empty if the dataset or the model has been deleted."""
        try:
            return self._cluster._workers.json("GET", f"/v1/predictions/{self.id}/notes", timeout=330).get("notes", [])
        except Problem as problem:
            if problem.status != 404:
                raise
            return []

    def download(self, path: str | os.PathLike[str], timeout: float | None = None) -> None:
        """Waits like :meth:`wait`, and then writes all predictions into a CSV file."""
        with self._results("text/csv", timeout) as answer:
            save(answer, path)

    def _results(self, accept: str, timeout: float | None = None) -> Answer:
        self.wait(timeout)
        answer = self._cluster._workers.send("GET", f"/v1/predictions/{self.id}/results", accept=accept)
        # After a failover, the response may come from a replica that does not have all results yet.
        if answer.headers.get("dml-complete") == "false":
            with answer:
                raise Problem(503, {"code": "unavailable", "detail": "the results are not complete yet: try again"})
        return answer

    def _to_frame(self, library: Library) -> Any:
        def fetch(accept: str) -> list[bytes]:
            with self._results(accept) as answer:
                return [answer.read()]

        return read_frame(library, fetch, self._model._output_types if self._model else {})


def _asked(
    cluster: Cluster,
    dataset: Dataset | Table,
    target: str,
    models: Iterable[str | Mapping[str, Any]],
    features: Iterable[str] | None,
    holdout: float | None,
    folds: int | None,
    group: str | None,
) -> dict[str, Any]:
    """What trainings and studies have in common."""
    if holdout is not None and folds is not None:
        raise ValueError("models are judged by a hold-out or by folds, not by both")
    if isinstance(models, (str, Mapping)):
        models = [models]
    validation = {"holdout": holdout} if holdout is not None else {"folds": folds} if folds is not None else None
    return {
        **_training_table(cluster, dataset),
        "target": str(target),
        "models": [{"kind": model} if isinstance(model, str) else dict(model) for model in models],
        "features": None if features is None else list(features),
        "group": group,
        "validation": validation,
    }


def _training_table(cluster: Cluster, table: Dataset | Table) -> dict[str, Any]:
    """Returns the dataset of a request, and the formats of its own upload if another upload has replaced them."""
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


def _given(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {field: value for field, value in fields.items() if value is not None}
