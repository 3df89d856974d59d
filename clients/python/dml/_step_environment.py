"""Finds values from the environment on their way into a definition, where others can read them.

Two methods complement each other. Comparing text finds a value whichever library read it. Following
assignments in the source finds one that is short, transformed, or no longer in the environment.
"""

from __future__ import annotations

import ast
import collections
import inspect
import os
import re
import sys
import urllib.parse
from collections.abc import Iterable, Iterator, Mapping

from ._step_source import Definition, Function, Source, is_library
from ._tables import library_of
from ._types import Scalar

UNKNOWN = ""
"""Stands for a variable whose name the source does not show."""

_READERS = {"environ", "environb", "getenv", "getenvb", "expandvars", "dotenv_values"}
_SECRET_NAME = re.compile(r"PASS|SECRET|TOKEN|CREDENTIAL|KEY(_|$)|_PWD|(^|_)(AUTH|PW|PIN)$", re.IGNORECASE)
_URL_PASSWORD = re.compile(r"://[^/:@]*:([^/]+)@")
_SYSTEM_NAME = re.compile(r"(LANG|LANGUAGE|LC_\w+|TZ|TERM|USER|LOGNAME|HOSTNAME|CONDA_DEFAULT_ENV)$")

# Shorter values occur in unrelated text by chance.
_MIN_SECRET_LENGTH = 4
_MIN_VALUE_LENGTH = 8


def variables_in(value: Scalar) -> set[str]:
    """Returns the variables whose values occur in a JSON value, also if URL-encoded."""
    text = "\n".join(_strings(value))
    text = "\n".join([text, urllib.parse.unquote(text), urllib.parse.unquote_plus(text)])
    found = set()
    for name, content in os.environ.items():
        parts = [urllib.parse.unquote(password) for password in _URL_PASSWORD.findall(content)]
        is_common = len(content) < _MIN_VALUE_LENGTH or content.isalpha() and content.islower()
        if _SECRET_NAME.search(name) or not (is_common or _SYSTEM_NAME.match(name)):
            parts.append(content.strip())
        if any(_occurs(part, text) and not os.path.exists(part) for part in parts):
            found.add(name)
    return found


def variables_in_call() -> set[str]:
    """Returns the variables from which the user's current call into this package got its arguments."""
    frame = inspect.currentframe()
    while frame and frame.f_globals.get("__package__") == __package__:
        frame = frame.f_back
    if frame is None:
        return set()
    source = Source(frame.f_code.co_filename, {**frame.f_globals, **frame.f_locals})
    arguments = [part for call in source.calls(frame.f_lineno) for part in (*call.args, *call.keywords)]
    return Tracer(source).trace(arguments)


def variable_read(node: ast.AST, namespace: Mapping[str, Scalar]) -> str | None:
    """Returns the variable that an expression such as ``os.environ["NAME"]`` names."""
    if isinstance(node, ast.Subscript) and isinstance(node.ctx, ast.Load):
        reader, key = node.value, node.slice
    elif isinstance(node, ast.Call) and node.args:
        reader, key = node.func, node.args[0]
        if isinstance(reader, ast.Attribute) and reader.attr in ("get", "pop", "setdefault"):
            reader = reader.value
    else:
        return None
    if isinstance(key, ast.Constant) and str(key.value).isidentifier() and _is_reader(reader, namespace):
        return str(key.value)
    return None


