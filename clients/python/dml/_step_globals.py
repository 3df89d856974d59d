"""Collects the statements that define a step's function and everything of its module that it uses."""

from __future__ import annotations

import ast
import builtins
import collections
import contextlib
import copy
import enum
import functools
import inspect
import itertools
import logging
import os
import re
import symtable
import sys
import types
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from ._step_environment import Tracer, variable_read, variables_in
from ._step_source import Definition, Function, is_library, source_of
from ._step_values import PRIMITIVES, Unsupported, export, expression
from ._types import Scalar

_DATA = (*PRIMITIVES, list, tuple, dict, set)


class _Cycle(Exception):
    """A value is needed while it is being defined."""


class Globals:
    """The statements for a function, dependencies first, and what they take from the environment."""

    def __init__(self, function: types.FunctionType) -> None:
        self.statements: list[str] = []
        self.values: dict[str, Any] = {}
        self.stored_variables: dict[str, set[str]] = collections.defaultdict(set)
        """For each constant of the statements, the environment variables that its value comes from."""
        self.read_variables: set[str] = set()
        """The environment variables that the statements read on the worker."""
        self._step = function.__name__
        self._source = source_of(inspect.unwrap(function))
        self._unfinished: list[str] = []
        self._deferred: list[tuple[str, Scalar]] = [(function.__name__, function)]
        self._constants: dict[str, list[Scalar]] = collections.defaultdict(list)
        while self._deferred:
            name, value = self._deferred.pop()
            try:
                self._add(name, value)
            except (_Cycle, RecursionError):
                raise TypeError(
                    f"{self._step} uses a value that contains itself ({name}): create it inside the function"
                ) from None
        for name, constants in self._constants.items():
            self.stored_variables[name] |= variables_in(constants)

    def _add(self, name: str, value: Scalar) -> None:
        """Defines a name, unless it is defined."""
        value = _undecorated(value)
        if self.values.get(name, value) is not value:
            raise TypeError(f"the name {name!r} has two meanings in the step's functions: rename one")
        if name in self._unfinished:
            raise _Cycle
        if name in self.values:
            return
        alias = self._name_of(value)
        self.values[name] = value
        self._unfinished.append(name)
        try:
            self.statements.append(f"{name} = {alias}" if alias else self._statement(name, value))
        except _Cycle:
            del self.values[name]
            raise
        except Unsupported as error:
            part = "" if error.args[0] is value else f" with a {type(error.args[0]).__name__}"
            raise TypeError(
                f"{self._step} uses {name!r}, a {type(value).__name__}{part}, which a worker cannot get: "
                "create it inside the function, import it from a package, or pass it as an argument"
            ) from None
        finally:
            self._unfinished.pop()

    def _name_of(self, value: Scalar) -> str | None:
        """Returns the name under which an object is defined, so that it keeps its identity."""
        if type(value) in PRIMITIVES:
            return None
        name = next((name for name, known in self.values.items() if known is value), None)
        if name in self._unfinished:
            raise _Cycle
        return name

    def _statement(self, name: str, value: Scalar) -> str:
        if inspect.ismodule(value):
            return f"import {value.__name__}" + ("" if value.__name__ == name else f" as {name}")
        if self._is_own(value):
            if inspect.isclass(value):
                return self._class(name, value)
            if not isinstance(value, functools._lru_cache_wrapper):
                return self._function(name, value)
        elif origin := export(value) or self._library_import(name, value):
            return f"from {origin[0]} import {origin[1]}" + ("" if origin[1] == name else f" as {name}")
        statement = f"{name} = {self._by_value(value)}"
        if isinstance(value, logging.Logger) and value.level:
            statement += f"\n{name}.setLevel({value.level})"
        return statement

    def _is_own(self, value: Scalar) -> bool:
        """Returns True for a class or a function, possibly wrapped, of the step's module."""
        if inspect.isclass(value):
            return value.__module__ == self._source.namespace.get("__name__")
        if not callable(value) or inspect.ismethod(value):
            return False
        layers = (layer for layer in _layers(value) if inspect.isfunction(layer))
        return any(layer.__globals__ is self._source.namespace for layer in layers)

    def _library_import(self, name: str, value: Scalar) -> tuple[str, str] | None:
        """Returns the origin of an object such as ``sys.stderr``, if the module imported it by name."""
        if type(value) in _DATA:
            return None
        for module, attribute in self._source.imports(name):
            if (
                attribute
                and is_library(module)
                and getattr(sys.modules.get(module), attribute, None) is value
            ):
                return module, attribute
        return None

    def _by_value(self, value: Scalar) -> str:
        if type(value) in PRIMITIVES:
            self._constants[self._unfinished[-1]].append(value)
        if isinstance(value, logging.Logger):
            self.statements.append("__import__('logging').basicConfig(level='INFO')")
        return expression(value, self._part)

    def _part(self, value: Scalar) -> str:
        """Returns the expression for a value inside another, after defining what it needs."""
        value = _undecorated(value)
        if type(value) in (*PRIMITIVES, tuple):
            return self._by_value(value)
        if name := self._name_of(value):
            return name
        if inspect.ismodule(value):
            return _module(value.__name__)
        if not self._is_own(value) and (origin := export(value)):
            return f"{_module(origin[0])}.{origin[1]}"
        namespace = self._source.namespace
        name = next((name for name, known in namespace.items() if known is value and name.strip("_")), None)
        if name is None and self._is_own(value):
            stem = re.sub(r"\W", "_", getattr(value, "__name__", "function"))
            names = (f"_dml_{stem}_{number}" for number in itertools.count(1))
            name = next(name for name in names if name not in self.values)
        if name is None:
            return self._by_value(value)
        self._add(name, value)
        return name

    def _function(self, name: str, value: Scalar) -> str:
        layers = _layers(value)
        depth, function = next(
            (depth, layer)
            for depth, layer in enumerate(layers)
            if inspect.isfunction(layer) and layer.__globals__ is self._source.namespace
        )
        source = source_of(function)
        original = source.function(function.__code__)
        if original is None:
            raise unreadable(name)
        definition = copy.deepcopy(original)
        # Another module's wrappers are recreated by running their decorators again.
        decorators = _decorators_below_step(definition) if depth else []
        if len(decorators) != depth or any(hasattr(layer, "registry") for layer in layers[:depth]):
            raise Unsupported(value)
        if not isinstance(definition, ast.Lambda):
            definition.decorator_list = decorators
        tracer = Tracer(source)
        closure = _closure(function)
        scope = {**source.namespace, **closure}
        self._fix_defaults(definition, original, function, tracer)
        # Variables of a closure become globals, unless that would give a name two meanings.
        taken = {**vars(builtins), **source.namespace, **self.values}
        private = {
            variable: item
            for variable, item in closure.items()
            if _undecorated(taken.get(variable, item)) is not _undecorated(item)
        }
        arguments = {variable: self._part(item) for variable, item in private.items()}
        for used in self._add_dependencies(definition, scope, arguments):
            self._trace(
                used, scope[used], tracer.trace_name(used, (original, *source.scopes[original]), set())
            )
        statement = _bind(name, definition, arguments)
        if not depth:
            attributes = {key: item for key, item in vars(function).items() if type(item) in _DATA}
            if function.__name__ != function.__code__.co_name:
                attributes["__name__"] = function.__name__
            statement += "".join(f"\n{name}.{key} = {self._part(item)}" for key, item in attributes.items())
        return statement

    def _fix_defaults(
        self, definition: Function, original: Function, function: types.FunctionType, tracer: Tracer
    ) -> None:
        """Replaces defaults by their values, because their names may be gone or rebound.

        Calls of global functions, such as ``date.today()``, and reads of the environment run on the worker.
        """
        known = {**vars(builtins), **function.__globals__}
        keywords = [(function.__kwdefaults__ or {}).get(key.arg) for key in original.args.kwonlyargs]
        for field, values in (("defaults", function.__defaults__ or ()), ("kw_defaults", keywords)):
            for position, (default, value) in enumerate(
                zip(getattr(original.args, field), values, strict=True)
            ):
                nodes = list(ast.walk(default)) if default else []
                names = {node.id for node in nodes if isinstance(node, ast.Name)}
                is_code = any(isinstance(node, ast.Call) or variable_read(node, known) for node in nodes)
                if names and not (is_code and names <= known.keys()):
                    with contextlib.suppress(Unsupported):
                        getattr(definition.args, field)[position] = ast.Name(self._part(value))
                        self._trace(self._unfinished[-1], value, tracer.trace([default]))

    def _class(self, name: str, value: type) -> str:
        owner, _, member = value.__qualname__.partition(".")
        if member and inspect.isclass(self._source.namespace.get(owner)) and "<" not in member:
            return f"{name} = {self._part(self._source.namespace[owner])}.{member}"
        found = self._source.classes(value.__qualname__)
        if not found:
            return f"{name} = {self._generated_class(value)}"
        # In a notebook, the latest run of a cell counts. In a file, either branch of an `if` may have run.
        if len(found) > 1 and "_ih" not in self._source.namespace:
            raise TypeError(
                f"{self._step} uses the class {value.__name__}, which is defined twice: rename one"
            )
        definition = found[-1]
        scope = {**{base.__name__: base for base in value.__bases__}, **self._source.namespace}
        for attribute in vars(value).values():
            method = attribute.fget if isinstance(attribute, property) else attribute
            method = _layers(method)[-1]
            if inspect.isfunction(method) and method.__globals__ is self._source.namespace:
                scope |= _closure(method)
        tracer = Tracer(self._source)
        scopes = self._source.scopes[definition]
        for used in self._add_dependencies(definition, scope, {}):
            self._trace(used, scope[used], tracer.trace_name(used, scopes, set()))
        statement = _bind(name, definition, {})
        for key, item in _changed_attributes(value, definition, self._source.scopes):
            statement += f"\n{name}.{key} = {self._part(item)}"
            self._trace(name, item, tracer.trace_name(value.__name__, scopes, {definition}))
        return statement

    def _generated_class(self, value: Scalar) -> str:
        """Returns the call that creates a named tuple or an enumeration without a class statement."""
        if issubclass(value, enum.Enum):
            members = {name: member.value for name, member in value.__members__.items()}
            return f"{self._part(value.__base__)}({value.__name__!r}, {self._part(members)})"
        if not hasattr(value, "_fields"):
            raise unreadable(value.__name__)
        defaults = self._part(list(value._field_defaults.values()))
        return (
            f"{self._part(collections.namedtuple)}({value.__name__!r}, {value._fields}, defaults={defaults})"
        )

    def _add_dependencies(
        self, definition: Definition, scope: Mapping[str, Any], private: Mapping[str, str]
    ) -> list[str]:
        """Defines the names that a definition uses, except the ``private`` ones. Returns all of them."""
        try:
            text = f"from __future__ import annotations\n{ast.unparse(definition)}"
            uses = set(_global_names(symtable.symtable(text, self._step, "exec")))
        except SyntaxError as error:
            raise TypeError(
                f"{self._unfinished[-1]} cannot run in a step: {error.msg}; use a global"
            ) from None
        for node in ast.walk(definition):
            self.read_variables.update(filter(None, [variable_read(node, scope)]))
            if isinstance(node, ast.Attribute):
                root, _, rest = ast.unparse(node).partition(".")
                # Importing a package may not load a module such as `xml.dom`.
                if inspect.ismodule(scope.get(root)) and f"{scope[root].__name__}.{rest}" in sys.modules:
                    self.statements.append(f"__import__('{scope[root].__name__}.{rest}')")
        # Data classes look up annotations such as `ClassVar`.
        for field in definition.body if isinstance(definition, ast.ClassDef) else ():
            if isinstance(field, ast.AnnAssign):
                names = (node.id for node in ast.walk(field.annotation) if isinstance(node, ast.Name))
                uses |= {(name, True) for name in names}
        used = sorted(use for use in uses if use[0] in scope and use[0] != "__name__")
        for name, can_wait in used:
            try:
                if name not in private:
                    self._add(name, scope[name])
            except _Cycle:
                if not can_wait:
                    raise
                self._deferred.append((name, scope[name]))
        return [name for name, _ in used]

    def _trace(self, name: str, value: Scalar, variables: set[str]) -> None:
        """Records the variables from which a value derives, if the script contains that value."""
        value = _undecorated(value)
        is_code = inspect.ismodule(value) or self._is_own(value) or export(value)
        if not is_code and value is not os.environ and not isinstance(value, logging.Logger):
            self.stored_variables[name] |= variables


