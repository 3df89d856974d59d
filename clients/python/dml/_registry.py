"""The model registry."""

from __future__ import annotations

import os
import time
from collections.abc import Mapping
from typing import TYPE_CHECKING

from ._api import Annotated, Resource, Routes, View, flag, given, pages, write, write_body
from ._display import Listing
from ._http import Problem, segment, with_query
from ._model_package import Spec, is_script, listings, pack
from ._notes import warned
from ._types import ArrayLike

if TYPE_CHECKING:
    from ._cluster import Dataset, Model, Training
    from ._fitted_models import Fitted

# The seconds for which a worker may predict with an alias's earlier version.
_ALIAS_TTL = 1.0


class ModelVersion(Resource, Annotated):
    """A model version, with its ``name``, ``version``, ``aliases``, ``tags`` and ``lineage``."""

    _summary_fields = ("aliases", "description", "tags", "author", "created_ms", "bytes")

    @property
    def reference(self) -> str:
        """``NAME@VERSION``, which works wherever a model's name does."""
        return f"{self.name}@{self.version}"

    @property
    def model(self) -> Model:
        """The model, for predicting and downloading."""
        return self._cluster.model(self.reference)

    def set_alias(self, alias: str, *, expect: int | None = None, detach: bool = False) -> None:
        """Points an alias to this version; with ``expect``, only if it now points to that one.

        Unless you ``detach``, it waits until the deployments that follow the alias serve this version.
        """
        path = f"{_path(self.name)}/aliases/{segment(alias)}"
        moved = warned(write(self._cluster._workers, "PUT", path, given(version=self.version, expect=expect)))
        if not detach:
            self._cluster.registry._wait_for_deployments(moved)

    def provenance(self) -> View:
        """Returns the workflow steps and queries that produced this version."""
        return self._cluster._workers.json("GET", with_query("/v1/lineage", [("model", self.reference)]))

    def annotations(self) -> View:
        """Returns the ``description`` and the ``tags``."""
        view = self._cluster.registry.get(self.name, self.version).view
        return {"description": view.get("description", ""), "tags": view.get("tags", {})}

    def _annotations_path(self) -> str:
        return f"{_path(self.name)}/versions/{self.version}"

    def _title(self) -> str:
        return self.reference


class RegisteredModel(Resource, Annotated):
    """A name in the registry, with its ``aliases``, ``readers`` and ``latest`` version."""

    _summary_fields = ("owner", "aliases", "description", "tags", "readers")

    def _annotations_path(self) -> str:
        return f"/v1/annotations/registry/{segment(self.name)}"


