"""Installs the archives and the wheel in dist/release outside the checkout, and uses them without Rust."""

import hashlib
import pathlib
import shutil
import subprocess
import sys
import tempfile
import venv

from try_program import run, train_and_predict

RELEASE = pathlib.Path(__file__).resolve().parents[2] / "dist/release"
SUFFIX, SCRIPTS = (".exe", "Scripts") if sys.platform == "win32" else ("", "bin")
FROM_PYTHON = """
import dml._native
with dml.local() as cluster:
    training = cluster.train([{"x": x, "y": 2 * x} for x in range(20)], "y", "linear").wait()
    print(dml.__version__, round(training.best.predict([{"x": 50}])[0]["prediction"]))
"""

files = sorted(file for file in RELEASE.iterdir() if file.name != "SHA256SUMS")
checksums = [f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}" for file in files]
assert (RELEASE / "SHA256SUMS").read_text().splitlines() == checksums
[wheel] = RELEASE.glob("dml_cluster-*.whl")
version = wheel.name.split("-")[1]
assert "-cp310-abi3-" in wheel.name, wheel
assert "manylinux" in wheel.name or sys.platform != "linux", wheel
assert (RELEASE / f"dml_client-{version}-py3-none-any.whl").exists()

with tempfile.TemporaryDirectory() as scratch:
    work = pathlib.Path(scratch)
    for archive in RELEASE.glob(f"dml-{version}-*"):
        shutil.unpack_archive(archive, work)
    unpacked = sorted(work.iterdir())
    assert len(unpacked) == (2 if sys.platform == "linux" else 1), unpacked
    for directory in unpacked:
        for program in ("dml", "db", "worker"):
            assert run(work, directory / program, "--version").split() == [program, version]

    venv.create(work / "venv", with_pip=True)
    scripts = work / "venv" / SCRIPTS
    subprocess.run([scripts / "pip", "install", "--quiet", "--no-deps", wheel], check=True)
    assert run(work, scripts / "python", "-c", FROM_PYTHON).split() == [version, "100"]

    programs = [directory / f"dml{SUFFIX}" for directory in (scripts, *unpacked)]
    if sys.platform == "linux":
        assert programs[0].read_bytes() == programs[1].read_bytes(), "the wheel has another build"
    [digest] = {train_and_predict(program) for program in programs}
print(f"{len(programs)} installations train the same model, {digest}")
