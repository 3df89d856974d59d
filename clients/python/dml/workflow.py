"""Workflows written in Python. They compile to the same definitions as TOML files."""

from __future__ import annotations

import datetime
import functools
import itertools
import json
from collections.abc import Callable, Iterable, Mapping
from typing import Any, overload

from ._api import Json, View, given
from ._expressions import OPEN, Expression, source, template
from ._functions import RETURNED_TABLE, Script

__all__ = [
    "Expression",
    "Step",
    "StepFunction",
    "Workflow",
    "argmax",
    "argmin",
    "coalesce",
    "index",
    "item",
    "length",
    "maximum",
    "minimum",
    "run",
]

item = Expression("item")
"""The current item of a step with ``for_each``."""

index = Expression("index")
"""The position of that item, from 0."""

run = Expression("run")
"""The run, with fields such as ``run.date`` and ``run.interval_start``."""

_PARAMETER_TYPES = {
    bool: "boolean",
    int: "integer",
    float: "float",
    str: "string",
    datetime.date: "date",
    list: "list",
}

# Queries and scripts get values through bindings and variables, never through their text.
_VERBATIM = {
    "command": ("shell", "python", "image", "program"),
    "export": ("connection", "table"),
    "http": ("connection",),
    "import": ("connection", "query", "table"),
    "sql": ("query",),
    "wait": ("connection", "query"),
}


def _function(name: str) -> Callable[[Json], Expression]:
    return lambda values: Expression(f"{name}({source(values)})")


length = _function("len")
minimum = _function("min")
maximum = _function("max")
argmin = _function("argmin")
argmax = _function("argmax")


def coalesce(*values: Json) -> Expression:
    """Returns the first value that is not null, as are the outputs of a skipped step."""
    return Expression(f"({' ?? '.join(map(source, values))})")


class Step(Expression):
    """A step. Its attributes are its outputs, and the step itself stands for the main one."""

    def __init__(self, name: str, definition: View, main_output: str) -> None:
        super().__init__(f"{name}.{main_output}")
        self._name = name
        self._definition = definition

    def __getattr__(self, name: str) -> Expression:
        if name.startswith("_"):
            raise AttributeError(name)
        return Expression(f"{self._name}.{name}")

    def options(
        self,
        *,
        when: Expression | None = None,
        after: Iterable[Step] | None = None,
        for_each: Json = None,
        **options: Json,
    ) -> Step:
        """Sets keys such as ``retries``, ``timeout`` and ``requires``. Returns the step."""
        self._definition |= options | given(
            when=None if when is None else source(when),
            after=None if after is None else [step._name for step in after],
            for_each=template(for_each),
        )
        return self


class StepFunction:
    """A function that adds a step to its workflow when it is called. ``function`` is the original."""

    def __init__(
        self, workflow: Workflow, function: Callable[..., Any], command: View, options: View
    ) -> None:
        functools.update_wrapper(self, function)
        self.function = self._dml_function = function
        self._workflow = workflow
        self._command = command
        self._options = options

    def __call__(self, *args: Json, **kwargs: Json) -> Step:
        # The script is built now, when the helpers and constants below the function exist too.
        script = Script(self.function)
        values = script.signature.bind(*args, **kwargs).arguments
        command = {
            **self._command,
            "python": script.text,
            "format": "parquet",
            "inputs": {name: value for name, value in values.items() if name in script.tables},
            "outputs": [RETURNED_TABLE] if script.returned else [],
            "vars": {
                "arguments": {name: value for name, value in values.items() if name not in script.tables}
            },
        }
        main_output = f"datasets.{RETURNED_TABLE}" if script.returned else "result"
        name = self._workflow._unused_name(self.function.__name__)
        step = self._workflow._add("command", name, command, main_output)
        self._workflow._scripts.append(script.text)
        return step.options(**self._options)


def _step_method(kind: str, main_output: str) -> Callable[..., Step]:
    def add(self: Workflow, step: str | None = None, /, **arguments: Json) -> Step:
        return self._add(kind, step or self._unused_name(kind), arguments, main_output)

    add.__doc__ = f"Adds a step of the kind ``{kind}``, with an optional name and that kind's arguments."
    return add


