"""The scripts of function steps, run without a cluster."""

import datetime
import json
import os
import runpy
import subprocess
import sys
import textwrap
import warnings
from unittest import mock

import dml
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

pytestmark = pytest.mark.filterwarnings("error::dml.DMLWarning")

PRELUDE = """\
import base64, collections, contextlib, dataclasses, datetime, decimal, enum, functools, logging, math
import operator, os, pathlib, re, string, threading, types, urllib.parse, uuid, zoneinfo
import dml, numpy as np, pandas as pd, polars as pl, pyarrow as pa
from typing import *
flow = dml.Workflow("flow")
"""

LONG = 1234567890123456789
SALES = pa.table({"shop": ["a", "a", "b"], "kind": ["x", "y", "x"], "n": [1, 2, 4]})
GAPS = pa.table(
    {
        "long": [LONG, None, -(2**63)],
        "short": [1, None, 2],
        "flag": [True, None, False],
        "day": [datetime.date(2026, 1, 3), None, None],
        "ratio": [1.0, None, 2.0],
    }
)
SECRET = "dummy/value 4711"


@pytest.fixture
def module(tmp_path):
    """Runs code as a module, and returns its names."""

    def load(code, first_line=""):
        path = tmp_path / "job.py"
        path.write_text(f"{first_line}\n{PRELUDE}{textwrap.dedent(code)}\n")
        return runpy.run_path(str(path), run_name="__main__")

    return load


@pytest.fixture
def execute(tmp_path):
    """Runs a module's step named `step` as a worker would, but in this process. Returns all that it wrote."""

    def run(names, **datasets):
        command = steps(names)["step"]["command"]
        result = tmp_path / "result.json"
        variables = {"DML_VAR_ARGUMENTS": json.dumps(command["vars"]["arguments"]), "DML_RESULT": str(result)}
        for name, parameter in json.loads(names["flow"].to_json())["params"].items():
            variables[f"DML_PARAM_{name.upper()}"] = parameter["default"]
        variables["DML_WARNINGS"] = str(tmp_path / "warnings")
        for name, dataset in command["inputs"].items():
            if dataset in datasets:
                path = variables[f"DML_INPUT_{name.upper()}"] = str(tmp_path / f"input-{name}")
                pq.write_table(datasets[dataset], path)
        outputs = {name: tmp_path / f"output-{name}" for name in command["outputs"]}
        variables |= {f"DML_OUTPUT_{name.upper()}": str(path) for name, path in outputs.items()}
        (tmp_path / "step.py").write_text(command["python"])
        with mock.patch.dict(os.environ, variables, clear=True):
            runpy.run_path(str(tmp_path / "step.py"), run_name="__main__")
        written = {name: pq.read_table(path) for name, path in outputs.items() if path.exists()}
        return written | ({"result": json.loads(result.read_text())} if result.exists() else {})

    return run


def steps(names):
    return json.loads(names["flow"].to_json())["steps"]


