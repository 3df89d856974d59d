"""Workflows written in Python. They compile to the same definitions as TOML files."""

from __future__ import annotations

import datetime
import functools
import inspect
import itertools
import json
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, overload

from ._api import Json, View, given
from ._expressions import OPEN, Expression, source, template
from ._functions import RUNTIME_PARAMETER, Script, shared_runtime
from ._notes import warn
from ._step_environment import UNKNOWN, variables_in, variables_in_call
from ._step_signature import RETURNED_TABLE, Field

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
"""The run, with fields such as ``run.start_date``, ``run.end_date`` and ``run.interval_start``."""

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

_DATASET_OUTPUT = re.compile(r"(?!params\.|item\.)\w+\.(dataset|datasets\.\w+)")

# The cluster reserves three bytes of its limit.
_MAX_DEFINITION_BYTES = (128 << 10) - 3

_COMMAND_VARIABLES = ("HOME", "LANG", "PATH", "TMPDIR")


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
        self._workflow: Workflow | None = None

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
        options |= given(
            when=None if when is None else source(when),
            after=None if after is None else [step._name for step in after],
            for_each=template(for_each),
        )
        if self._workflow:
            self._workflow._check_environment(f"the step {self._name}", options)
        self._definition |= options
        return self


class _Results(Step):
    """The step of a function with several results, which are read as those of the function are."""

    def __init__(self, name: str, definition: View, fields: Sequence[Field]) -> None:
        super().__init__(name, definition, "result")
        self._results = fields

    def __getattr__(self, name: str) -> Expression:
        is_output = name.startswith("_") or name in ("datasets", "result", "state", "error")
        if not is_output and any(field.name == name for field in self._results):
            return self[name]
        return super().__getattr__(name)

    def __getitem__(self, key: Json) -> Expression:
        if "for_each" in self._definition and isinstance(key, int):
            return super().__getitem__(key)
        if isinstance(key, int) and key < 0:
            key += len(self._results)
        for field in self._results:
            if isinstance(key, (int, str)) and key in (field.key, field.name):
                return self._result(field)
        return super().__getitem__(key)

    def __iter__(self) -> Iterator[Expression]:  # type: ignore[override]
        if isinstance(self._results[0].key, str):
            raise TypeError(
                f"the results of {self._name} have names: use one, as in [{self._results[0].key!r}]"
            )
        return iter([self._result(field) for field in self._results])

    def _result(self, field: Field) -> Expression:
        output, key = (self.datasets, field.name) if field.table else (self.result, field.key)
        if isinstance(key, int) and "for_each" in self._definition:
            raise TypeError(
                f"with for_each, {self._name}.result has one tuple per item: return a dict instead"
            )
        is_name = isinstance(key, str) and key.isascii() and key.isidentifier()
        return Expression(f"{source(output)}.{key}") if is_name else output[key]


