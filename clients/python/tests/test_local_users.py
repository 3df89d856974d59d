"""Which users of the machine an embedded cluster admits."""

import os
import pathlib
import pickle
import subprocess
import urllib.request

import dml
import pytest

OWNER = 60001
OTHER = 60002

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")


def status(cluster: dml.LocalCluster, user: int) -> int:
    command = ["curl", "-qs", "-o/dev/null", "-w%{http_code}", f"{cluster.url}/v1/datasets"]
    return int(subprocess.check_output(command, user=user, cwd="/", env={"PATH": os.defpath}))


def start_through(prefix: str, directory: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    wrapper = directory / "dml"
    wrapper.write_text(f'#!/bin/sh\nexec {prefix} "{dml._program.find()}" "$@"\n')
    wrapper.chmod(0o755)
    monkeypatch.setenv("DML_PROGRAM", str(wrapper))


@needs_root
@pytest.mark.filterwarnings("error::dml.DMLWarning")
def test_only_the_owner_and_root_are_admitted(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The capability lets that user read the program and the launcher.
    as_owner = f"setpriv --reuid={OWNER} --inh-caps=+dac_override --ambient-caps=+dac_override"
    start_through(as_owner, tmp_path, monkeypatch)
    with dml.local() as cluster:
        assert [status(cluster, user) for user in (OWNER, 0, OTHER)] == [200, 200, 403]
    with dml.local(options=["--local-users", "all"]) as cluster:
        assert status(cluster, OTHER) == 200


@needs_root
def test_an_attached_cluster_refuses_other_users_too(tmp_path: pathlib.Path) -> None:
    with dml.local(tmp_path, workers=2), dml.local(tmp_path) as attached:
        assert [status(attached, user) for user in (0, OTHER)] == [200, 403]


@pytest.mark.parametrize("platform", ["linux", "darwin"])
def test_a_program_that_admits_everyone_is_reported(
    platform: str, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    start_through("env -u DML_LOCAL_USERS", tmp_path, monkeypatch)
    monkeypatch.setattr("sys.platform", platform)
    with pytest.warns(dml.DMLWarning, match="every user of this machine"):
        dml.local().close()


@pytest.mark.filterwarnings("error::dml.DMLWarning")
def test_a_secret_url_admits_any_client_that_has_it(tmp_path: pathlib.Path) -> None:
    table = tmp_path / "table.csv"
    table.write_text("x,y\n" + "".join(f"{x},{2 * x}\n" for x in range(50)))
    with dml.local(options=["--local-users=secret-url"]) as cluster:
        assert cluster.train(table, "y", "decision_tree").wait(120).best is not None
        assert pickle.loads(pickle.dumps(cluster)).nodes()
        with urllib.request.urlopen(f"{cluster.url}/v1/datasets") as response:
            assert b'"rows":50' in response.read()
        with pytest.raises(dml.Problem, match="only the user who started it"):
            dml.Cluster(cluster.url.rpartition("/")[0]).nodes()


@pytest.mark.parametrize(("options", "is_allowed"), [([], True), (["--local-users=all"], False)])
def test_windows_allows_the_interpreter_only_in_a_private_cluster(
    options: list[str], is_allowed: bool, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.platform", "win32")
    with dml.local(tmp_path, options=options):
        assert ("python3" in (tmp_path / "endpoint/holder.json").read_text()) == is_allowed
