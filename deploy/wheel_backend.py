"""The build backend (PEP 517) of `dml-cluster`, whose wheel has the program and the extension module.

maturin packages only one of the two. It builds the wheel of the program, and this adds the module.
As a script, this builds the wheel of a release in the directory that its argument names.
"""

from __future__ import annotations

import json
import pathlib
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import tempfile
from collections.abc import Mapping
from typing import Any

import maturin

# An editable installation has no module, and predicts with the program.
build_editable = maturin.build_editable

MODULE = "dml/_native.pyd" if sys.platform == "win32" else "dml/_native.abi3.so"
# These match the feature of pyo3 in clients/native/Cargo.toml.
TAGS = ["--python-tag=cp310", "--abi-tag=abi3"]
# `cargo build` enables these through tests/features. With them, it and `pip wheel .` share one build.
WORKSPACE_FEATURES = ["--features", "dml-program/otlp,tokio/io-std,tokio/test-util"]


def check_requirements() -> None:
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        sys.exit("error: dml-cluster does not support free-threaded Python: install dml-client instead")
    if not shutil.which("cargo"):
        sys.exit("error: building dml-cluster needs Rust: install it with rustup, or install a wheel")


def prepare_metadata_for_build_wheel(
    metadata_directory: str, config_settings: Mapping[str, Any] | None = None
) -> str:
    """Lets pip resolve the dependencies without compiling."""
    check_requirements()
    return maturin.prepare_metadata_for_build_wheel(metadata_directory)


def build_wheel(
    wheel_directory: str,
    config_settings: Mapping[str, Any] | None = None,
    metadata_directory: str | None = None,
) -> str:
    """Builds the wheel. The setting `profile` names a Cargo profile."""
    check_requirements()
    profile = (config_settings or {}).get("profile", "release")
    # A published wheel is built alone, and has only the features that it needs.
    options = ["--profile", profile, *([] if profile == "dist" else WORKSPACE_FEATURES)]
    module = build_module(options)
    with tempfile.TemporaryDirectory() as name:
        scratch = pathlib.Path(name)
        # maturin finds the program up to date, and tags the wheel with the oldest glibc that can run it.
        subprocess.run(["maturin", "build", *options, "--out", scratch], check=True)
        [plain] = scratch.glob("*.whl")
        wheel("unpack", "--dest", scratch / "unpacked", plain)
        plain.unlink()
        [content] = (scratch / "unpacked").iterdir()
        shutil.copy(module, content / MODULE)
        wheel("pack", "--dest-dir", scratch, content)
        wheel("tags", "--remove", *TAGS, *scratch.glob("*.whl"))
        [built] = scratch.glob("*.whl")
        pathlib.Path(wheel_directory).mkdir(parents=True, exist_ok=True)
        shutil.copy(built, wheel_directory)
        return built.name


def build_sdist(sdist_directory: str, config_settings: Mapping[str, Any] | None = None) -> str:
    """Archives the checkout. maturin would leave out the module, which the program does not depend on."""
    if not pathlib.Path(".git").exists():
        sys.exit("error: a source distribution is built from a git clone: here, use `pip wheel .`")
    files = subprocess.check_output(["git", "ls-files", "-z"], encoding="utf-8").split("\0")[:-1]
    with tempfile.TemporaryDirectory() as scratch:
        metadata = pathlib.Path(scratch, prepare_metadata_for_build_wheel(scratch))
        with tarfile.open(pathlib.Path(sdist_directory, f"{metadata.stem}.tar.gz"), "w:gz") as archive:
            archive.add(metadata / "METADATA", f"{metadata.stem}/PKG-INFO")
            for file in files:
                archive.add(file, f"{metadata.stem}/{file}")
    return f"{metadata.stem}.tar.gz"


def build_module(options: list[str]) -> str:
    """Returns the path of the library. With both packages selected, it shares the program's dependencies."""
    targets = ["-p", "dml", "-p", "dml-python", "--lib"]
    command = ["cargo", "build", "--locked", *options, "--message-format=json-render-diagnostics"]
    messages = map(json.loads, subprocess.check_output([*command, *targets]).splitlines())
    files = [pathlib.Path(file) for message in messages for file in message.get("filenames", ())]
    return next(
        str(file)
        for file in files
        if file.name in ("libdml_python.so", "libdml_python.dylib", "dml_python.dll")
    )


def wheel(*arguments: str | pathlib.Path) -> None:
    subprocess.run([sys.executable, "-m", "wheel", *arguments], check=True)


if __name__ == "__main__":
    build_wheel(sys.argv[1], {"profile": "dist"})
