"""The build backend refuses what it cannot build, and shares its build with `cargo build`."""

import importlib
import subprocess
import sysconfig
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
WHEEL_HOOKS = ["prepare_metadata_for_build_wheel", "build_wheel"]


@pytest.fixture
def backend(monkeypatch, tmp_path):
    """The backend in an empty directory, with no program on the PATH."""
    monkeypatch.syspath_prepend(ROOT / "deploy")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))
    return importlib.import_module("wheel_backend")


@pytest.mark.parametrize("hook", WHEEL_HOOKS)
def test_a_wheel_needs_rust(backend, hook):
    with pytest.raises(SystemExit, match="needs Rust"):
        getattr(backend, hook)("out")


@pytest.mark.parametrize("hook", WHEEL_HOOKS)
def test_free_threaded_python_is_refused(backend, monkeypatch, hook):
    monkeypatch.setitem(sysconfig.get_config_vars(), "Py_GIL_DISABLED", 1)
    with pytest.raises(SystemExit, match="free-threaded Python: install dml-client"):
        getattr(backend, hook)("out")


def test_a_source_distribution_needs_a_clone(backend):
    with pytest.raises(SystemExit, match="from a git clone"):
        backend.build_sdist("out")


def resolved_features(*options):
    command = ["cargo", "tree", "--locked", "--edges=normal,build", "--prefix=none", "--format={p} {f}"]
    tree = subprocess.check_output([*command, *options], cwd=ROOT, text=True)
    return {line.removesuffix(" (*)") for line in tree.splitlines() if line}


def test_a_wheel_compiles_each_crate_as_cargo_build_does(monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "deploy")
    features = importlib.import_module("wheel_backend").WORKSPACE_FEATURES
    program = resolved_features("-p", "dml", *features)
    assert program - resolved_features() == set()
    assert program - resolved_features("-p", "dml", "-p", "dml-python", *features) == set()