class Tracer:
    """Follows expressions back through a source's assignments, calls and imports, ignoring their order."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._modules: dict[str, Tracer] = {}
        self._bindings: dict[tuple[Definition | None, str], list[ast.AST]] = collections.defaultdict(list)
        self._calls: dict[str, list[ast.Call]] = collections.defaultdict(list)
        self._globals: set[tuple[Definition | None, str]] = set()
        changes: list[tuple[ast.AST, ast.AST]] = []
        for node in source.scopes:
            if isinstance(node, ast.Call):
                self._calls[getattr(node.func, "id", getattr(node.func, "attr", ""))].append(node)
        for node, scopes in source.scopes.items():
            scope = scopes[0] if scopes else None
            if isinstance(node, (ast.Global, ast.Nonlocal)):
                self._globals |= {(scope, name) for name in node.names}
            if isinstance(node, Definition):
                self._bindings[scope, getattr(node, "name", "")].append(node)
            if isinstance(node, Function):
                self._bind_parameters(node)
            for target, value in _assignments(node):
                if isinstance(target, ast.Name) and (scope, target.id) not in self._globals:
                    self._bindings[scope, target.id].append(value)
                else:
                    changes.append((target, value))
        # A change such as `config["key"] = …` belongs to the scope that binds the name, which is known now.
        for target, value in changes:
            while isinstance(target, (ast.Attribute, ast.Subscript)):
                target = target.value
            if isinstance(target, ast.Name) and not inspect.ismodule(source.namespace.get(target.id)):
                self._bindings[self._key(target.id, source.scopes[target])].append(value)

    def trace(self, nodes: Iterable[ast.AST], seen: set[object] | None = None) -> set[str]:
        """Returns the variables on which the values of expressions may depend."""
        seen = set() if seen is None else seen
        namespace = self._source.namespace
        found: set[str] = set()
        pending = list(nodes)
        while pending:
            node = pending.pop()
            if node in seen or isinstance(node, ast.Call) and _is_opaque(self._value(node.func, root=True)):
                continue
            seen.add(node)
            if variable := variable_read(node, namespace):
                # An unset variable has contributed nothing, unless the module has removed it since.
                if variable in os.environ or isinstance(node, ast.Subscript) or self._removes_variables():
                    found.add(variable)
                pending += getattr(node, "args", [])
            elif _is_reader(node, namespace):
                found.add(UNKNOWN)
            elif isinstance(node, ast.Name):
                found |= self.trace_name(node.id, self._source.scopes[node], seen)
            elif isinstance(node, ast.Attribute) and inspect.ismodule(module := self._value(node.value)):
                found |= self._trace_import(module.__name__, node.attr, seen)
            else:
                pending += ast.iter_child_nodes(node)
        return found

    def trace_name(self, name: str, scopes: tuple[Definition, ...], seen: set[object]) -> set[str]:
        """Like `trace`, for a name that is used inside ``scopes``."""
        key = self._key(name, scopes)
        if (self, key) in seen or _is_opaque(self._source.namespace.get(name)):
            return set()
        seen.add((self, key))
        found = self.trace(self._bindings.get(key, ()), seen)
        for module, attribute in self._source.imports(name) if key[0] is None else ():
            if attribute:
                found |= self._trace_import(module, attribute, seen)
        return found

    def _trace_import(self, module: str, name: str, seen: set[object]) -> set[str]:
        path = getattr(sys.modules.get(module), "__file__", None)
        if not path or is_library(module):
            return set()
        if module not in self._modules:
            self._modules[module] = Tracer(Source(path, vars(sys.modules[module])))
            self._modules[module]._modules = self._modules
        return self._modules[module].trace_name(name, (), seen)

    def _removes_variables(self) -> bool:
        return any(
            _is_reader(node.value, self._source.namespace)
            for node in self._source.scopes
            if isinstance(node, (ast.Attribute, ast.Subscript))
            and (isinstance(node.ctx, ast.Del) or getattr(node, "attr", "") in ("pop", "clear"))
        )

    def _key(self, name: str, scopes: tuple[Definition, ...]) -> tuple[Definition | None, str]:
        return next((scope for scope in scopes if (scope, name) in self._bindings), None), name

    def _value(self, node: ast.AST, *, root: bool = False) -> Scalar:
        """Returns the value of a name or of a module's attribute, or with ``root`` that of the first name."""
        if isinstance(node, ast.Attribute):
            owner = self._value(node.value, root=root)
            if inspect.ismodule(owner):
                return vars(owner).get(node.attr)
            return owner if root else None
        return self._source.namespace.get(getattr(node, "id", ""))

    def _bind_parameters(self, function: Function) -> None:
        """Binds each parameter to its default, and to its arguments in calls of the function's name."""
        name = getattr(function, "name", "<lambda>")
        owner = next(iter(self._source.scopes[function]), None)
        is_method = isinstance(owner, ast.ClassDef)
        calls = self._calls[getattr(owner, "name", name) if name == "__init__" else name]
        positional = [parameter.arg for parameter in function.args.posonlyargs + function.args.args]
        named = positional + [parameter.arg for parameter in function.args.kwonlyargs]
        rest = [parameter.arg for parameter in (function.args.vararg, function.args.kwarg) if parameter]
        defaults = dict(
            zip(named[::-1], (function.args.defaults + function.args.kw_defaults)[::-1], strict=False)
        )
        for parameter in named + rest:
            values = self._bindings[function, parameter]
            values += filter(None, [defaults.get(parameter)])
            for call in calls:
                if parameter in rest or any(isinstance(argument, ast.Starred) for argument in call.args):
                    values += [*call.args, *call.keywords]
                by_position = dict(zip(positional[is_method:], call.args, strict=False))
                values += filter(None, [by_position.get(parameter)])
                values += [keyword for keyword in call.keywords if keyword.arg in (parameter, None)]


