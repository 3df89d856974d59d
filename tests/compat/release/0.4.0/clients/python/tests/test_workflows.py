"""Workflows written in Python."""

import subprocess
import sys
import xml.dom.minidom
from math import floor as round_down

import dml
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from dml.workflow import argmax, coalesce, item, maximum, run

FACTORS = {"double": 2}


def scaled(value):
    return round_down(value * FACTORS["double"])


@pytest.fixture
def cluster():
    with dml.local() as cluster:
        yield cluster


@pytest.fixture
def flow():
    return dml.Workflow("flow")


@pytest.mark.parametrize("where", ["embedded", "remote"])
def test_the_same_script_runs_at_any_address(where, customers):
    server = dml.local(options=["--allow-exec", sys.executable.removesuffix("3") + "3"])
    address = server.url if where == "remote" else "local"
    if where == "embedded":
        server.close()
    cluster = dml.connect(address)
    X, y = customers
    flow = dml.Workflow("churn", trigger={"cron": "0 3 * * MON"})

    @flow.step
    def clean(raw: pd.DataFrame, rows: int) -> pd.DataFrame:
        return raw.head(rows)

    table = clean(cluster.upload(X.assign(churn=y)), flow.param("rows", 100))
    fit = flow.train("fit", dataset=table, target="churn", models=[item])
    fit.options(for_each=["logistic", "gaussian_nb"])
    best = fit.model[argmax(fit.metrics.accuracy)]
    flow.deploy(name="churn", model=best).options(when=maximum(fit.metrics.accuracy) > 0.9)

    applied = cluster.workflows.apply(flow)
    finished = applied.run(rows=150).wait(300)
    cleaned = cluster.dataset(finished.outputs("clean")["datasets"]["table"]).to_pandas()
    assert list(cleaned["plan"]) == list(X["plan"].head(150))
    assert list(cluster.deployments.get("churn").predict(X)["prediction"]) == list(y)
    assert finished.id in str(cluster.registry.get("churn").provenance())
    assert applied.next_times and applied.pause().paused and not applied.resume().paused
    assert len(applied.backfill("2026-01-01", "2026-01-14", dry_run=True)) == 2
    assert [listed.id for listed in cluster.runs.list("churn", "succeeded")] == [finished.id]
    assert [version["source"] for version in applied.versions()] == [flow.to_json()]
    assert cluster.runs.get(finished.id).params == {"rows": 150}
    cluster.workflows.get("churn").delete()
    assert cluster.workflows.list() == []


def test_a_step_takes_along_the_imports_helpers_and_constants_that_it_uses(cluster, flow):
    offset = 1

    @flow.step
    def compute(values, text, unused=FACTORS):
        tag = xml.dom.minidom.parseString("<a/>").documentElement.tagName
        lines = """one
        two"""
        return {"sum": sum(scaled(value) + offset for value in values), "text": text, "more": tag + lines}

    text = "${params.x} $${y} $HOME '\" é"
    result = compute([1.3, 2], text)
    flow.set("out", total=result["sum"] * -1 + 0.5, label=f"{run.workflow}: {result['sum']}")
    finished = cluster.workflows.run(flow).wait(120)
    expected = compute.function([1.3, 2], text)
    assert finished.outputs("compute")["result"] == expected
    assert finished.outputs("out") == {"total": -7.5, "label": "flow: 8"}


def test_polars_and_pyarrow_tables_pass_between_steps(cluster, flow):
    @flow.step
    def make() -> pl.DataFrame:
        return pl.DataFrame({"code": ["1.1", "1.10"], "n": [1, 2]})

    @flow.step
    def codes(table: "pa.Table"):
        return table["code"].to_pylist()

    codes(flow.sql(query="select * from t order by n desc", tables={"t": make()}))
    assert cluster.workflows.run(flow).wait(120).outputs("codes")["result"] == ["1.10", "1.1"]


def test_a_failure_shows_the_traceback_and_can_be_retried(cluster, flow, tmp_path):
    @flow.step
    def read(path):
        return open(path).read()

    first = read(str(tmp_path / "late"))
    flow.set("fallback", value=coalesce(first, "none")).options(when=first.state == "failed")
    flow.on_failure(flow.set(error=run.error))
    started = cluster.workflows.run(flow)
    with pytest.raises(dml.OperationFailed, match="(?s)Traceback.*FileNotFoundError") as failure:
        started.wait(120)
    assert started.id in str(failure.value)
    assert started.outputs("fallback") == {"value": "none"}
    (tmp_path / "late").write_text("here")
    assert started.retry().wait(120).outputs("read")["result"] == "here"


def test_an_embedded_cluster_runs_only_its_own_interpreters_steps(cluster, flow, tmp_path):
    flow.command(python=f"open({str(tmp_path / 'ran')!r}, 'w')")
    with pytest.raises(dml.OperationFailed, match="runs only the function steps"):
        dml.Cluster(cluster.url).workflows.run(flow).wait(120)
    assert not (tmp_path / "ran").exists()


def test_a_step_that_no_worker_may_run_says_why_it_waits(remote, flow):
    flow.command(shell="true")
    started = remote.workflows.run(flow)
    with pytest.raises(TimeoutError, match="command: "):
        started.wait(2)
    started.cancel()


def test_a_script_needs_no_dml_package(flow, tmp_path):
    @flow.step
    def twice(value):
        return scaled(value)

    twice(21)
    variables = {"DML_VAR_ARGUMENTS": '{"value": 21}', "DML_RESULT": str(tmp_path / "result")}
    subprocess.run([sys.executable, "-I", "-S", "-c", flow._scripts[0]], env=variables, check=True)
    assert (tmp_path / "result").read_text() == "42"


def test_mistakes_are_reported_before_a_run(cluster, flow):
    frame = pd.DataFrame({"a": [1]})

    @flow.step
    def captures():
        return len(frame)

    with pytest.raises(TypeError, match="captures uses 'frame', a DataFrame"):
        captures()
    with pytest.raises(TypeError, match="cannot read the source"):
        flow.step(lambda: 1)()
    with pytest.raises(TypeError, match="upload a table"):
        flow.train(dataset=frame, target="a")
    with pytest.raises(TypeError, match="cannot contain an expression"):
        flow.sql(query=f"select {flow.param('n', 1)}")
    with pytest.raises(TypeError, match="no value until"):
        bool(run.date == "2026-01-01")
    flow.train(dataset="d", target="a", trees=1)
    with pytest.raises(dml.Problem, match="trees"):
        cluster.workflows.run(flow)
    assert cluster.workflows.check('name = "x"\nsteps = 1')[0]["line"] == 2