class Workflow:
    """A graph of steps, for ``cluster.workflows.run`` or ``cluster.workflows.apply``.

    ``trigger`` has keys such as ``cron``, ``zone``, ``every`` and ``file``.
    """

    def __init__(
        self,
        name: str,
        *,
        description: str | None = None,
        trigger: Mapping[str, Json] | None = None,
        max_active_runs: int | None = None,
        keep_runs: int | None = None,
    ) -> None:
        self.name = name
        self._params: View = {}
        self._steps: View = {}
        self._scripts: list[str] = []
        self._definition = given(
            name=name,
            description=description,
            trigger=trigger and dict(trigger),
            max_active_runs=max_active_runs,
            keep_runs=keep_runs,
            params=self._params,
            steps=self._steps,
        )

    def param(
        self,
        name: str,
        default: Json = None,
        *,
        type: type | None = None,
        choices: Iterable[Json] | None = None,
        description: str | None = None,
    ) -> Expression:
        """Declares a parameter. One without a default is required, and needs a ``type``."""
        type_name = _PARAMETER_TYPES.get(type or default.__class__)
        if type_name is None:
            known = ", ".join(known.__name__ for known in _PARAMETER_TYPES)
            raise TypeError(f"the parameter {name!r} needs a default or a type, which is one of {known}")
        choices = None if choices is None else list(choices)
        self._params[name] = given(type=type_name, default=default, choices=choices, description=description)
        return Expression(f"params.{name}")

    @overload
    def step(self, function: Callable[..., Any], /) -> StepFunction: ...

    @overload
    def step(
        self, /, *, program: str | None = None, **options: Json
    ) -> Callable[[Callable[..., Any]], StepFunction]: ...

    def step(
        self, function: Callable[..., Any] | None = None, /, *, program: str | None = None, **options: Json
    ) -> StepFunction | Callable[[Callable[..., Any]], StepFunction]:
        """Decorates a function so that calling it adds a step, which runs the function on a worker.

        Parameters and results annotated as data frames are passed as datasets, and all others as JSON.
        ``program`` names the worker's interpreter, and ``options`` are those of :meth:`Step.options`.
        """
        decorate = functools.partial(StepFunction, self, command=given(program=program), options=options)
        return decorate if function is None else decorate(function)

    import_ = _step_method("import", "dataset")
    export = _step_method("export", "rows")
    sql = _step_method("sql", "dataset")
    train = _step_method("train", "model")
    tune = _step_method("tune", "model")
    evaluate = _step_method("evaluate", "metrics")
    predict = _step_method("predict", "dataset")
    register = _step_method("register", "model")
    alias = _step_method("alias", "model")
    deploy = _step_method("deploy", "deployment")
    wait = _step_method("wait", "state")
    http = _step_method("http", "state")
    command = _step_method("command", "result")
    custom = _step_method("custom", "state")
    set = _step_method("set", "state")

    def on_success(self, step: Step) -> None:
        """Makes a step run after all others, if the run succeeds."""
        self._definition["on_success"] = self._steps.pop(step._name)

    def on_failure(self, step: Step) -> None:
        """Makes a step run after all others, if the run fails."""
        self._definition["on_failure"] = self._steps.pop(step._name)

    def to_json(self) -> str:
        """Returns the definition, which ``dml workflow apply`` also accepts."""
        return json.dumps(self._definition, indent=2, ensure_ascii=False, allow_nan=False, default=str)

    def __repr__(self) -> str:
        return f"<Workflow {self.name}: {', '.join(self._steps)}>"

    def _unused_name(self, stem: str) -> str:
        names = itertools.chain([stem], (f"{stem}_{number}" for number in itertools.count(2)))
        return next(name for name in names if name not in self._steps)

    def _add(self, kind: str, name: str, arguments: View, main_output: str) -> Step:
        if name in self._steps:
            raise ValueError(f"the workflow {self.name} already has a step named {name!r}")
        if kind in ("train", "tune") and isinstance(arguments.get("models"), (list, tuple)):
            arguments["models"] = [
                model if isinstance(model, Mapping) else {"kind": model} for model in arguments["models"]
            ]
        rendered = {}
        for key, value in arguments.items():
            is_verbatim = key in _VERBATIM.get(kind, ())
            if is_verbatim and OPEN in str(value):
                raise TypeError(
                    f"the {key} of {name} cannot contain an expression: pass the value as a parameter"
                )
            rendered[key] = value if is_verbatim else template(value)
        self._steps[name] = {kind: rendered}
        return Step(name, self._steps[name], main_output)