class StepFunction:
    """A function that adds a step to its workflow when it is called. ``function`` is the original."""

    def __init__(
        self,
        workflow: Workflow,
        function: Callable[..., Any],
        command: View,
        options: View,
        *,
        outputs: Sequence[str] | None = None,
        nullable: bool = False,
    ) -> None:
        functools.update_wrapper(self, function)
        self.function = self._dml_function = function
        self._workflow = workflow
        self._command = command
        self._options = options
        self._outputs = outputs
        self._nullable = nullable

    def __call__(self, *args: Json, **kwargs: Json) -> Step:
        # The script is built now, when the helpers and constants below the function exist too.
        script = Script(self.function, self._outputs, self._nullable)
        values = inspect.signature(self.function).bind(*args, **kwargs).arguments
        command = self._command | script.command(values)
        main_output = f"datasets.{RETURNED_TABLE}" if script.signature.returned else "result"
        name = self._workflow._unused_name(self.function.__name__)
        self._warn(name, script, values)
        self._workflow._short_scripts[command["python"]] = script.short_text(list(command["inputs"]))
        step = self._workflow._add("command", name, command, main_output, script.signature.fields)
        return step.options(**self._options) if self._options else step

    def _warn(self, name: str, script: Script, values: Mapping[str, Json]) -> None:
        """Warns about what the definition would disclose, and what the function would not get."""
        for holder, variables in sorted(script.globals.stored_variables.items()):
            self._workflow._warn_stored(f"{holder}, which the step {name} uses,", variables)
        for variable in sorted(script.globals.read_variables & os.environ.keys()):
            if variable not in _COMMAND_VARIABLES and not variable.startswith("DML_"):
                _warn(
                    "environment-not-passed",
                    f"the step {name} reads the environment variable {variable}, but gets neither your "
                    "environment nor the worker's: pass an argument, or read a secret from a file on "
                    "the worker",
                )
        for module in script.local_modules():
            _warn(
                "local-module",
                f"the step {name} imports your module {module}, which is not sent with it: install it on "
                "the workers, or move what the step uses into the step's own module",
            )
        for hint in script.signature.unsupported:
            _warn(
                "dataset-as-string",
                f"in the step {name}, a value annotated as {hint} travels as JSON, so a dataset is only "
                "its name or ID: give each table its own parameter or place in the result, and import "
                "its class at the top level",
            )
        for parameter, value in values.items():
            output = isinstance(value, Expression) and _DATASET_OUTPUT.fullmatch(source(value))
            is_dataset = output or getattr(value, "_kind", None) == "datasets"
            annotation = self.function.__annotations__.get(parameter)
            is_series = parameter not in script.signature.tables and re.search(r"\bSeries\b", str(annotation))
            if is_dataset and annotation is None or is_series and (is_dataset or isinstance(value, str)):
                _warn(
                    "dataset-as-string",
                    f"the parameter {parameter} of the step {name} gets a dataset's ID: annotate it as a "
                    "data frame for the rows, or as str for the ID",
                )


def _warn(code: str, message: str) -> None:
    warn([{"code": code, "warning": True, "message": message}])


def _step_method(kind: str, main_output: str) -> Callable[..., Step]:
    def add(self: Workflow, step: str | None = None, /, **arguments: Json) -> Step:
        return self._add(kind, step or self._unused_name(kind), arguments, main_output)

    add.__doc__ = f"Adds a step of the kind ``{kind}``, with an optional name and that kind's arguments."
    return add


