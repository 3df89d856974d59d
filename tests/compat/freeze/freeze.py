"""Freezes the interfaces of a release in tests/compat/release/VERSION. See tests/compat/README.md."""

from __future__ import annotations

import argparse
import os
import pathlib
import re
import shutil
import subprocess
from collections.abc import Iterator

import consumer
import unfinished
from rustdoc import Api, Crate

RELEASES = pathlib.Path(__file__).resolve().parents[1] / "release"
# The stable crates. The consumer names an item by the first one that exports it.
NESTED = ["dml_net_protocol", "dml_net_transport", "dml_net_db", "dml_net_client"]
CRATES = ["dml_core", "dml_store", "dml_compute", "dml_net", *NESTED, "dml"]
# The examples and Python tests, and the files that they read.
COPIED = [
    "examples/*.rs",
    "examples/*.ipynb",
    "dml-*/examples/*.rs",
    "dml-core/tests/**/membership/world.rs",
    "clients/python/README.md",
    "clients/python/tests/*.py",
    "data/README.md",
    "data/*.csv",
    "data/**/*.json",
]
# These tests read the fixtures of all releases, or the current docstrings, so copies would only repeat them.
NOT_COPIED = {"test_released_pickles.py", "test_reference.py"}


def write(file: pathlib.Path, text: str) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)


def code_blocks(markdown: str) -> list[str]:
    return re.findall(r"(?ms)^```.*?^```$", markdown)


def with_tables_of(version: str, block: str) -> str:
    """Makes a doc example read a release's copy of `data/`, from the directory of this suite."""
    block = re.sub(r"(?m)^# std::env::set_current_dir\(.*\n", "", block)
    return re.sub(r'"(release/[\d.]+/)?data/', f'"release/{version}/data/', block)


def freeze_rust(documents: pathlib.Path, out: pathlib.Path) -> None:
    crates = [Crate(documents / f"{name}.json") for name in CRATES]
    parts = [Crate(file) for file in sorted(documents.glob("dml_*.json")) if file.stem not in CRATES]
    api = Api(crates, parts)
    # The code of earlier releases is still compiled, so only what differs from it is frozen.
    lines = {line for file in RELEASES.glob("**/api/*.rs") for line in file.read_text().splitlines()}
    for name in CRATES:
        write(out / f"api/{name}.rs", consumer.generate(api, name, lines))
    modules = "".join(f"mod {name};\n" for name in sorted(CRATES))
    write(out / "api/mod.rs", f"#![allow(warnings)]\n\n{modules}")

    items = (item for crate in crates for item in crate.document["index"].values() if item["crate_id"] == 0)
    blocks = {block for item in items for block in code_blocks(item["docs"] or "")}
    blocks = {with_tables_of(out.name, block) for block in blocks}
    for file in RELEASES.glob("*/doctests.md"):
        blocks -= {with_tables_of(out.name, block) for block in code_blocks(file.read_text())}
    rust = (block for block in sorted(blocks) if re.match(r"```(rust|no_run)?\n", block))
    write(out / "doctests.md", "\n\n".join(rust) + "\n")


def freeze_sources(checkout: pathlib.Path, out: pathlib.Path) -> None:
    files = [file for pattern in COPIED for file in checkout.glob(pattern) if file.name not in NOT_COPIED]
    tests = "".join(file.read_text() for file in files if file.suffix == ".py")
    files += [checkout / page for page in re.findall(r'"(docs/[\w/-]+\.md)"', tests)]
    for file in files:
        copy = out / file.relative_to(checkout)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, copy)

    pages = [checkout / f"docs/{page}.md" for page in ("reference", "reference/errors", "reference/metrics")]
    reference = "\n".join(page.read_text() for page in pages if page.exists())
    rows = sorted(set(re.findall(r"(?m)^\| `([a-z0-9-]+)` \| (\d{3}[^|]*)\|", reference)))
    codes = (" ".join([code, *re.findall(r"\d{3}", statuses)]) + "\n" for code, statuses in rows)
    write(out / "fixtures/error-codes.txt", "".join(codes))
    for program, heading in (("db", "Db nodes"), ("worker", "Workers")):
        lines = sorted([*metrics(reference, "All nodes"), *metrics(reference, heading)])
        write(out / f"fixtures/metrics-{program}.txt", "".join(lines))


def metrics(reference: str, heading: str) -> Iterator[str]:
    """Gives a line for the type and for each label of the metrics under a heading of the reference."""
    section = reference.split("# Metrics\n")[1].split(f"## {heading}\n")[1].split("\n#")[0]
    for names, type in re.findall(r"(?m)^\| (`.*?`) \| (counter|gauge|histogram) \|", section):
        for name, labels in re.findall(r"`(\w+)(?:\{(.*?)\})?`", names):
            yield f"{name} {type}\n"
            yield from (f"{name} {label}=\n" for label in re.findall(r"\w+", labels))


def freeze_help(programs: pathlib.Path, out: pathlib.Path, program: str, *words: str) -> None:
    environment = {**os.environ, "NO_COLOR": "1", "COLUMNS": "120"}
    text = subprocess.check_output([programs / program, *words, "--help"], env=environment, text=True)
    write(out / f"fixtures/help/{'.'.join([program, *words])}.txt", text)
    for section in re.findall(r"(?ims)commands:$(.*?)^$", text):
        for command in re.findall(r"(?m)^  (?!help\b)([a-z][\w-]*)", section):
            freeze_help(programs, out, program, *words, command)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("version")
    parser.add_argument("checkout", type=pathlib.Path, help="a checkout of the release, which is built")
    arguments = parser.parse_args()
    out = RELEASES / arguments.version
    if (out / "api").exists():
        parser.error(f"release {arguments.version} is already frozen")
    checkout = arguments.checkout.resolve()
    target = checkout / "target"

    def cargo(*command: str, **variables: str) -> None:
        options = ["--locked", "--workspace", "--target-dir", str(target)]
        subprocess.run(["cargo", *command, *options], cwd=checkout, env=os.environ | variables, check=True)

    flags = "-Z unstable-options --output-format json --document-hidden-items"
    cargo("doc", "--no-deps", "--all-features", RUSTC_BOOTSTRAP="1", RUSTDOCFLAGS=flags)
    cargo("build", "--bins")
    freeze_rust(target / "doc", out)
    freeze_sources(checkout, out)
    for program in ("dml", "db", "worker"):
        freeze_help(target / "debug", out, program)
    if not (out / "fixtures/unfinished.tar.gz").exists():
        unfinished.record(target / "debug", out / "fixtures")


if __name__ == "__main__":
    main()
