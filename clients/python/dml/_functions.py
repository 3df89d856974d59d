"""Turns a call of a Python function into the arguments of a command step.

The script contains source code instead of a pickle. It therefore runs on another version of Python, needs no
DML package on the worker, and is readable in the console and in a model's lineage.
"""

from __future__ import annotations

import ast
import builtins
import functools
import hashlib
import inspect
import re
import textwrap
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from . import _step_runtime
from ._api import View
from ._expressions import Expression
from ._step_globals import Globals, unreadable
from ._step_signature import RETURNED_TABLE, Signature
from ._step_source import is_library, locations
from ._step_values import RESTORE

RUNTIME_PARAMETER = "dml_runtime"

READERS = {
    "pandas.DataFrame": "lambda path: read_pandas(path, seen, {nullable})",
    "polars.DataFrame": "__import__('polars').read_parquet",
    "polars.LazyFrame": "__import__('polars').scan_parquet",
    "pyarrow.Table": "__import__('pyarrow.parquet').parquet.read_table",
}


class Script:
    """A function with its globals, and which of its arguments and results are tables."""

    def __init__(self, function: Callable[..., Any], outputs: Sequence[str] | None, nullable: bool) -> None:
        if not inspect.isfunction(function) or inspect.iscoroutinefunction(function):
            raise TypeError(f"a step must be a plain function, not {function!r}")
        if not function.__name__.isidentifier():
            raise unreadable(function.__name__)
        for parameter in inspect.signature(function).parameters.values():
            if parameter.kind not in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY):
                raise TypeError(
                    f"each parameter of the step {function.__name__} needs a name: remove {parameter}"
                )
        self.globals = Globals(function)
        self.signature = Signature(function, outputs)
        self._nodes = list(ast.walk(ast.parse("\n".join(self.globals.statements))))
        self._name = function.__name__
        self._nullable = bool(nullable)
        self._outputs = {field.name: field.table for field in self.signature.fields if field.table}
        if self.signature.returned:
            self._outputs[RETURNED_TABLE] = self.signature.returned

    def command(self, values: Mapping[str, Any]) -> View:
        """Returns the arguments of the command that calls the function with these values."""
        tables = self.signature.tables
        inputs = {name: value for name, value in values.items() if name in tables and value is not None}
        may_be_null = [name for name, value in inputs.items() if isinstance(value, Expression)]
        optional = {
            "optional_inputs": [name for name in may_be_null if tables[name].is_optional],
            "optional_outputs": [name for name, table in self._outputs.items() if table.is_optional],
        }
        return {
            "python": self._text(list(inputs)),
            "format": "parquet",
            "inputs": inputs,
            "outputs": list(self._outputs),
            "vars": {"arguments": {name: value for name, value in values.items() if name not in inputs}},
            **{key: names for key, names in optional.items() if names},
        }

    def local_modules(self) -> list[str]:
        """Returns the modules that the script imports, and that are files of the user's own."""
        modules: list[str] = []
        for node in self._nodes:
            match node:
                case ast.Import(names=aliases):
                    modules += [alias.name for alias in aliases]
                case ast.ImportFrom(module=str(module), level=0):
                    modules.append(module)
                case ast.Call(
                    func=ast.Name(id="__import__") | ast.Attribute(attr="import_module"),
                    args=[ast.Constant(value=str(module))],
                ):
                    modules.append(module)
        packages = {module.partition(".")[0] for module in modules}
        return sorted(package for package in packages if not is_library(package) and locations(package))

    def short_text(self, inputs: list[str]) -> str:
        """Returns a script that takes the runtime from a parameter of the workflow."""
        # A run's caller can set its parameters, but must not be able to choose its code.
        digest = hashlib.sha256(shared_runtime().encode()).hexdigest()
        main = "\n".join(self._main(inputs))
        return self._module(
            "import builtins, hashlib, os\n"
            f"code = os.environ['DML_PARAM_{RUNTIME_PARAMETER.upper()}']\n"
            f"if hashlib.sha256(code.encode()).hexdigest() != {digest!r}:\n"
            f" raise SystemExit('{RUNTIME_PARAMETER} must keep its default')\n"
            f"builtins.exec(code + {main!r}, {{'function': function}})"
        )

    def _text(self, inputs: list[str]) -> str:
        main = "\n".join(self._main(inputs))
        # A function of the runtime calls only those above it.
        for name, function in reversed(_runtime().items()):
            if re.search(rf"\b{name}\(", main):
                main = f"{function}\n{main}"
        if hidden := sorted(self.globals.values.keys() & vars(builtins).keys()):
            main = f"from builtins import {', '.join(hidden)}\n{main}"
        # Every step has a copy of this code, so it is indented by single spaces.
        return self._module(main.replace("    ", " "))

    def _module(self, main: str) -> str:
        statements = list(dict.fromkeys(self.globals.statements))
        if any(RESTORE in statement for statement in statements):
            statements.insert(0, _runtime()[RESTORE])
        end = f"def _dml_main(function):\n{textwrap.indent(main, ' ')}\n\n_dml_main({self._name})\n"
        return "\n\n".join(["from __future__ import annotations", *statements, end])

    def _main(self, inputs: list[str]) -> Iterator[str]:
        """Yields the statements that call the function and store its results."""
        readers = (f"{name!r}: {READERS[self.signature.tables[name].name]}" for name in inputs)
        yield "seen = {}"
        yield f"result = call(function, {{{', '.join(readers).format(nullable=self._nullable)}}})"
        fields = self.signature.fields
        if keys := [field.key for field in fields if field.table]:
            length = len(fields) if isinstance(keys[0], int) else None
            yield f"tables, result = split(result, {keys}, {length})"
        for position, (name, table) in enumerate(self._outputs.items()):
            value = f"tables[{position}]" if keys else "result"
            # Otherwise an unnamed index holds the row numbers that filtering and sorting leave.
            if any(map(_may_leave_keys_unnamed, self._nodes)):
                yield f"check_index({value})"
            condition = f"if {value} is not None: " if table.is_optional else ""
            yield f"{condition}write_table({value}, {name!r}, seen)"
        if not self.signature.returned:
            yield "write_result(result)"


def shared_runtime() -> str:
    """Returns the value of the parameter from which short scripts take the runtime."""
    return "".join(f"{code}\n" for name, code in _runtime().items() if name != RESTORE).replace("    ", " ")


def _may_leave_keys_unnamed(node: ast.AST) -> bool:
    """Returns True for code that builds a pandas index from anything but the names of columns."""
    match node:
        case ast.Call(func=ast.Attribute(attr="groupby" | "set_index" | "reindex"), args=[keys, *_]):
            pass
        case ast.Call(func=ast.Attribute(attr="groupby"), keywords=[ast.keyword(arg="by", value=keys), *_]):
            pass
        case ast.keyword(arg="index", value=keys):
            pass
        case ast.Attribute(attr="index", ctx=ast.Store()):
            return True
        case ast.Attribute(attr="value_counts" | "from_dict" | "Series" | "T" | "transpose"):
            return True
        case _:
            return False
    parts = getattr(keys, "elts", [keys])
    return not all(isinstance(part, ast.Constant) and isinstance(part.value, (str, bool)) for part in parts)


@functools.cache
def _runtime() -> dict[str, str]:
    """Returns the source of each function of the runtime, without its docstring and annotations."""
    functions = {}
    for node in ast.parse(inspect.getsource(_step_runtime)).body:
        if isinstance(node, ast.FunctionDef):
            del node.body[0]
            node.returns = None
            for parameter in node.args.args:
                parameter.annotation = None
            functions[node.name] = ast.unparse(node)
    return functions
