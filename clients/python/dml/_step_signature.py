"""Reads from a function's annotations which of its parameters and results are tables."""

from __future__ import annotations

import ast
import builtins
import dataclasses
import inspect
import re
import sys
import types
import typing
from collections.abc import Mapping, Sequence
from typing import Any

from ._step_source import Source, source_of
from ._types import Scalar

RETURNED_TABLE = "table"

_TABLE_CLASSES = {
    "pandas": ("DataFrame",),
    "polars": ("DataFrame", "LazyFrame"),
    "pyarrow": ("Table",),
}


@dataclasses.dataclass(frozen=True)
class TableType:
    """The class of a table, such as ``pandas.DataFrame``, and whether None may take its place."""

    name: str
    is_optional: bool = False


@dataclasses.dataclass(frozen=True)
class Field:
    """One of several results, at ``key`` in a tuple or a dict."""

    key: int | str
    name: str
    table: TableType | None


class Signature:
    """A function's table parameters, and either its ``returned`` table or its result's ``fields``."""

    def __init__(self, function: types.FunctionType, outputs: Sequence[str] | None) -> None:
        self._function = function = inspect.unwrap(function)
        self._source = source_of(function)
        self._names = _Names(self._source, function.__qualname__)
        self.unsupported: list[str] = []
        """The annotations that mention a table, but whose values travel as JSON."""
        hints = dict(function.__annotations__)
        result = self._resolve(hints.pop("return", Any))
        self.tables = {name: table for name, hint in hints.items() if (table := self._table(hint))}
        self.fields = self._fields(result, outputs)
        self.returned = None if self.fields else self._table(result)

    def _resolve(self, hint: Scalar) -> Scalar:
        """Evaluates strings, and removes aliases and qualifiers."""
        if isinstance(hint, typing.ForwardRef):
            hint = hint.__forward_arg__
        if isinstance(hint, str):
            try:
                value = eval(hint, {}, self._names)
            except (NameError, AttributeError, SyntaxError, TypeError, ImportError):
                if hint.endswith(("DataFrame", "Table")):
                    raise TypeError(
                        f"{self._function.__name__} has the annotation {hint}: import it at the top level"
                    ) from None
                if re.search(r"(DataFrame|LazyFrame|\bTable)\b", hint):
                    self.unsupported.append(hint)
                return Any
            return Any if isinstance(value, str) and value == hint else self._resolve(value)
        qualifier = getattr(typing.get_origin(hint), "__name__", None)
        if qualifier in ("Annotated", "Required", "ReadOnly"):
            return self._resolve(typing.get_args(hint)[0])
        if qualifier == "NotRequired":
            return self._resolve(typing.get_args(hint)[0]) | None
        for attribute in ("__value__", "__supertype__", "__bound__"):
            if getattr(hint, attribute, None) is not None:
                return self._resolve(getattr(hint, attribute))
        return hint

    def _table(self, hint: Scalar, outer: tuple[Scalar, ...] = ()) -> TableType | None:
        """Returns the table that an annotation stands for, if any."""
        hint = self._resolve(hint)
        origin = typing.get_origin(hint) or hint
        if hint in outer or origin is typing.Literal:
            return None
        for base in getattr(origin, "__mro__", ()):
            library = base.__module__.partition(".")[0]
            if base.__name__ in _TABLE_CLASSES.get(library, ()):
                return TableType(f"{library}.{base.__name__}")
        members = typing.get_args(hint) or tuple(_record_fields(hint).values())
        tables = [self._table(member, (*outer, hint)) for member in members if member is not type(None)]
        found = [table for table in tables if table]
        if not found:
            return None
        if origin in (typing.Union, types.UnionType) and all(tables):
            return TableType(found[0].name, len(tables) < len(members) or found[0].is_optional)
        self.unsupported.append(str(hint))
        return None

    def _fields(self, hint: Scalar, outputs: Sequence[str] | None) -> list[Field]:
        origin = typing.get_origin(hint) or hint
        members = typing.get_args(hint)
        is_tuple = inspect.isclass(origin) and issubclass(origin, tuple)
        hints = _record_fields(hint)
        if origin is tuple and ... not in members:
            hints = {f"{RETURNED_TABLE}_{position}": member for position, member in enumerate(members)}
        if outputs is not None and (hints or is_tuple or isinstance(outputs, str)):
            raise TypeError(f"outputs of {self._function.__name__} must list keys of a plain dict")
        if hints:
            fields = []
            for position, (name, member) in enumerate(hints.items()):
                table = self._table(member)
                if table and name in getattr(hint, "__optional_keys__", ()):
                    table = TableType(table.name, is_optional=True)
                fields.append(Field(position if is_tuple else name, name, table))
            return fields
        if outputs is not None:
            is_optional = type(None) in typing.get_args(members[-1] if members else None)
            return [Field(name, name, TableType("", is_optional)) for name in outputs]
        is_mapping = inspect.isclass(origin) and issubclass(origin, Mapping)
        table = self._table(members[-1]) if is_mapping and members else None
        return [Field(name, name, table) for name in self._returned_keys()] if table else []

    def _returned_keys(self) -> list[str]:
        """Returns the keys of the dicts in the function's return statements."""
        definition = self._source.function(self._function.__code__)
        keys: list[Scalar] = []
        for node, scopes in self._source.scopes.items():
            if isinstance(node, ast.Return) and scopes[:1] == (definition,):
                match node.value:
                    case ast.Dict(keys=written):
                        keys += [key.value if isinstance(key, ast.Constant) else None for key in written]
                    case ast.Call(func=ast.Name(id="dict"), args=[], keywords=keywords):
                        keys += [keyword.arg for keyword in keywords]
                    case _:
                        keys.append(None)
        if not keys or not all(isinstance(key, str) for key in keys):
            raise TypeError(
                f"cannot tell which tables {self._function.__name__} returns: list their keys in "
                "@flow.step(outputs=[...])"
            )
        return list(dict.fromkeys(keys))


class _Names(dict[str, Any]):
    """The names in a function's annotations, including locals around it and imports for type checkers."""

    def __init__(self, source: Source, qualified_name: str) -> None:
        super().__init__({**vars(builtins), **source.namespace})
        self._source = source
        frame = inspect.currentframe()
        while frame:
            if frame.f_globals is source.namespace and frame.f_code.co_name in qualified_name.split(".")[:-1]:
                self.update(frame.f_locals)
            frame = frame.f_back

    def __missing__(self, name: str) -> Scalar:
        for module, attribute in self._source.imports(name):
            if module.partition(".")[0] in (*_TABLE_CLASSES, "typing", "collections"):
                __import__(module)
                if not attribute or hasattr(sys.modules[module], attribute):
                    return getattr(sys.modules[module], attribute) if attribute else sys.modules[module]
        raise KeyError(name)


def _record_fields(hint: Scalar) -> dict[str, Any]:
    """Returns the annotations of a NamedTuple, a TypedDict or a data class."""
    if dataclasses.is_dataclass(hint):
        return {field.name: field.type for field in dataclasses.fields(hint)}
    if hasattr(hint, "_fields") or hasattr(hint, "__optional_keys__"):
        return dict(getattr(hint, "__annotations__", {}))
    return {}