class Registry(Routes):
    """The registered models of a cluster."""

    def register(
        self,
        name: str,
        model: Model | Training | str | os.PathLike[str] | bytes | Fitted,
        *,
        description: str | None = None,
        tags: Mapping[str, str] | None = None,
        expect: int | None = None,
        example: ArrayLike = None,
        spec: Spec | None = None,
        reference: Dataset | str | None = None,
        positive: str | float | None = None,
        threshold: float | None = None,
    ) -> ModelVersion:
        """Adds a version, which outlives its training.

        ``model`` is one of:

        - A model, a finished training, the name or ID of either, or a fitted estimator of DML.
        - A model file as bytes or a ``pathlib.Path``, or the ``Path`` of an MLflow model directory.
        - A fitted model of LightGBM, XGBoost, CatBoost or scikit-learn, or a URI ``models:/NAME@ALIAS`` of
          MLflow. It is converted here, and registered only if its predictions for ``example`` stay the same.
          A pipeline that cannot be converted runs as Python code, as with ``spec={"runtime": "python"}``.
        - The ``Path`` of a ``.py`` file with ``predict(frame)``, or of a directory with such a ``model.py``.

        ``spec`` declares what an imported file lacks, and ``reference`` is the dataset against which drift is
        measured. With ``expect``, the write fails unless that is the newest version.

        An imported binary classifier predicts the class ``positive`` if its probability is at least
        ``threshold``. Precision and recall refer to that class, which by default is the second.

        >>> version = cluster.registry.register("prices", model)
        >>> version.set_alias("champion")
        >>> cluster.registry.get("prices@champion").reference
        'prices@1'
        """
        path = f"{_path(name)}/versions"
        baseline = getattr(reference, "id", reference)
        # The cluster applies the rule, because a conversion is checked against the library's own labels.
        spec = {**(spec or {}), **given(positive=positive, threshold=threshold)}
        positive = spec.pop("positive", None)
        threshold = spec.pop("threshold", None)
        rule = given(
            positive=None if positive is None else str(positive),
            threshold=None if threshold is None else float(threshold),
        )
        model = self._prepare(model, example, spec)
        if isinstance(model, (bytes, os.PathLike)):
            self._cluster._allow_scripts(listings(model))
            query = [("description", description), ("expect", expect), ("reference", baseline), *rule.items()]
            path = with_query(
                path, [*query, *(("tag", f"{key}={value}") for key, value in (tags or {}).items())]
            )
            if isinstance(model, bytes):
                added = write_body(self._workers, "POST", path, model, "application/octet-stream")
            else:
                with open(model, "rb") as file:
                    added = write_body(self._workers, "POST", path, file, "application/octet-stream")
        else:
            body = given(model=model, description=description, tags=tags and dict(tags), expect=expect)
            body |= given(spec=spec or None, reference=baseline, **rule)
            added = write(self._workers, "POST", path, body)
        return self.get(name, warned(added)["version"])

    def get(self, name: str, version: int | str | None = None) -> ModelVersion:
        """Returns a version by number or alias, also given as ``NAME@VERSION``. The default is the newest."""
        name, _, selected = name.partition("@")
        path = (
            f"{_path(name)}/versions/{segment(str(version if version is not None else selected or 'latest'))}"
        )
        return ModelVersion(self._cluster, self._workers.json("GET", path))

    def list(self, prefix: str | None = None, *, all_owners: bool = False) -> Listing[RegisteredModel]:
        """Returns the registered models in name order."""
        views = pages(self._workers, "/v1/registry", prefix=prefix, all_owners=flag(all_owners))
        models = (RegisteredModel(self._cluster, view) for view in views)
        return Listing(models, ("name", "owner", "aliases", "description"))

    def versions(self, name: str) -> Listing[ModelVersion]:
        """Returns a model's versions, newest first."""
        versions = (
            ModelVersion(self._cluster, view) for view in pages(self._workers, f"{_path(name)}/versions")
        )
        return Listing(versions, ("version", "aliases", "description", "author", "created_ms"))

    def aliases(self, name: str) -> Listing[View]:
        """Returns each ``alias`` with its ``version`` and ``history``."""
        return Listing(self._workers.json("GET", f"{_path(name)}/aliases")["items"], ("alias", "version"))

    def rollback(self, name: str, alias: str, *, detach: bool = False) -> ModelVersion:
        """Moves an alias back, and returns its version once that serves, or at once if you ``detach``."""
        moved = warned(write(self._workers, "POST", f"{_path(name)}/aliases/{segment(alias)}/rollback", {}))
        if not detach:
            expiry = time.monotonic() + _ALIAS_TTL
            self._wait_for_deployments(moved)
            time.sleep(max(0, expiry - time.monotonic()))
        return self.get(name, moved["version"])

    def remove_alias(self, name: str, alias: str) -> None:
        """Removes an alias."""
        write(self._workers, "DELETE", f"{_path(name)}/aliases/{segment(alias)}")

    def purge(self, name: str, version: int | None = None) -> None:
        """Removes one version for good, or all of them."""
        write(self._workers, "DELETE", _path(name) + ("" if version is None else f"/versions/{version}"))

    def share(self, name: str, reader: str, *, revoke: bool = False) -> None:
        """Grants or revokes another owner's read access."""
        write(self._workers, "DELETE" if revoke else "PUT", f"{_path(name)}/readers/{segment(reader)}")

    def _wait_for_deployments(self, moved: View) -> None:
        for name in moved.get("deployments", ()):
            self._cluster.deployments.get(name)._settle(None)

    def _prepare(self, model: Fitted, example: ArrayLike, spec: Spec) -> str | bytes | os.PathLike[str]:
        """Returns the name of a model in the cluster, or a file to upload, which includes `spec`."""
        model = getattr(model, "model_file_", model)
        if isinstance(model, (bytes, os.PathLike)):
            is_directory = not isinstance(model, bytes) and os.path.isdir(model)
            return pack(model, spec) if spec or is_directory or is_script(model) else model
        if isinstance(model, str) and not model.startswith(("models:/", "runs:/")):
            return model
        if hasattr(model, "_reference"):
            return model._reference
        # This needs NumPy, which the rest of the client does not.
        from . import _fitted_models

        if isinstance(model, str):
            return _fitted_models.from_mlflow(model, example, spec, self._cluster)
        return _fitted_models.convert(model, example, spec, self._cluster)

    def _resolve(self, model: str) -> str | None:
        """Returns ``NAME@NUMBER`` if ``model`` refers to a registered version. Any name may contain @."""
        if "@" not in model:
            return None
        try:
            return self.get(model).reference
        except Problem:
            return None


def _path(name: str) -> str:
    return f"/v1/registry/{segment(name)}"
