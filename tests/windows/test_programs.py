"""The Windows build of `dml`, alone and beside that of Linux."""

import csv
import io
import json
import os
import pathlib
import re
import shutil
import ssl
import urllib.request
import xml.etree.ElementTree as xml

import pytest
from conftest import ROOT, WINDOWS_PYTHON, until

TRAIN = ["train", "penguins", "--target", "species", "--model", "gradient_boosting"]
BOTH_WAYS = pytest.mark.parametrize("systems", [("linux", "windows"), ("windows", "linux")])


def digests(training):
    found = [model["digest"] for model in training["models"]]
    assert found and all(found)
    return found


def fill(machine, *options):
    machine.run("dataset", "add", "--example", "penguins", *options)
    machine.run(*TRAIN, "--name", "m", *options)
    machine.run("registry", "register", "m", "species", *options)
    return machine.run("predict", "species@1", "penguins", *options)


def test_the_readme_gives_the_results_of_linux(machine):
    block = re.search(r"```sh\n(dml dataset add.*?)\n```", (ROOT / "README.md").read_text(), re.DOTALL)[1]
    results = []
    for each in map(machine, ["linux", "windows"]):
        for line in block.splitlines():
            each.run(*line.split()[1:])
        results.append(
            (digests(each.json("training", "show", "penguins-species")), each.read("predictions.csv"))
        )
    assert results[0] == results[1]


def test_commands_and_the_console_share_a_directory(machine):
    windows = machine("windows")
    url = windows.serve("up")["url"]
    fill(windows)
    assert b"penguins" in urllib.request.urlopen(f"{url}/").read()
    windows.kill()
    assert windows.json("dataset", "show", "penguins")["rows"] == 344


@pytest.mark.parametrize("engine", ["sqlite", "duckdb"])
def test_sql(machine, engine):
    windows = machine("windows")
    windows.run("dataset", "add", "--example", "penguins")
    query = "select species, count(*) as n from penguins group by 1 order by 1"
    windows.run("dataset", "sql", query, "--engine", engine, "--name", "counts", "-o", "counts.csv")
    assert windows.read("counts.csv").split() == ["species,n", "Adelie,152", "Chinstrap,68", "Gentoo,124"]


@BOTH_WAYS
def test_a_data_directory_and_a_snapshot_move(machine, systems):
    source, target = map(machine, systems)
    names = ["Report.txt", "report.txt", "con", "aux.csv"]
    for name in names:
        (source.directory / "content").write_text(f"content of {name}")
        source.run("file", "put", "content", name)
    expected = fill(source)
    source.run("snapshot", "backup")
    shutil.copytree(source.directory / ".dml", target.directory / "moved")
    shutil.copytree(source.directory / "backup", target.directory / "backup")
    target.run("restore", "backup", "--data", "restored")
    for data in ["moved", "restored"]:
        assert target.run("predict", "species@1", "penguins", "--data", data) == expected
        for name in names:
            assert target.run("file", "get", name, "-o", "-", "--data", data) == f"content of {name}"


def test_no_download_replaces_another_or_goes_to_a_device(machine):
    windows = machine("windows")
    for name in ["Report.txt", "report.txt", "nul", "aux.csv"]:
        (windows.directory / "content").write_text(name)
        windows.run("file", "put", "content", name)
    for name, file in [("Report.txt", "Report.txt"), ("nul", "_nul"), ("aux.csv", "_aux.csv")]:
        windows.run("file", "get", name)
        assert windows.read(file) == name
    assert "ignores case" in windows.run("file", "get", "report.txt", status=1)
    assert windows.read("Report.txt") == "Report.txt"
    assert "such as _com9.csv" in windows.run("file", "get", "nul", "-o", "com9.csv", status=2)
    windows.run("file", "get", "aux.csv", "-o", "NUL")


def test_paths_longer_than_260_characters(machine):
    windows = machine("windows")
    deep = pathlib.PureWindowsPath(*["a long näme " + "x" * 80] * 3)
    (windows.directory / deep.as_posix()).mkdir(parents=True)
    shutil.copy(ROOT / "data/penguins.csv", windows.directory / deep.as_posix())
    data = ["--data", str(deep / "data")]
    expected = fill(windows, *data)
    windows.run("snapshot", str(deep / "backup"), *data)
    windows.serve("up", "--share", *data)
    windows.run("predict", "species@1", str(deep / "penguins.csv"), "-o", str(deep / "out.csv"), *data)
    assert windows.read(f"{deep.as_posix()}/out.csv") == expected
    windows.run("restore", str(deep / "backup"), "--data", str(deep / "new"))
    assert windows.run("predict", "species@1", "penguins", "--data", str(deep / "new")) == expected