def function(value, returns="pd.DataFrame", takes="pd.DataFrame", options="", argument="'t'"):
    return (
        f"@flow.step({options})\ndef step(t: {takes}) -> {returns}: return {value}\nmade = step({argument})\n"
    )


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("t.groupby('shop').agg(spent=('n', 'sum'))", {"shop": ["a", "b"], "spent": [3, 4]}),
        ("t.groupby(['shop', 'kind']).sum()", SALES.to_pydict()),
        (
            "t.groupby('shop').agg({'n': ['min', 'max']})",
            {"shop": ["a", "b"], "n_min": [1, 4], "n_max": [2, 4]},
        ),
        ("t.groupby('shop').agg({'n': ['min']}).reset_index()", {"shop": ["a", "b"], "n_min": [1, 4]}),
        ("t.pivot(index='shop', columns='kind')", {"shop": ["a", "b"], "n_x": [1, 4], "n_y": [2, None]}),
        ("t.groupby('shop').size()", {"shop": ["a", "b"], "value": [2, 1]}),
        ("t.groupby('shop').shop.count()", {"shop": ["a", "b"], "shop_value": [2, 1]}),
        ("t.groupby('shop').n.nlargest(1)", {"shop": ["a", "b"], "n": [2, 4]}),
        ("t.groupby(pd.cut(t.n, [0, 4]), observed=True).size()", {"n": ["(0, 4]"], "value": [3]}),
        (
            "t.n.groupby(pd.PeriodIndex(['2026-02'] * 3, freq='M')).sum()",
            {"index": [datetime.datetime(2026, 2, 1)], "n": [7]},
        ),
        ("t.describe().loc[['min', 'max']]", {"index": ["min", "max"], "n": [1, 4]}),
        ("t.set_index('shop', drop=False)", SALES.to_pydict()),
        ("t[t.n > 1].n", {"n": [2, 4]}),
        ("t[t.n > 9].groupby('shop').n.sum()", {"shop": [], "n": []}),
        ("pd.DataFrame(columns=['a'])", {"a": []}),
    ],
)
def test_keys_become_columns(module, execute, value, expected):
    table = execute(module(function(value)), t=SALES)["table"]
    assert list(table.to_pydict().items()) == list(expected.items())


@pytest.mark.parametrize("rows", [slice(3), slice(0), slice(1), slice(1, 2)])
@pytest.mark.parametrize("kind", ["pd.DataFrame", "pl.DataFrame", "pl.LazyFrame", "pa.Table"])
def test_values_and_types_pass_unchanged(module, execute, kind, rows):
    assert execute(module(function("t", kind, kind)), t=GAPS[rows])["table"] == GAPS[rows]


@pytest.mark.parametrize(
    ("value", "options", "expected"),
    [
        ("t.short.fillna(t.short.mean())", "", [1, 1.5, 2]),
        ("np.where(t.short > 1, 1, 0)", "", [0, 0, 1]),
        ("t.short.astype('string')", "nullable=True", ["1", None, "2"]),
        ("t.long.shift()", "", [None, LONG, None]),
        ("[bool(flag) for flag in t.flag]", "", [True, False, False]),
        ("~t.flag.fillna(False)", "nullable=True", [False, True, True]),
        ("{np.int64(1): [np.float32(0.5), t.flag.any()]}", "", {"1": [0.5, True]}),
        ("t.ratio[:0].mean(), pd.NaT, np.float32('nan')", "", [None, None, None]),
        ("np.datetime64('2026-01-03', 'ns'), t.day[0]", "", ["2026-01-03T00:00:00", "2026-01-03"]),
        (
            "t.groupby('day').size().to_dict(), decimal.Decimal('1.10'), {2, 1}",
            "",
            [{"2026-01-03": 1}, "1.10", [1, 2]],
        ),
    ],
)
def test_results_become_json(module, execute, value, options, expected):
    assert execute(module(function(value, "Any", options=options)), t=GAPS) == {"result": expected}


@pytest.mark.parametrize("first_line", ["", "from __future__ import annotations"])
@pytest.mark.parametrize(
    "kind",
    [
        "Optional[pd.DataFrame]",
        "None | pl.DataFrame",
        "Union[pd.DataFrame, pa.Table, None]",
        "Optional['pa.Table']",
        "'pd.DataFrame | None'",
        "Annotated[pd.DataFrame | None, 'rows']",
        "Maybe",
        "'Frame | None'",
    ],
)
def test_optional_frames(module, execute, kind, first_line):
    aliases = "Maybe = Optional[pd.DataFrame]\nif TYPE_CHECKING: from pandas import DataFrame as Frame\n"
    for argument in ("None", "flow.sql(query='')"):
        names = module(aliases + function("t", kind, kind, argument=argument), first_line)
        assert execute(names) == {}
    command = steps(names)["step"]["command"]
    assert (command["optional_inputs"], command["optional_outputs"]) == (["t"], ["table"])
    assert execute(names, **{"${sql.dataset}": GAPS}) == {"table": GAPS}


