"""Finds the syntax trees of a module's or a notebook's functions, classes and statements."""

from __future__ import annotations

import ast
import functools
import importlib.util
import linecache
import pathlib
import sys
import types
from collections.abc import Iterator, Mapping
from typing import Any, TypeAlias

Function: TypeAlias = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda
Definition: TypeAlias = Function | ast.ClassDef


class Source:
    """The code that ran in ``namespace``. Its trees are cached, so copy a node before changing it."""

    def __init__(self, filename: str, namespace: Mapping[str, Any]) -> None:
        self.namespace = namespace
        self._file = _parse("".join(linecache.getlines(filename, dict(namespace))))
        # IPython keeps the cells that have run in `_ih`.
        cells = [_parse(cell) for cell in namespace.get("_ih", ())]
        self.scopes = {node: scopes for tree in [self._file, *cells] for node, scopes in tree.items()}
        """Every node, with the definitions that enclose it, innermost first."""

    def function(self, code: types.CodeType) -> Function | None:
        """Returns the definition of a function or a lambda of the file."""
        found = [
            node
            for node in self._file
            if isinstance(node, Function)
            and getattr(node, "name", "<lambda>") == code.co_name
            and _first_line(node) == code.co_firstlineno
        ]
        if len(found) > 1 and hasattr(code, "co_positions"):
            spans = [((line, start), (last, end)) for line, last, start, end in code.co_positions() if end]
            found = [node for node in found if spans and _body_contains(node, spans)][-1:]
        return found[0] if len(found) == 1 else None

    def classes(self, qualified_name: str) -> list[ast.ClassDef]:
        """Returns the definitions with a class's name, in order."""
        path = qualified_name.replace(".<locals>", "").split(".")[::-1]
        return [
            node
            for node, scopes in self.scopes.items()
            if isinstance(node, ast.ClassDef)
            and [getattr(scope, "name", "") for scope in (node, *scopes)] == path
        ]

    def calls(self, line: int) -> list[ast.Call]:
        """Returns the calls whose argument lists are opened on a line of the file."""
        calls = (node for node in self._file if isinstance(node, ast.Call))
        return [call for call in calls if line in (call.lineno, call.func.end_lineno)]

    def imports(self, name: str) -> Iterator[tuple[str, str | None]]:
        """Yields the module, and the attribute if any, of each import that may bind a name."""
        for node in self.scopes:
            if isinstance(node, ast.Import):
                yield from (
                    (alias.name, None) for alias in node.names if name == (alias.asname or alias.name)
                )
            elif isinstance(node, ast.ImportFrom):
                package = self.namespace.get("__package__") or ""
                parent = package.rsplit(".", node.level - 1)[0] if node.level else ""
                module = ".".join(filter(None, [parent, node.module]))
                for alias in node.names:
                    if (alias.asname or alias.name) in (name, "*"):
                        yield module, alias.name if alias.asname else name


def source_of(function: types.FunctionType) -> Source:
    """Returns the source that defines a function."""
    linecache.checkcache(function.__code__.co_filename)
    return Source(function.__code__.co_filename, function.__globals__)


def is_library(module: str) -> bool:
    """Returns True for a module of Python or of an installed package, as opposed to the user's own."""
    package = module.partition(".")[0]
    if package in (*sys.stdlib_module_names, __package__):
        return True
    directories = {part for path in locations(package) for part in pathlib.Path(path).parts}
    return not directories.isdisjoint({"site-packages", "dist-packages"})


def locations(package: str) -> list[str]:
    """Returns the directories or the file of a top-level module, without importing it."""
    try:
        spec = importlib.util.find_spec(package)
    except (ImportError, ValueError):
        return []
    return list(filter(None, spec.submodule_search_locations or [spec.origin or ""])) if spec else []


@functools.lru_cache(maxsize=1024)
def _parse(text: str) -> dict[ast.AST, tuple[Definition, ...]]:
    scopes: dict[ast.AST, tuple[Definition, ...]] = {}
    try:
        pending: list[tuple[ast.AST, tuple[Definition, ...]]] = [(ast.parse(text), ())]
    except (SyntaxError, ValueError):
        return scopes
    while pending:
        node, enclosing = pending.pop()
        scopes[node] = enclosing
        inner = (node, *enclosing) if isinstance(node, Definition) else enclosing
        # Defaults are evaluated outside their function.
        children = reversed(list(ast.iter_child_nodes(node)))
        pending += [(child, enclosing if isinstance(child, ast.arguments) else inner) for child in children]
    return scopes


def _first_line(node: Function) -> int:
    return min(part.lineno for part in [node, *getattr(node, "decorator_list", ())])


def _body_contains(node: Function, spans: list[Any]) -> bool:
    """Returns True if instructions with these spans are those of a lambda's body."""
    whole, body = (
        ((part.lineno, part.col_offset), (part.end_lineno, part.end_col_offset))
        for part in (node, node.body if isinstance(node, ast.Lambda) else node)
    )
    inside = [span for span in spans if span != whole]
    return bool(inside) and all(body[0] <= start and end <= body[1] for start, end in inside)