def unreadable(name: str) -> TypeError:
    """Returns the error for a function or a class whose source is not available."""
    return TypeError(
        f"cannot read the source of {name}: define it with def or class, in a file or a notebook"
    )


def _undecorated(value: Scalar) -> Scalar:
    """Returns the function of a step that is used as a helper, or else the value."""
    return inspect.getattr_static(value, "_dml_function", value) if callable(value) else value


def _layers(value: Scalar) -> list[Scalar]:
    """Returns a wrapper and all that it wraps."""
    is_wrapper = inspect.getattr_static(value, "__wrapped__", None) is not None
    return [value, *_layers(value.__wrapped__)] if is_wrapper else [value]


def _decorators_below_step(definition: Function) -> list[ast.expr]:
    decorators = getattr(definition, "decorator_list", [])
    steps = [at for at, node in enumerate(decorators) if re.match(r"[\w.]+\.step\b", ast.unparse(node))]
    return decorators[max(steps, default=-1) + 1 :]


def _closure(function: types.FunctionType) -> dict[str, Any]:
    variables = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        try:
            variables[name] = cell.cell_contents
        except ValueError:
            raise TypeError(f"{function.__name__} uses {name!r}: assign it before adding the step") from None
    return variables


def _changed_attributes(
    value: type, definition: ast.ClassDef, nodes: Iterable[ast.AST]
) -> Iterator[tuple[str, Scalar]]:
    """Yields the attributes of a class that the module has assigned or filled after its definition."""
    stores = (node for node in nodes if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store))
    changed = {node.attr for node in stores if ast.unparse(node.value) in (value.__name__, "cls")}
    for statement in definition.body:
        if isinstance(statement, (ast.Assign, ast.AnnAssign)) and statement.value:
            key = ast.unparse(statement.targets[0] if isinstance(statement, ast.Assign) else statement.target)
            item = vars(value).get(key, definition)
            with contextlib.suppress(ValueError):
                if type(item) in _DATA and item != ast.literal_eval(statement.value):
                    changed.add(key)
    yield from ((key, item) for key, item in vars(value).items() if key in changed)


