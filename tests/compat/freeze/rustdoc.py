"""Reads rustdoc's JSON output, and finds the public paths of each item."""

from __future__ import annotations

import itertools
import json
import pathlib
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

FORMAT_VERSION = 57
KEYWORDS = {"for", "in", "match", "ref", "type", "where"}
Json = dict[str, Any]
# An item's kind and the path of its definition. Unlike an ID, this is the same in every crate.
Key = tuple[str, ...]


class Crate:
    def __init__(self, file: pathlib.Path) -> None:
        self.name = file.stem
        self.document = json.loads(file.read_bytes())
        if (version := self.document["format_version"]) != FORMAT_VERSION:
            raise SystemExit(f"{file} has format {version}, but this script reads {FORMAT_VERSION}")

    def items(self, ids: list[int | None]) -> list[Item]:
        """Returns the items with these IDs, except for private ones and those of other crates."""
        index = self.document["index"]
        return [Item(self, index[str(id)]) for id in ids if str(id) in index]

    def key(self, id: int) -> Key:
        summary = self.document["paths"].get(str(id))
        return (summary["kind"], *summary["path"]) if summary else ("private", self.name, str(id))


@dataclass
class Item:
    crate: Crate
    json: Json

    def __post_init__(self) -> None:
        [(self.kind, self.inner)] = self.json["inner"].items()
        self.name: str = "r#" * (self.json["name"] in KEYWORDS) + (self.json["name"] or "")
        self.key = self.crate.key(self.json["id"])
        self.is_hidden = "doc(hidden)" in str(self.json["attrs"])
        self.is_exhaustive = "non_exhaustive" not in self.json["attrs"]


@dataclass
class Export:
    module: str
    name: str
    # None for an item of a third-party crate.
    item: Item | None
    is_hidden: bool

    @property
    def path(self) -> str:
        return f"{self.module}::{self.name}"


class Api:
    """The exports of some crates, which are given in order of preference, and may re-export from `parts`."""

    def __init__(self, crates: list[Crate], parts: list[Crate]) -> None:
        items = (Item(crate, item) for crate in crates + parts for item in crate.document["index"].values())
        self._items = {item.key: item for item in items if item.json["crate_id"] == 0}
        self.exports: dict[str, list[Export]] = {}
        # The export by which generated code names an item.
        self.preferred: dict[Key, Export] = {}
        for crate in crates:
            [root] = crate.items([crate.document["root"]])
            exports = self._walk(root, crate.name, False)
            self.exports[crate.name] = sorted(exports, key=lambda export: export.path)
        # A documented path in any crate comes before a hidden one.
        for is_hidden, listed in itertools.product((False, True), self.exports.values()):
            for export in sorted(listed, key=lambda export: export.module.count(":")):
                if export.item and export.is_hidden == is_hidden:
                    self.preferred.setdefault(export.item.key, export)

    def _walk(self, module: Item, path: str, is_hidden: bool) -> Iterator[Export]:
        for child in module.crate.items(module.inner["items"]):
            name = child.name
            item: Item | None = child
            if child.kind == "use":
                name = child.inner["name"]
                item = self._items.get(module.crate.key(child.inner["id"]))
                if child.inner["is_glob"]:
                    assert item, f"{path} re-exports all of a third-party module"
                    yield from self._walk(item, path, is_hidden or child.is_hidden)
                    continue
            export = Export(path, name, item, is_hidden or child.is_hidden or bool(item and item.is_hidden))
            yield export
            if item and item.kind == "module":
                yield from self._walk(item, export.path, export.is_hidden)
