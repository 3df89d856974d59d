"""Opens the source of an import. A local store is read from a copy, because MLflow would migrate it."""

from __future__ import annotations

import os
import re
import shutil
import sqlite3
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit
from urllib.request import url2pathname

# MLflow's entities. It is an optional dependency, so its types are not imported.
Entity = Any

SQLITE = "sqlite:///"

# By default, MLflow refuses an `mlruns` directory, and prints a progress bar for each file.
SETTINGS = {"MLFLOW_ALLOW_FILE_STORE": "true", "MLFLOW_ENABLE_ARTIFACTS_PROGRESS_BAR": "false"}

# The name of the directory of a run or a logged model.
ID = re.compile("(m-)?[0-9a-f]{32}")


class Source:
    def __init__(self, mlflow: Entity, client: Entity, store: Path | None) -> None:
        self.client = client
        self._mlflow = mlflow
        self._store = store
        # For each root of artifacts that is a directory: whether its files were found anywhere.
        self._roots: dict[str, bool] = {}

    def artifacts(self, uri: str) -> Entity | None:
        """Returns the repository of some artifacts, or None if a local store has none there."""
        if self._store and uri.startswith("models:/m-"):
            uri = self.client.get_logged_model(uri.removeprefix("models:/")).artifact_location
        if self._store and (_local_path(uri) or uri.startswith("mlflow-artifacts:")):
            directory = self._locate(self._store, uri)
            if not directory:
                return None
            uri = directory.absolute().as_uri()
        elif path := _local_path(uri):
            # A server names a directory on its own machine, which MLflow lists as empty on any other.
            self._locate(path, uri)
        return self._mlflow.artifacts.get_artifact_repository(uri)

    def _locate(self, store: Path, uri: str) -> Path | None:
        """Finds artifacts where they were written or, if the store has moved, beside it."""
        written = _local_path(uri)
        parts = re.split(r"[/\\]+", unquote(uri))
        own = next((at for at, part in enumerate(parts) if ID.fullmatch(part)), 0)
        # Each candidate includes the ID, so it cannot have another run's files.
        tails = [Path(*parts[start:]) for start in range(own, 0, -1) if ".." not in parts]
        bases = [store, store.parent, store.parent / "mlruns", store.parent / "mlartifacts"]
        candidates = [*filter(None, [written]), *(base / tail for tail in tails for base in bases)]
        # `Path.is_dir` raises an error below a directory that this user cannot read.
        found = next(filter(os.path.isdir, candidates), None)
        root = re.sub(r"/\d+(/models)?$", "", "/".join(parts[:own])) or uri
        # A run may have no artifacts. A server's directories above the experiment may exist here by chance.
        parents = list(written.parents)[: 3 if self._store else 2] if written else []
        is_in_place = any(map(os.path.isdir, parents))
        self._roots[root] = self._roots.get(root, False) or found is not None or is_in_place
        return found

    def missing_roots(self) -> list[str]:
        return [root for root, is_found in self._roots.items() if not is_found]


@contextmanager
def open_source(uri: str, registry_uri: str | None) -> Iterator[Source]:
    try:
        import mlflow
    except ImportError as error:
        raise ImportError("importing from MLflow needs its client: pip install mlflow") from error
    with ExitStack() as stack:
        for name in SETTINGS.keys() - os.environ.keys():
            os.environ[name] = SETTINGS[name]
            stack.callback(os.environ.pop, name)
        readable = stack.enter_context(_readable(uri))
        registry = stack.enter_context(_readable(registry_uri)) if registry_uri else readable
        # Some of MLflow's artifact stores ignore their client's URI.
        earlier: Any = mlflow.get_tracking_uri() if mlflow.is_tracking_uri_set() else None
        stack.callback(mlflow.set_tracking_uri, earlier)
        mlflow.set_tracking_uri(readable)
        yield Source(mlflow, mlflow.MlflowClient(readable, registry), _store_path(uri))


@contextmanager
def _readable(uri: str) -> Iterator[str]:
    """Yields the URI of a server, or of a copy of a local store that the installed MLflow can read."""
    store = _store_path(uri)
    if not store:
        yield uri
        return
    if not store.exists():
        raise FileNotFoundError(f"there is no MLflow store at {store.absolute()}")
    scratch = tempfile.mkdtemp()
    try:
        copy = _copy_database if uri.startswith(SQLITE) else _copy_directory
        yield copy(store, Path(scratch, "store"))
    finally:
        # MLflow keeps the database open, and Windows then refuses to remove it.
        shutil.rmtree(scratch, ignore_errors=True)


def _copy_database(store: Path, copy: Path) -> str:
    with closing(sqlite3.connect(f"{store.absolute().as_uri()}?mode=ro", uri=True)) as original:
        with closing(sqlite3.connect(copy)) as target:
            original.backup(target)
    uri = SQLITE + str(copy)
    # If this fails, opening the store reports why.
    subprocess.run([sys.executable, "-m", "mlflow", "db", "upgrade", uri], capture_output=True, check=False)
    return uri


def _copy_directory(store: Path, copy: Path) -> str:
    def artifacts(directory: str, _: list[str]) -> list[str]:
        return ["artifacts"] if ID.fullmatch(Path(directory).name) else []

    shutil.copytree(store, copy, ignore=artifacts, copy_function=shutil.copyfile)
    # MLflow needs these directories, and Git keeps no empty ones.
    for run in copy.glob("*/*"):
        for name in ("artifacts", "metrics", "params") if ID.fullmatch(run.name) and run.is_dir() else ():
            (run / name).mkdir(exist_ok=True)
    return copy.as_uri()


def _store_path(uri: str) -> Path | None:
    return Path(uri.removeprefix(SQLITE).partition("?")[0]) if uri.startswith(SQLITE) else _local_path(uri)


def _local_path(uri: str) -> Path | None:
    parts = urlsplit(uri)
    if parts.scheme == "file":
        return Path(url2pathname(parts.path))
    # A scheme of one letter is a drive.
    return Path(uri) if len(parts.scheme) < 2 and not uri.startswith("databricks") else None
