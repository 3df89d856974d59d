"""Turns a Python function into a script for a command step.

The script contains source code instead of a pickle. It therefore runs on another version of Python, needs no
DML package on the worker, and is readable in the console and in a model's lineage.
"""

from __future__ import annotations

import ast
import inspect
import symtable
import sys
import types
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from ._tables import Library
from ._types import Scalar

RETURNED_TABLE = "table"

READERS: dict[Library, str] = {
    "pandas": "__import__('pandas').read_parquet",
    "polars": "__import__('polars').read_parquet",
    "pyarrow": "__import__('pyarrow.parquet').parquet.read_table",
}

WRITERS: dict[Library, str] = {
    "pandas": "result.to_parquet(path, index=False)",
    "polars": "result.write_parquet(path)",
    "pyarrow": "__import__('pyarrow.parquet').parquet.write_table(result, path)",
}

WRITE_RESULT = """\
def plain(value):
        if hasattr(value, "tolist"):
            return value.tolist()
        if hasattr(value, "isoformat"):
            return value.isoformat()
        raise TypeError(f"cannot return a {type(value).__name__}: return JSON, or annotate a data frame")

    with open(os.environ["DML_RESULT"], "w") as file:
        json.dump(result, file, default=plain, allow_nan=False)"""


class Script:
    """A function's script, and which of its arguments and its result are tables."""

    def __init__(self, function: Callable[..., Any]) -> None:
        if not inspect.isfunction(function) or inspect.iscoroutinefunction(function):
            raise TypeError(f"a step must be a plain function, not {function!r}")
        self.signature = inspect.signature(function)
        for parameter in self.signature.parameters.values():
            if parameter.kind not in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY):
                raise TypeError(
                    f"each parameter of the step {function.__name__} needs a name: remove {parameter}"
                )
        libraries = {name: _library(hint, function) for name, hint in function.__annotations__.items()}
        self.returned = libraries.pop("return", None)
        self.tables = {name: library for name, library in libraries.items() if library}
        collector = _Collector()
        collector.add(function.__name__, function, function)
        self.text = "\n\n".join(
            ["from __future__ import annotations", *collector.statements, self._main(function)]
        )

    def _main(self, function: Callable[..., Any]) -> str:
        readers = ", ".join(f"{name!r}: {READERS[library]}" for name, library in self.tables.items())
        write = WRITE_RESULT
        if self.returned:
            write = f'path = os.environ["DML_OUTPUT_{RETURNED_TABLE.upper()}"]\n    {WRITERS[self.returned]}'
        return f"""\
def _dml_main(function):
    import json, os

    arguments = json.loads(os.environ["DML_VAR_ARGUMENTS"])
    for name, read in {{{readers}}}.items():
        if path := os.environ.get("DML_INPUT_" + name.upper()):
            arguments[name] = read(path)
    result = function(**arguments)
    {write}

_dml_main({function.__name__})
"""