@pytest.mark.parametrize("first_line", ["", "from __future__ import annotations"])
@pytest.mark.parametrize(
    ("header", "returns", "value", "use"),
    [
        ("class R", "tuple[pd.DataFrame, int]", "t, 3", "made"),
        ("class R(NamedTuple)", "R", "R(t, 3)", "made.rows, made[-1]"),
        ("class R(TypedDict)", "R", "R(rows=t, n=3)", "made['rows'], made['n']"),
        ("@dataclasses.dataclass\nclass R", "R", "R(t, 3)", "made.rows, made.n"),
        ("class R", "dict", "{'rows': t, 'n': 3}", "made.datasets.rows, made.result.n"),
    ],
)
def test_several_results(module, execute, header, returns, value, use, first_line):
    code = function(value, returns, options="outputs=['rows']" if returns == "dict" else "")
    names = module(
        f"{header}: rows: pd.DataFrame; n: int\n{code}a, b = {use}\nflow.set(a=a, b=b)", first_line
    )
    (name, table), (_, rest) = execute(names, t=GAPS).items()
    assert table == GAPS and rest in ([None, 3], {"n": 3})
    number = "${step.result.n}" if "n" in rest else "${step.result[1]}"
    assert steps(names)["set"]["set"] == {"a": f"${{step.datasets.{name}}}", "b": number}


@pytest.mark.parametrize(
    ("value", "returns", "warns"),
    [
        ("t.groupby('shop').n.sum()", "pd.Series", True),
        ("t[t.n > 1].n", "pd.Series", False),
        ("t.groupby(np.where(t.n > 1, 1, 0))[['n']].sum()", "pd.DataFrame", True),
        ("pd.DataFrame({'n': [1, 2]}, index=[2025, 2026])", "pd.DataFrame", True),
        ("t.groupby(t.n // 2).size()", "pd.DataFrame", False),
        ("t.groupby('shop').n.sum().reset_index().query('n > 3')", "pd.DataFrame", False),
    ],
)
def test_dropped_keys_are_reported(module, execute, tmp_path, value, returns, warns):
    execute(module(function(value, returns)), t=SALES)
    assert (tmp_path / "warnings").exists() == warns


def test_a_series_is_a_json_list(module, execute):
    names = module(function("pd.Series(t).rename_axis('key')", "pd.Series", "pd.Series", argument="[3, 4]"))
    assert execute(names) == {"result": [3, 4]}


@pytest.mark.parametrize("kind", ["list[pd.DataFrame]", "pd.DataFrame | str", "'other.Table | None'"])
def test_other_annotations_with_tables_are_json(module, execute, kind):
    with pytest.warns(dml.DMLWarning, match="travels as JSON"):
        names = module(function("t", kind, kind))
    assert execute(names) == {"result": "t"}


def test_many_steps_share_a_runtime_that_a_run_cannot_replace(module, execute, monkeypatch):
    names = module(function("t") + "for _ in range(165): step('t')")
    assert len(names["flow"].to_json()) < 128 << 10
    assert execute(names, t=GAPS) == {"table": GAPS}
    script = steps(names)["step"]["command"]["python"]
    assert script in names["flow"]._scripts
    monkeypatch.setenv("DML_PARAM_DML_RUNTIME", "pass\n")
    with pytest.raises(SystemExit, match="must keep its default"):
        exec(script, {})


def test_a_dict_of_frames_has_the_keys_of_its_return_statement(module, execute):
    names = module(function("{'a': t[:1], 'b': t[1:]}", "Dict[str, pd.DataFrame]"))
    assert execute(names, t=GAPS) == {"a": GAPS[:1], "b": GAPS[1:], "result": {}}