def _bind(name: str, definition: Definition, arguments: Mapping[str, str]) -> str:
    """Returns the code that binds a definition to ``name`` and to no other global."""
    if not arguments and getattr(definition, "name", None) == name:
        return ast.unparse(definition)
    values = ", ".join(arguments.values())
    if isinstance(definition, ast.Lambda):
        text = ast.unparse(definition)
        return (
            f"{name} = (lambda {', '.join(arguments)}: {text})({values})" if arguments else f"{name} = {text}"
        )
    # Under its own name, the definition would hide the global that its body means, such as its wrapper.
    renamed = copy.copy(definition)
    if not isinstance(renamed, ast.ClassDef):
        renamed.name = "_dml_function"
    factory: Any = ast.parse(
        f"def _dml_define({', '.join(arguments)}):\n"
        f"    {renamed.name}.__name__ = {definition.name!r}\n"
        f"    return {renamed.name}\n"
        f"{name} = _dml_define({values})"
    )
    factory.body[0].body.insert(0, renamed)
    return ast.unparse(factory)


def _module(name: str) -> str:
    return f"__import__('importlib').import_module({name!r})" if "." in name else f"__import__({name!r})"


def _global_names(table: symtable.SymbolTable, in_body: bool = False) -> Iterator[tuple[str, bool]]:
    """Yields each global, and whether it is used only once a function is called."""
    is_function = table.get_type() == "function"
    for symbol in table.get_symbols():
        is_read = symbol.is_referenced() and (symbol.is_global() or not is_function and not in_body)
        if is_read or is_function and symbol.is_declared_global():
            yield symbol.get_name(), in_body or is_function
    for child in table.get_children():
        yield from _global_names(child, in_body or is_function)