def test_a_result_survives_an_output_that_is_open(machine):
    windows = machine("windows")
    expected = fill(windows)
    # As Excel does, Python opens a file without letting others delete it.
    script = "import time; file = open('out.csv', 'w'); print('open', flush=True); time.sleep(600)"
    windows.process = windows.start(
        "-c", script, name="excel", program=["wine", WINDOWS_PYTHON / "python.exe"]
    )
    until(lambda: windows.read("excel.out"))
    assert "out-2.csv" in windows.run("predict", "species@1", "penguins", "-o", "out.csv", status=1)
    assert windows.read("out-2.csv") == expected


def test_a_suggested_command_runs_in_cmd(machine):
    windows = machine("windows")
    (windows.directory / "my table.csv").write_text((ROOT / "data/penguins.csv").read_text())
    windows.run("dataset", "add", "my table.csv", "--data", "my data")
    suggestions = json.loads(windows.run("--json", "--data", "my data"))["next"]
    command = next(each["command"] for each in suggestions if " train " in each["command"])
    (windows.directory / "pasted.cmd").write_text(f"@{command} --model logistic\n")
    assert "beats the baseline" in windows.run("/c", "pasted.cmd", program=["wine", "cmd"])


def test_a_scheduled_task_starts_a_member_without_a_window(machine):
    windows = machine("windows")
    fill(windows)
    windows.serve("up", "--share")
    definition = windows.json("up", "--at-login")["unit"]
    windows.kill()
    # Wine stores tasks, but cannot run them.
    stored = pathlib.Path(os.environ["WINEPREFIX"], "drive_c/windows/system32/tasks")
    name = pathlib.PureWindowsPath(definition).stem
    [definition] = pathlib.Path(os.environ["WINEPREFIX"], "drive_c/users").rglob(f"{name}.xml")
    assert (stored / name).exists()
    arguments = xml.parse(definition).findtext(".//{*}Arguments")
    assert windows.start(*next(csv.reader(io.StringIO(arguments), delimiter=" ")), name="task").wait() == 0
    until(lambda: windows.start("dataset", "ls").wait() == 0)

    assert windows.json("up", "--at-login=off")["removed"]
    assert not (stored / name).exists() and not definition.exists()
    # Only an orderly shutdown removes this.
    assert not (windows.directory / ".dml/endpoint/holder.json").exists()


def test_a_member_beside_two_of_linux_loses_nothing_when_killed(machine):
    first, second, windows, alone = map(machine, ["linux", "linux", "windows", "linux"])
    expected = fill(first)
    second.serve("join", first.serve("up", "--share")["invitation"])
    url = windows.serve("join", first.json("invite")["invitation"], "--label", "windows")["url"]
    first.run("cluster", "wait", "--nodes", "3", "--timeout", "5m")

    first.run("deploy", "species@1", "--min-workers", "3")
    context = ssl.create_default_context(cafile=first.directory / ".dml/machine/ca.pem")
    context.load_cert_chain(first.directory / ".dml/machine/admin.pem")
    table = (ROOT / "data/penguins.csv").read_bytes()
    query = urllib.request.Request(
        f"{url}/v1/deployments/species/predict",
        table,
        {"content-type": "text/csv", "accept": "application/json"},
    )
    served = json.load(urllib.request.urlopen(query, context=context))["predictions"]
    assert [row["prediction"] for row in served] == [
        row["prediction"] for row in csv.DictReader(io.StringIO(expected))
    ]

    # Only the Windows member can run this, so it is killed in the middle.
    long = ["train", "penguins", "--target", "island", "--name", "long"]
    training = first.start(*long, "--require-label", "windows", name="long")
    until(
        lambda: (
            "long" in first.run("training", "ls")
            and first.json("training", "show", "long")["state"] == "running"
        )
    )
    windows.kill()
    assert first.json("training", "show", "long")["state"] in ("queued", "running")
    first.run("dataset", "add", "--example", "houses")
    windows.serve("up", "--label", "windows")
    assert training.wait(600) == 0, first.read("long.err")
    alone.run("dataset", "add", "--example", "penguins")
    assert digests(windows.json("training", "show", "long")) == digests(alone.json(*long))

    first.run("cluster", "wait", "--nodes", "3", "--timeout", "5m")
    first.kill()
    second.kill()
    assert windows.run("predict", "m", "penguins") == expected
    assert windows.json("dataset", "show", "houses")["rows"] == 546