class _Collector:
    """Collects the statements that define a function and the globals that it uses, dependencies first."""

    def __init__(self) -> None:
        self.statements: list[str] = []
        self._values: dict[str, Any] = {}

    def add(self, name: str, value: Scalar, user: types.FunctionType) -> None:
        """Defines ``name``, which the function ``user`` refers to."""
        value = getattr(value, "_dml_function", value) if callable(value) else value
        if name in self._values:
            if self._values[name] is not value:
                raise TypeError(f"the name {name!r} has two meanings in the step's functions: rename one")
            return
        self._values[name] = value
        if inspect.ismodule(value):
            self.statements.append(
                f"import {value.__name__}" + ("" if value.__name__ == name else f" as {name}")
            )
        elif inspect.isfunction(value) and value.__module__ == user.__module__:
            self._add_function(name, value)
        elif module := _exporting_module(value, user):
            alias = "" if value.__name__ == name else f" as {name}"
            self.statements.append(f"from {module} import {value.__name__}{alias}")
        elif _is_literal(value):
            self.statements.append(f"{name} = {value!r}")
        else:
            raise TypeError(
                f"{user.__name__} uses {name!r}, a {type(value).__name__}, which a worker cannot get: "
                "create it inside the function, import it from a package, or pass it as an argument"
            )

    def _add_function(self, name: str, function: types.FunctionType) -> None:
        definition = _parse(function)
        source = ast.unparse(definition)
        cells = zip(function.__code__.co_freevars, function.__closure__ or (), strict=True)
        scope = {**function.__globals__, **{variable: cell.cell_contents for variable, cell in cells}}
        table = symtable.symtable(f"from __future__ import annotations\n{source}", function.__name__, "exec")
        for used in sorted(set(_global_names(table)) & scope.keys() - {"__name__"}):
            self.add(used, scope[used], function)
        self.statements += [
            f"__import__({module!r})" for module in sorted(set(_submodules(definition, scope)))
        ]
        self.statements.append(source if name == definition.name else f"{source}\n{name} = {definition.name}")


def _parse(function: types.FunctionType) -> ast.FunctionDef:
    """Returns a function's definition without its decorators."""
    try:
        source = inspect.getsource(function.__code__)
        # A block keeps the indentation of a nested function, including that of its multi-line strings.
        tree = ast.parse(f"if True:\n{source}" if source[0].isspace() else source)
    except (OSError, SyntaxError):
        tree = ast.parse("")
    definition = next((node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)), None)
    if definition is None or definition.name != function.__name__:
        raise TypeError(
            f"cannot read the source of {function.__name__}: define it with def, in a file or a notebook, "
            "and without a decorator that wraps it"
        )
    definition.decorator_list = []
    return definition


def _global_names(table: symtable.SymbolTable) -> Iterator[str]:
    is_module = table.get_type() == "module"
    for symbol in table.get_symbols():
        if symbol.is_referenced() and (is_module or symbol.is_global()):
            yield symbol.get_name()
    for child in table.get_children():
        yield from _global_names(child)


def _submodules(definition: ast.FunctionDef, scope: Mapping[str, Any]) -> Iterator[str]:
    """Yields modules such as ``xml.dom``, which importing their package may not load."""
    for node in ast.walk(definition):
        if isinstance(node, ast.Attribute):
            root, _, rest = ast.unparse(node).partition(".")
            if inspect.ismodule(scope.get(root)) and f"{scope[root].__name__}.{rest}" in sys.modules:
                yield f"{scope[root].__name__}.{rest}"


def _exporting_module(value: Scalar, user: types.FunctionType) -> str | None:
    """Returns the outermost package that exports a class or function, since private paths change."""
    name = getattr(value, "__name__", None)
    module = getattr(value, "__module__", None)
    if not isinstance(name, str) or not isinstance(module, str) or module in (user.__module__, "__main__"):
        return None
    parts = module.split(".")
    packages = (".".join(parts[:length]) for length in range(1, len(parts) + 1))
    return next(
        (package for package in packages if getattr(sys.modules.get(package), name, None) is value), None
    )


def _is_literal(value: Scalar) -> bool:
    try:
        return type(ast.literal_eval(repr(value))) is type(value)
    except (ValueError, SyntaxError):
        return False


def _library(hint: Scalar, function: types.FunctionType) -> Library | None:
    """Returns the library of an annotation that is a data frame."""
    if isinstance(hint, str):
        try:
            hint = eval(hint, function.__globals__)
        except NameError:
            if hint.endswith(("DataFrame", "Table")):
                raise TypeError(
                    f"{function.__name__} has the annotation {hint}: import it at the top level"
                ) from None
    package = getattr(hint, "__module__", "").partition(".")[0]
    is_table = getattr(hint, "__name__", None) in ("DataFrame", "Table")
    return next((library for library in READERS if is_table and library == package), None)