class Workflow:
    """A graph of steps, for ``cluster.workflows.run`` or ``cluster.workflows.apply``.

    ``trigger`` has keys such as ``cron``, ``zone``, ``every``, ``file``, ``drift`` and ``quality``.
    Its keys ``decay`` and ``trial`` take the name of a deployment.
    ``public_env`` names the environment variables that are not secret, whose values may enter the
    definition without a warning.
    ``cleanup`` removes what a run created once it is no longer among the ``keep_runs``.
    """

    def __init__(
        self,
        name: str,
        *,
        description: str | None = None,
        trigger: Mapping[str, Json] | None = None,
        max_active_runs: int | None = None,
        keep_runs: int | None = None,
        cleanup: bool | None = None,
        public_env: Iterable[str] = (),
    ) -> None:
        self.name = name
        self._params: View = {}
        self._steps: View = {}
        self._short_scripts: dict[str, str] = {}
        self._definition = given(
            name=name,
            description=description,
            trigger=trigger and dict(trigger),
            max_active_runs=max_active_runs,
            keep_runs=keep_runs,
            cleanup=cleanup,
            params=self._params,
            steps=self._steps,
        )
        self._public_env = {public_env} if isinstance(public_env, str) else {*public_env}
        self._check_environment("the workflow", self._definition)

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
        self._check_environment(f"the parameter {name}", [default, choices, description])
        self._params[name] = given(type=type_name, default=default, choices=choices, description=description)
        return Expression(f"params.{name}")

    @overload
    def step(self, function: Callable[..., Any], /) -> StepFunction: ...

    @overload
    def step(
        self,
        /,
        *,
        program: str | None = None,
        outputs: Sequence[str] | None = None,
        nullable: bool = False,
        **options: Json,
    ) -> Callable[[Callable[..., Any]], StepFunction]: ...

    def step(
        self,
        function: Callable[..., Any] | None = None,
        /,
        *,
        program: str | None = None,
        outputs: Sequence[str] | None = None,
        nullable: bool = False,
        **options: Json,
    ) -> StepFunction | Callable[[Callable[..., Any]], StepFunction]:
        """Decorates a function so that calling it adds a step, which runs the function on a worker.

        Parameters and results annotated as data frames are passed as datasets, and all others as JSON.
        ``program`` names the worker's interpreter, and ``options`` are those of :meth:`Step.options`.
        ``outputs`` lists the keys of the frames in a returned dict. With ``nullable``, pandas gets all
        integer and boolean columns as ``Int64`` and ``boolean``.
        """
        if program or options:
            self._check_environment("a step's options", program)
        decorate = functools.partial(
            StepFunction,
            self,
            command=given(program=program),
            options=options,
            outputs=outputs,
            nullable=nullable,
        )
        return decorate if function is None else decorate(function)

    import_ = _step_method("import", "dataset")
    export = _step_method("export", "rows")
    sql = _step_method("sql", "dataset")
    check = _step_method("check", "dataset")
    train = _step_method("train", "model")
    tune = _step_method("tune", "model")
    evaluate = _step_method("evaluate", "metrics")
    compare = _step_method("compare", "model")
    predict = _step_method("predict", "dataset")
    register = _step_method("register", "model")
    alias = _step_method("alias", "model")
    deploy = _step_method("deploy", "deployment")
    deployment = _step_method("deployment", "serving")
    log = _step_method("log", "dataset")
    outcomes = _step_method("outcomes", "outcomes")
    promote = _step_method("promote", "decision")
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
        text = json.dumps(self._definition, indent=2, ensure_ascii=False, allow_nan=False, default=str)
        if len(text.encode()) <= _MAX_DEFINITION_BYTES or not self._short_scripts:
            return text
        # Self-contained scripts do not fit, so they share one copy of the runtime.
        definition = json.loads(text)
        definition["params"][RUNTIME_PARAMETER] = {"type": "string", "default": shared_runtime()}
        actions = [definition.get(key, {}) for key in ("on_success", "on_failure")]
        for step in [*definition["steps"].values(), *actions]:
            if short := self._short_scripts.get(step.get("command", {}).get("python")):
                step["command"]["python"] = short
        return json.dumps(definition, separators=(",\n", ":"), ensure_ascii=False)

    @property
    def _scripts(self) -> list[str]:
        """Both forms of each function step's script."""
        return [*self._short_scripts, *self._short_scripts.values()]

    def __repr__(self) -> str:
        return f"<Workflow {self.name}: {', '.join(self._steps)}>"

    def _unused_name(self, stem: str) -> str:
        names = itertools.chain([stem], (f"{stem}_{number}" for number in itertools.count(2)))
        return next(name for name in names if name not in self._steps)

    def _check_environment(self, place: str, value: Json) -> None:
        """Warns if a value that the user's current call adds to the definition came from the environment."""
        self._warn_stored(f"an argument of {place}", variables_in(value) | variables_in_call())

    def _warn_stored(self, place: str, variables: Iterable[str]) -> None:
        private = {*variables} - self._public_env
        for variable in sorted(private - {UNKNOWN} or private):
            origin = f"the environment variable {variable}" if variable else "the environment"
            remedy = f"; if it is not secret, pass public_env=[{variable!r}] to Workflow" if variable else ""
            _warn(
                "environment-value",
                f"{place} seems to come from {origin}, and is stored in the definition for all its readers "
                "to see: keep a secret in a connection, or in a file on the worker that the function "
                f"reads{remedy}",
            )

    def _add(
        self, kind: str, name: str, arguments: View, main_output: str, results: Sequence[Field] = ()
    ) -> Step:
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
        # A function's script has been checked, constant by constant.
        values = [value for value in rendered.values() if value not in self._scripts]
        self._check_environment(f"the step {name}", values)
        definition = self._steps[name] = {kind: rendered}
        step = _Results(name, definition, results) if results else Step(name, definition, main_output)
        step._workflow = self
        return step