@pytest.mark.parametrize(
    ("code", "message"),
    [
        (function("t", takes="list[pd.DataFrame]"), "its own parameter"),
        (function("t", takes="'other.DataFrame | None'"), "import it"),
        (function("dict(list(t.groupby('shop')))", "dict[str, pd.DataFrame]"), "list their keys"),
        (function("t", takes="pd.Series"), "gets a dataset's ID"),
        (function("{'a': t}", "dict"), "name the frames"),
        (function("t, t, t", "tuple[pd.DataFrame, pd.DataFrame]"), "tuple of 2"),
        (function("None"), "a NoneType, must be a frame"),
        (function("pd.DataFrame()"), "with columns"),
        (function("t[['n', 'n']]"), "repeated columns"),
        (function("2**64", "int"), "more than 64 bits"),
        ("X = [threading.Lock()]\n" + function("X"), "uses 'X', a list with a lock"),
        ("X = []; X.append(X)\n" + function("X"), "contains itself"),
        (function("len(t)", argument="flow.sql()").replace("t: pd.DataFrame", "t"), "gets a dataset's ID"),
    ],
)
def test_mistakes_are_reported(module, execute, code, message):
    with pytest.raises((TypeError, ValueError, dml.DMLWarning), match=message):
        execute(module(code), t=SALES)


@pytest.mark.parametrize(
    "constant",
    [
        r"{'id': re.compile(r'\d+' * 99, re.I), (1,): [b'x', -math.inf, math.nan, 1j, {3}, frozenset()]}",
        "datetime.date(2026, 1, 3), datetime.timedelta(7), datetime.time(3, tzinfo=datetime.timezone.utc)",
        "datetime.datetime(2026, 10, 25, 1, 30, fold=1, tzinfo=zoneinfo.ZoneInfo('Europe/Lisbon'))",
        "decimal.Decimal('1.10'), pathlib.Path('a/b'), uuid.UUID(int=1), range(3), slice(2), re.I | re.M",
        "collections.defaultdict(list, a=[1]), collections.Counter('aab'), collections.deque([1], 2)",
        "types.SimpleNamespace(a=1), types.MappingProxyType({1: 2}), collections.OrderedDict(a=1)",
        "functools.partial(round, ndigits=1), operator.itemgetter(1), str.lower, np.log1p, np.mean, int",
        "np.float32(0.1), np.eye(2), np.datetime64('2026-01-03'), np.dtype('int8')",
        "pd.Timestamp('2026-07-03', tz='Europe/Lisbon'), pd.Timedelta('7D'), pd.DateOffset(months=1)",
        "pd.NA, pd.NaT, pd.CategoricalDtype(['a'], True), pd.Int64Dtype(), pd.Period('2026-01')",
        "pl.Int64, pl.Datetime('ms'), pa.schema({'a': pa.int64()})",
        "collections.namedtuple('P', 'x y', defaults=[2])(1), enum.IntEnum('E', 'a b').b",
    ],
)
def test_constants_keep_their_values(module, execute, constant):
    names = module(f"X = {constant}\n" + function("repr(X)", "str", "str"))
    assert execute(names) == {"result": repr(names["X"])}