def _assignments(node: ast.AST) -> Iterator[tuple[ast.AST, ast.AST]]:
    """Yields the targets and values of a statement. A method call may store its arguments in its object."""
    if isinstance(node, ast.Assign):
        for target in node.targets:
            yield from _unpack(target, node.value)
    elif isinstance(node, (ast.AnnAssign, ast.AugAssign, ast.NamedExpr)) and node.value:
        yield node.target, node.value
    elif isinstance(node, (ast.For, ast.comprehension)):
        yield from _unpack(node.target, ast.Starred(node.iter))
    elif isinstance(node, ast.withitem) and node.optional_vars:
        yield from _unpack(node.optional_vars, node.context_expr)
    elif isinstance(node, ast.Expr) and isinstance(node.value, ast.Call):
        if isinstance(node.value.func, ast.Attribute):
            yield node.value.func, node.value


def _unpack(target: ast.AST, value: ast.AST) -> Iterator[tuple[ast.AST, ast.AST]]:
    if isinstance(target, (ast.Tuple, ast.List)):
        values = getattr(value, "elts", [])
        for position, part in enumerate(target.elts):
            yield from _unpack(part, values[position] if len(values) == len(target.elts) else value)
    else:
        yield target.value if isinstance(target, ast.Starred) else target, value


def _is_reader(node: ast.AST, namespace: Mapping[str, Scalar]) -> bool:
    if isinstance(node, ast.Name):
        return node.id in _READERS or any(namespace.get(node.id) is one for one in (os.environ, os.getenv))
    return isinstance(node, ast.Attribute) and node.attr in _READERS


def _is_opaque(value: Scalar) -> bool:
    """Returns True for a cluster, a step or a frame, which does not pass on what it was created with."""
    package = type(value).__module__.partition(".")[0]
    return package == __package__ or package in ("pandas", "polars", "pyarrow") and bool(library_of(value))


def _occurs(part: str, text: str) -> bool:
    if len(part) < _MIN_SECRET_LENGTH or part not in text or part.lower() in ("true", "false", "none"):
        return False
    return len(part) >= _MIN_VALUE_LENGTH or bool(re.search(rf"(?<!\w){re.escape(part)}(?!\w)", text))


def _strings(value: Scalar) -> Iterator[str]:
    if isinstance(value, Mapping):
        value = list(value.items())
    if isinstance(value, (list, tuple)):
        for item in value:
            yield from _strings(item)
    else:
        yield value.decode(errors="replace") if isinstance(value, bytes) else str(value)
