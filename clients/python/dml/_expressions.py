"""Values that are known only when a workflow runs."""

from __future__ import annotations

import datetime
import decimal
import math
import re
from collections.abc import Callable, Mapping
from typing import NoReturn

from ._api import Json

# Unicode reserves these two noncharacters for internal use. They delimit an expression in a formatted string.
OPEN = "\ufdd0"
CLOSE = "\ufdd1"
PLACEHOLDER = re.compile(f"{OPEN}(.*?){CLOSE}", re.DOTALL)


def _operator(symbol: str, *, is_reflected: bool = False) -> Callable[[Expression, Json], Expression]:
    def apply(self: Expression, other: Json) -> Expression:
        left, right = (other, self) if is_reflected else (self, other)
        return Expression(f"({source(left)} {symbol} {source(right)})")

    return apply


class Expression:
    """A parameter, an output of a step, or a value computed from those.

    It supports fields, indexing, arithmetic, comparisons, ``&``, ``|``, ``~`` and f-strings.
    """

    def __init__(self, text: str) -> None:
        self._text = text

    def __getattr__(self, name: str) -> Expression:
        if name.startswith("_"):
            raise AttributeError(name)
        return Expression(f"{self._text}.{name}")

    def __getitem__(self, key: Json) -> Expression:
        return Expression(f"{self._text}[{source(key)}]")

    __eq__ = _operator("==")  # type: ignore[assignment]
    __ne__ = _operator("!=")  # type: ignore[assignment]
    __lt__ = _operator("<")
    __le__ = _operator("<=")
    __gt__ = _operator(">")
    __ge__ = _operator(">=")
    __add__ = _operator("+")
    __sub__ = _operator("-")
    __mul__ = _operator("*")
    __truediv__ = _operator("/")
    __and__ = _operator("and")
    __or__ = _operator("or")
    __radd__ = _operator("+", is_reflected=True)
    __rsub__ = _operator("-", is_reflected=True)
    __rmul__ = _operator("*", is_reflected=True)
    __rtruediv__ = _operator("/", is_reflected=True)

    def __invert__(self) -> Expression:
        return Expression(f"(not {self._text})")

    def __bool__(self) -> NoReturn:
        raise TypeError(f"{self!r} has no value until the workflow runs: use options(when=…), and &, | or ~")

    def __iter__(self) -> NoReturn:
        raise TypeError(f"{self!r} has no value until the workflow runs: use options(for_each=…)")

    def __str__(self) -> str:
        return f"{OPEN}{self._text}{CLOSE}"

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._text}>"


def source(value: Json) -> str:
    """Returns a value in the expression language."""
    if isinstance(value, Expression):
        return value._text
    value = _plain(value)
    if value is None or isinstance(value, bool):
        return {None: "null", True: "true", False: "false"}[value]
    if isinstance(value, (int, float)) and math.isfinite(value):
        digits = f"{decimal.Decimal(repr(abs(value))):f}"
        return digits if value >= 0 else f"(0 - {digits})"
    if isinstance(value, (list, tuple)):
        return f"[{', '.join(map(source, value))}]"
    if isinstance(value, str) and OPEN not in value:
        # The language has no escapes.
        for quote in "'\"":
            if quote not in value:
                return f"{quote}{value}{quote}"
    raise TypeError(f"cannot use {value!r} in an expression: pass it to a step as an argument")


def template(value: Json, *, is_data: bool = False) -> Json:
    """Returns an argument as JSON, with ``${…}`` for each expression. Other text stays as it is.

    With ``is_data``, no string has an expression, even if it contains the delimiters."""
    if isinstance(value, Expression):
        value = str(value)
    value = _plain(value)
    if isinstance(value, str):
        escaped = value.replace("${", "$${")
        return escaped if is_data else PLACEHOLDER.sub(lambda match: f"${{{match[1]}}}", escaped)
    if isinstance(value, Mapping):
        return {str(name): template(item, is_data=is_data) for name, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [template(item, is_data=is_data) for item in value]
    if value is None or isinstance(value, (int, float)):
        return value
    if getattr(value, "_kind", None) in ("datasets", "models", "trainings"):
        return value._reference
    raise TypeError(
        f"cannot pass a {type(value).__name__} to a step: pass JSON, or upload a table and pass the dataset"
    )


def _plain(value: Json) -> Json:
    """Converts dates, and NumPy's arrays and scalars."""
    if isinstance(value, datetime.date):
        return value.isoformat()
    if type(value).__module__ != "numpy":
        return value
    # NumPy converts times in nanoseconds to integers.
    return _plain((value.astype("M8[us]") if value.dtype == "M8[ns]" else value).tolist())
