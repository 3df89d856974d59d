"""A pytest plugin for runs with unpinned packages, in which skl2onnx may not support scikit-learn yet."""

import importlib

import pytest


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call():
    try:
        return (yield)
    except (ImportError, pytest.fail.Exception) as failure:
        # `pytest.warns` replaces the error with a failure of its own.
        if isinstance(failure, ImportError) or isinstance(failure.__context__, ImportError):
            try:
                importlib.import_module("skl2onnx")
            except ImportError as error:
                pytest.xfail(f"skl2onnx cannot be imported: {error}")
        raise