def test_classes_helpers_and_loggers_work_without_any_package(module, tmp_path):
    names = module("""
        from sys import stdout
        log = logging.getLogger("job")
        MISSING = object()
        RATE = 2
        calls = 0
        class Tier(enum.Enum):
            GOLD = "gold"
        class Base:
            RATE = RATE
            limit = 1
            def cost(self): return self.RATE * self.limit
        Base.limit = 5
        @dataclasses.dataclass(frozen=True)
        class Plan(Base):
            unit: ClassVar[str] = "EUR"
            tier: Tier
            tags: list[str] = dataclasses.field(default_factory=list)
            def cost(self): return super().cost() + (self is DEFAULT)
        DEFAULT = Plan(Tier.GOLD)
        def times(factor):
            def decorate(inner):
                @functools.wraps(inner)
                def wrapper(*args, **kwargs): return inner(*args, **kwargs) * factor
                return wrapper
            return decorate
        @times(2)
        def power(n): return power(n - 1) if n else 1
        @times(3)
        def open(value=MISSING): return value is MISSING
        @functools.cache
        def fib(n):
            global calls
            calls += 1
            return n if n < 2 else fib(n - 1) + fib(n - 2)
        @contextlib.contextmanager
        def seven(): yield 7
        RULES = {"a": lambda x: x + 1, "b": lambda x: RULES["a"](x) * 2}
        ADD = [lambda x, k=k: x + k for k in (1, 2)]
        @flow.step
        @times(2)
        def step():
            log.info("started")
            stdout.flush()
            with seven() as n:
                values = [DEFAULT.cost(), power(2), open(), fib(n), calls]
            return [*values, RULES["b"](1), ADD[0](0), power.__name__]
        step()
    """)
    variables = {"DML_VAR_ARGUMENTS": "{}", "DML_RESULT": str(tmp_path / "result")}
    command = [sys.executable, "-I", "-S", "-c", names["flow"]._scripts[0]]
    ran = subprocess.run(command, env=variables, capture_output=True, text=True)
    assert ran.stderr == "INFO:job:started\n"
    assert json.loads((tmp_path / "result").read_text()) == [11, 8, 3, 13, 8, 4, 1, "power"] * 2


@pytest.fixture
def environment(monkeypatch, tmp_path):
    monkeypatch.setenv("CRM", SECRET)
    monkeypatch.setenv("CODE", "42")
    (tmp_path / "job_settings.py").write_text(
        "import os\nX = int(os.environ['CODE'])\nROWS = 42\ndef f(): pass"
    )
    monkeypatch.syspath_prepend(tmp_path)
    yield
    sys.modules.pop("job_settings", None)


USES_X = "\n@flow.step\ndef step(): return X\nstep()"
TAKES_X = "@flow.step\ndef step(x): return x\n"


@pytest.mark.usefixtures("environment")
@pytest.mark.parametrize(
    "read",
    [
        "os.environ['CRM']",
        "os.getenv('CODE')",
        "os.environ.pop('CODE')",
        "dict(os.environ)['CODE']",
        "eval('os.environ')['CRM']",
    ],
)
@pytest.mark.parametrize(
    "code",
    [
        "X = READ" + USES_X,
        "P = urllib.parse.quote_plus(READ)\nX = f'postgres://u:{P}@db/crm'" + USES_X,
        "X = {'a': []}\nX['a'].append((READ.encode(),))" + USES_X,
        "def load():\n global X\n X = READ\nload()" + USES_X,
        "def load(): return READ\nY = load()\ndef helper(): return Y\nX = [helper]" + USES_X,
        "class C:\n def __init__(self): self.key = READ\nX = C()" + USES_X,
        "class X: key = None\nX.key = READ" + USES_X,
        "Y = READ\nclass X: key = Y" + USES_X,
        "Y = READ\ndef X(key=Y): return key" + USES_X,
        "def make(key): return lambda: key\nX = make(READ)" + USES_X,
        TAKES_X + "step(\n {'key': READ},\n)",
        TAKES_X + "def build(key): step(x=key)\nbuild(READ)",
        TAKES_X + "step(1).options(for_each=[READ])",
        "flow.param('key', READ)",
        "flow.http(connection='crm', headers={'x-key': 'Bearer ' + READ})",
        "flow.command(shell='login ' + READ)",
        "dml.Workflow('other', description=READ)",
    ],
)
def test_a_value_from_the_environment_is_reported(module, code, read):
    with pytest.raises(dml.DMLWarning) as raised:
        module(code.replace("READ", read))
    assert raised.value.code == "environment-value" and SECRET not in str(raised.value)


