"""Versioned files."""

from __future__ import annotations

import io
import os

from ._api import Annotated, Resource, Routes, View, flag, name_path, pages, write, write_body
from ._display import Listing
from ._download import save
from ._http import Answer, segment, with_query
from ._progress import Progress
from ._upload import tracked

COLUMNS = ("name", "version", "bytes", "author", "created_ms")


class File(Resource, Annotated):
    """A version of a file, with its ``name``, ``version``, ``bytes`` and ``digest``."""

    _summary_fields = (*COLUMNS[1:], "digest")

    def read(self) -> bytes:
        """Returns the content."""
        return self._cluster.files.read(self.name, self.version)

    def download(self, path: str | os.PathLike[str]) -> None:
        """Writes the content to a local file."""
        self._cluster.files.download(self.name, path, self.version)

    def _annotations_path(self) -> str:
        return f"/v1/annotations/files/{segment(self.name)}"


class Files(Routes):
    """The versioned files of a cluster. A name may contain slashes, and a version defaults to the newest."""

    def put(self, name: str, content: bytes | str | os.PathLike[str], *, expect: int | None = None) -> File:
        """Stores bytes or a local file as the next version.

        With ``expect``, the write fails unless that is the current version, where 0 means that none exists.
        """
        path = with_query(f"/v1/files/{name_path(name)}", [("expect", expect)])
        source = io.BytesIO(content) if isinstance(content, bytes) else open(content, "rb")
        with source, Progress(f"uploading {name}") as bar:
            view = write_body(self._workers, "PUT", path, tracked(source, bar), "application/octet-stream")
        return File(self._cluster, view)

    def read(self, name: str, version: int | None = None) -> bytes:
        """Returns a version's content."""
        with self._content(name, version) as answer:
            return answer.read()

    def download(self, name: str, path: str | os.PathLike[str], version: int | None = None) -> None:
        """Writes a version's content to a local file."""
        with self._content(name, version) as answer:
            save(answer, path)

    def list(
        self, prefix: str | None = None, *, deleted: bool = False, all_owners: bool = False
    ) -> Listing[File]:
        """Returns the newest version of each file, in name order."""
        query = {"prefix": prefix, "deleted": flag(deleted), "all_owners": flag(all_owners)}
        return Listing(
            (File(self._cluster, view) for view in pages(self._workers, "/v1/files", **query)), COLUMNS
        )

    def versions(self, name: str) -> Listing[File]:
        """Returns a file's versions, newest first."""
        views = pages(self._workers, f"/v1/file-versions/{name_path(name)}")
        return Listing((File(self._cluster, view) for view in views), (*COLUMNS, "deleted"))

    def replicas(self, name: str, version: int | None = None) -> View:
        """Returns the replication ``factor`` and the ``holders`` of a version."""
        return self._workers.json(
            "GET", with_query(f"/v1/file-replicas/{name_path(name)}", [("version", version)])
        )

    def delete(self, name: str, *, expect: int | None = None) -> None:
        """Marks a file as deleted. Its versions stay readable by number."""
        write(self._workers, "DELETE", with_query(f"/v1/files/{name_path(name)}", [("expect", expect)]))

    def purge(self, name: str, version: int | None = None) -> None:
        """Removes one version for good, or all of them."""
        write(
            self._workers,
            "DELETE",
            with_query(f"/v1/file-versions/{name_path(name)}", [("version", version)]),
        )

    def share(self, name: str, reader: str, *, revoke: bool = False) -> None:
        """Grants or revokes another owner's read access."""
        path = with_query(f"/v1/file-readers/{name_path(name)}", [("reader", reader)])
        write(self._workers, "DELETE" if revoke else "PUT", path)

    def _content(self, name: str, version: int | None) -> Answer:
        return self._workers.send("GET", with_query(f"/v1/files/{name_path(name)}", [("version", version)]))
