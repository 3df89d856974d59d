"""The build backend refuses what it cannot build, before it starts any program."""

import importlib
import sysconfig
from pathlib import Path

import pytest

WHEEL_HOOKS = ["prepare_metadata_for_build_wheel", "build_wheel"]


@pytest.fixture
def backend(monkeypatch, tmp_path):
    """The backend in an empty directory, with no program on the PATH."""
    monkeypatch.syspath_prepend(Path(__file__).resolve().parents[2] / "deploy")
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
