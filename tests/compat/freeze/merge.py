"""Merges the rustdoc JSON of a workspace into one crate, which has a module for each stable crate.

cargo-semver-checks cannot follow a re-export into another crate. It would report an item that moves
between crates as removed, and overlook the removal of a re-export.
"""

from __future__ import annotations

import argparse
import functools
import gc
import json
import pathlib
from collections.abc import Callable
from typing import Any

Json = dict[str, Any]
# The fields whose integers are item IDs.
ID_FIELDS = {"id", "fields", "implementations", "impls", "items", "tuple", "variants"}
ROOT = 0
# The members of a trait's implementation have the default visibility.
VISIBLE = ("public", "default")


def renumbered(node: object, new_id: Callable[[int], int], field: str = "") -> Any:  # noqa: ANN401
    if isinstance(node, dict):
        return {key: renumbered(value, new_id, key) for key, value in node.items()}
    if isinstance(node, list):
        return [renumbered(value, new_id, field) for value in node]
    return new_id(node) if field in ID_FIELDS and isinstance(node, int) else node


def as_reexport(item: Json) -> Json:
    """Presents `type Old<T> = New<T>` as `use New as Old`, as the tool does unless `T` has a default."""
    alias = item["inner"].get("type_alias")
    target = alias and alias["type"].get("resolved_path")
    if not target or not target["args"]:
        return item
    parameters = [{"type": {"generic": parameter["name"]}} for parameter in alias["generics"]["params"]]
    if not parameters or target["args"].get("angle_bracketed", {}).get("args") != parameters:
        return item
    use = {"source": target["path"], "name": item["name"], "id": target["id"], "is_glob": False}
    return item | {"name": None, "inner": {"use": use}}


class Workspace:
    """Copies the items that are reachable from the stable crates, which keeps the comparison fast."""

    def __init__(self, documents: dict[str, Json]) -> None:
        self.documents = documents
        self.index: dict[int, Json] = {}
        self.paths: dict[int, Json] = {}
        self.external_crates: dict[str, int] = {}
        self._ids: dict[tuple[object, ...], int] = {}
        self._pending: list[tuple[str, int]] = []
        # In other crates, an item is identified by its kind and path.
        self._definitions: dict[tuple[str, ...], tuple[str, int]] = {}
        for crate, document in documents.items():
            for id, summary in document["paths"].items():
                if summary["crate_id"] == 0 and id in document["index"]:
                    self._definitions.setdefault((summary["kind"], *summary["path"]), (crate, int(id)))

    def _merged_id(self, crate: str, id: int) -> int:
        """Translates an ID in the document of `crate`, and schedules its item to be copied."""
        key: tuple[object, ...] = (crate, id)
        summary = self.documents[crate]["paths"].get(str(id))
        if summary and summary["crate_id"] != 0:
            key = path = (summary["kind"], *summary["path"])
            if path in self._definitions:
                key = crate, id = self._definitions[path]
        if key not in self._ids:
            self._ids[key] = len(self._ids) + 1
            self._pending.append((crate, id))
        return self._ids[key]

    def _crate_id(self, crate: str, old: int) -> int:
        name = self.documents[crate]["external_crates"][str(old)]["name"] if old else crate
        if name in self.documents:
            return 0
        return self.external_crates.setdefault(name, len(self.external_crates) + 1)

    def _copy(self, crate: str, id: int) -> None:
        document = self.documents[crate]
        index = document["index"]
        new_id = functools.partial(self._merged_id, crate)
        if summary := document["paths"].get(str(id)):
            self.paths[new_id(id)] = summary | {"crate_id": self._crate_id(crate, summary["crate_id"])}
        if not (item := index.get(str(id))):
            return
        item = as_reexport(item)
        [(kind, inner)] = item["inner"].items()
        if kind in ("module", "impl"):
            members = [each for each in inner["items"] if index[str(each)]["visibility"] in VISIBLE]
            inner = inner | {"items": members} | ({"is_crate": False} if kind == "module" else {})
        elif kind in ("struct", "enum", "union"):
            impls = [each for each in inner["impls"] if not index[str(each)]["inner"]["impl"]["blanket_impl"]]
            inner = inner | {"impls": impls}
        crate_id = self._crate_id(crate, item["crate_id"])
        changes = {"crate_id": crate_id, "docs": None, "links": {}, "inner": {kind: inner}}
        self.index[new_id(id)] = renumbered(item | changes, new_id)

    def merge(self, stable: list[str]) -> Json:
        """Returns the merged document. Items of other crates are public only through re-exports."""
        roots = [self._merged_id(name, old["root"]) for name, old in self.documents.items() if name in stable]
        while self._pending:
            self._copy(*self._pending.pop())
        module = {"is_crate": True, "items": roots, "is_stripped": False}
        root = self.index[roots[0]] | {"id": ROOT, "name": "workspace", "inner": {"module": module}}
        summary = {"crate_id": 0, "path": ["workspace"], "kind": "module"}
        crates = {id: {"name": name, "path": ""} for name, id in self.external_crates.items()}
        return next(iter(self.documents.values())) | {
            "root": ROOT,
            "index": self.index | {ROOT: root},
            "paths": self.paths | {ROOT: summary},
            "external_crates": crates,
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("documents", type=pathlib.Path, help="the directory with the JSON of each crate")
    parser.add_argument("stable", nargs="+", help="the stable crates; a release need not have all of them")
    arguments = parser.parse_args()
    # The documents are millions of objects without cycles.
    gc.disable()
    files = sorted(arguments.documents.glob("*.json"))
    workspace = Workspace({file.stem: json.loads(file.read_bytes()) for file in files})
    merged = workspace.merge([name.replace("-", "_") for name in arguments.stable])
    print(json.dumps(merged))


if __name__ == "__main__":
    main()
