#!/usr/bin/env python3
"""Builds this platform's archives, wheels and images in dist/release, with their checksums.

Needs Rust, a C compiler, Python 3.11 and, on Linux, Docker. The programs are compiled once against the shared
C library, and on Linux once more against the static one. Every artifact contains one of these two builds.
The Python extension module is a shared library, so the static build has none.
"""

from __future__ import annotations

import argparse
import gzip
import hashlib
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tarfile
import tempfile
import venv
import zipfile

ROOT = pathlib.Path(__file__).resolve().parents[1]
DIST = ROOT / "dist"
OUT = DIST / "release"
IS_WINDOWS = sys.platform == "win32"
IS_LINUX = sys.platform == "linux"
PROGRAMS = [name + ".exe" * IS_WINDOWS for name in ("dml", "db", "worker")]
DOCUMENTS = ["README.md", "CHANGELOG.md", "LICENSE-APACHE", "LICENSE-MIT"]
# The program, the Dockerfile's target and the build context of each image.
IMAGES = {
    "dml": ("dml", "prebuilt", DIST),
    "dml-db": ("db", "prebuilt", DIST),
    "dml-worker": ("worker", "prebuilt", DIST),
    "dml-onnx": ("dml", "onnx-prebuilt", DIST / "onnx"),
    "dml-worker-onnx": ("worker", "onnx-prebuilt", DIST / "onnx"),
}


def run(*command: str | pathlib.Path, **variables: str) -> None:
    print("+", *command, flush=True)
    subprocess.run(command, cwd=ROOT, env=os.environ | variables, check=True)


def output(*command: str) -> str:
    return subprocess.check_output(command, cwd=ROOT, encoding="utf-8").strip()


def install_maturin(environment: pathlib.Path) -> pathlib.Path:
    """Creates a Python environment with the tested build tools, and returns its program directory."""
    venv.create(environment, with_pip=True)
    tools = environment / ("Scripts" if IS_WINDOWS else "bin")
    requirements = (ROOT / ".ci/requirements.txt").read_text().split()
    run(
        tools / "pip",
        "install",
        "--quiet",
        *(line for line in requirements if line.startswith(("maturin==", "wheel=="))),
    )
    return tools


def without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member


def write_archive(out: pathlib.Path, name: str, programs: pathlib.Path) -> None:
    files = [programs / program for program in PROGRAMS] + [ROOT / document for document in DOCUMENTS]
    if IS_WINDOWS:
        with zipfile.ZipFile(out / f"{name}.zip", "w", zipfile.ZIP_DEFLATED) as zipped:
            for file in files:
                zipped.write(file, f"{name}/{file.name}")
    else:
        with tarfile.open(out / f"{name}.tar.gz", "w:gz", compresslevel=6, dereference=True) as tar:
            for file in files:
                tar.add(file, f"{name}/{file.name}", filter=without_owner)


def write_wheels(out: pathlib.Path, tools: pathlib.Path, scratch: pathlib.Path) -> None:
    path = f"{tools}{os.pathsep}{os.environ['PATH']}"
    run(tools / "python", "-B", "deploy/wheel_backend.py", out, PATH=path)
    # setuptools writes into the source directory.
    client = shutil.copytree(ROOT / "clients/python", scratch / "client")
    run(tools / "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir", out, client)


def write_images(file: pathlib.Path, version: str, scratch: pathlib.Path) -> None:
    tags = []
    for image, (program, target, context) in IMAGES.items():
        # The manifests in deploy/ name the images without a version.
        names = [f"{image}:{version}", f"{image}:latest"]
        options = [
            f"--build-arg=PROGRAM={program}",
            f"--target={target}",
            *(f"--tag={name}" for name in names),
        ]
        label = f"--label=org.opencontainers.image.version={version}"
        run("docker", "build", "--quiet", "--file=deploy/Dockerfile", *options, label, context)
        tags += names
    run("docker", "save", "--output", scratch / "images.tar", *tags)
    with open(scratch / "images.tar", "rb") as saved, gzip.open(file, "wb", compresslevel=6) as compressed:
        shutil.copyfileobj(saved, compressed)


def write_checksums(out: pathlib.Path) -> None:
    lines = [
        f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in sorted(out.iterdir())
    ]
    (out / "SHA256SUMS").write_text("".join(lines), newline="\n")


def build(scratch: pathlib.Path, tag: str | None, with_images: bool) -> None:
    metadata = json.loads(output("cargo", "metadata", "--locked", "--no-deps", "--format-version=1"))
    [version] = [package["version"] for package in metadata["packages"] if package["name"] == "dml"]
    if tag and tag != f"v{version}":
        sys.exit(f"error: the tag is {tag}, but Cargo.toml has the version {version}")
    host = output("rustc", "--print", "host-tuple")
    programs = pathlib.Path(metadata["target_directory"], "dist")
    tools = install_maturin(scratch / "tools")
    shutil.rmtree(OUT, ignore_errors=True)
    # The files move to OUT at the end, so that a failure leaves no partial release.
    out = scratch / "release"
    out.mkdir()

    # maturin would set this itself, and then compile again.
    os.environ.setdefault("MACOSX_DEPLOYMENT_TARGET", "11.0")
    run("cargo", "build", "--locked", "--profile", "dist", "-p", "dml")
    if sys.platform == "darwin":
        run("bash", "deploy/macos-sign.sh", "sign", *(programs / program for program in PROGRAMS))
    write_archive(out, f"dml-{version}-{host}", programs)
    if IS_LINUX:
        run("deploy/dist.sh")
        write_archive(out, f"dml-{version}-{host}-static", DIST)
    if with_images:
        run("deploy/dist-onnx.sh", PROGRAMS=str(programs))
        write_images(out / f"images-{version}-{host}.tar.gz", version, scratch)
    write_wheels(out, tools, scratch)
    write_checksums(out)
    DIST.mkdir(exist_ok=True)
    shutil.move(out, OUT)


def has_docker() -> bool:
    return (
        bool(shutil.which("docker"))
        and subprocess.run(["docker", "info"], capture_output=True).returncode == 0
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--no-images", action="store_true", help="leave out the images, which need Docker")
    parser.add_argument("--tag", help="fail unless this git tag, such as v1.2.3, matches the version")
    arguments = parser.parse_args()
    if sys.version_info[:2] <= (3, 10):
        sys.exit("error: the pinned ONNX Runtime and DuckDB need Python 3.11: run this with a newer one")
    with_images = IS_LINUX and not arguments.no_images
    if with_images and not has_docker():
        sys.exit("error: the images need a running Docker engine: start one, or pass --no-images")
    try:
        with tempfile.TemporaryDirectory() as scratch:
            build(pathlib.Path(scratch), arguments.tag, with_images)
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"error: {error}")
    for file in sorted(OUT.iterdir()):
        print(f"{file.stat().st_size / 1e6:6.1f} MB  {file.relative_to(ROOT)}")


if __name__ == "__main__":
    main()