@pytest.mark.usefixtures("environment")
@pytest.mark.parametrize(
    ("code", "expected"),
    [
        ("X = base64.b64encode(os.environ['CRM'].encode())" + USES_X, ["environment-value"]),
        ("from os import getenv as get\nX = get('CODE')" + USES_X, ["environment-value"]),
        ("X = os.getenv('CODE')\ndel os.environ['CODE']" + USES_X, ["environment-value"]),
        ("from job_settings import X" + USES_X, ["environment-value"]),
        ("import job_settings\nX = job_settings.X" + USES_X, ["environment-value"]),
        ("def env(name): return os.environ[name]\nX = env('CRM')" + USES_X, ["environment-value"]),
        ("def X(key=os.getenv('CRM')): pass" + USES_X, ["environment-not-passed"]),
        ("from os import environ\ndef X(): return environ['CRM']" + USES_X, ["environment-not-passed"]),
        ("class X: key = os.environ['CRM']" + USES_X, ["environment-not-passed"]),
        ("def X(): return os.environ['DML_RUN_ID']" + USES_X, []),
        ("from job_settings import ROWS as X" + USES_X, []),
        ("from job_settings import f as X" + USES_X, ["local-module"]),
        ("from job_settings import f\nX = [f]" + USES_X, ["local-module"]),
        ("def X(): import job_settings" + USES_X, ["local-module"]),
        ("def X(): import IPython, only_on_workers" + USES_X, []),
        ("X, Y = 42, os.environ['CODE']" + USES_X, []),
        ("X = os.getenv('NOT_SET_AT_ALL', 'default')" + USES_X, []),
        ("flow = dml.Workflow('f', public_env=['CODE'])\nX = os.environ['CODE']" + USES_X, []),
        ("X = pathlib.Path('/run/secrets/crm')" + USES_X, []),
    ],
)
def test_only_what_is_stored_or_missing_is_reported(module, code, expected):
    with warnings.catch_warnings(record=True) as issued:
        warnings.simplefilter("always")
        definition = module(code)["flow"].to_json()
    assert [warning.message.code for warning in issued] == expected
    assert expected == ["environment-value"] or SECRET not in definition


NOTEBOOK = """
import sys
from IPython.core.interactiveshell import InteractiveShell
for cell in sys.argv[1:]:
    InteractiveShell.instance().run_cell(cell, store_history=True).raise_error()
"""


@pytest.mark.usefixtures("environment")
def test_classes_and_constants_of_earlier_cells_are_found(tmp_path, monkeypatch):
    monkeypatch.setenv("IPYTHONDIR", str(tmp_path))
    cells = [
        "import dml, os\nflow = dml.Workflow('flow')\nclass C: version = 1",
        "%xmode plain\nclass C: version = 2\nX = [C(), int(os.environ['CODE'])]",
        "%xmode plain" + USES_X,
        "print(flow.to_json())",
    ]
    ran = subprocess.run([sys.executable, "-c", NOTEBOOK, *cells], capture_output=True, text=True)
    assert "version = 2" in ran.stdout and "version = 1" not in ran.stdout
    assert "environment variable CODE" in ran.stderr


def test_the_arguments_of_built_in_steps_are_rendered():
    flow = dml.Workflow("flow")
    checked = flow.check(dataset=flow.sql(query="select :end_date", engine="duckdb"), range={"n": (0, 1)})
    flow.export(dataset=checked, mode="replace", partition={"week": dml.workflow.run.start_date})
    assert list(steps({"flow": flow}).values()) == [
        {"sql": {"query": "select :end_date", "engine": "duckdb"}},
        {"check": {"dataset": "${sql.dataset}", "range": {"n": [0, 1]}}},
        {
            "export": {
                "dataset": "${check.dataset}",
                "mode": "replace",
                "partition": {"week": "${run.start_date}"},
            }
        },
    ]
