"""Records the interfaces of a release, and the digests of all fixtures. See README.md."""

from __future__ import annotations

import argparse
import gzip
import hashlib
import os
import re
import shutil
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
RELEASES = HERE / "release"


def write_help(programs: Path, out: Path, program: str, *words: str) -> None:
    environment = {**os.environ, "NO_COLOR": "1", "COLUMNS": "120"}
    text = subprocess.check_output([programs / program, *words, "--help"], env=environment, text=True)
    (out / f"{'.'.join([program, *words])}.txt").write_text(text)
    for section in re.findall(r"(?ims)commands:$(.*?)^$", text):
        for command in re.findall(r"(?m)^  (?!help\b)([a-z][\w-]*)", section):
            write_help(programs, out, program, *words, command)


def openapi(programs: Path) -> bytes:
    with tempfile.TemporaryDirectory() as data:
        command = [str(programs / "dml"), "--data", data, "up", "--listen", "127.0.0.1:0"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as node:
            try:
                assert node.stdout
                urls = (url for line in node.stdout for url in re.findall(r"http://[\d.:]+", line))
                with urllib.request.urlopen(f"{next(urls)}/openapi.json") as response:
                    return bytes(response.read())
            finally:
                node.kill()


def error_codes(page: str) -> Iterator[str]:
    """Yields a line for each code in the reference, with its statuses."""
    for code, statuses in sorted(set(re.findall(r"(?m)^\| `([a-z0-9-]+)` \| (\d{3}[^|]*)\|", page))):
        yield " ".join([code, *re.findall(r"\d{3}", statuses)]) + "\n"


def metrics(page: str, heading: str) -> Iterator[str]:
    """Yields a line for the type and for each label of the metrics under a heading of the reference."""
    section = page.split(f"## {heading}\n")[1].split("\n#")[0]
    for names, kind in re.findall(r"(?m)^\| (`.*?`) \| (counter|gauge|histogram) \|", section):
        for name, labels in re.findall(r"`(\w+)(?:\{(.*?)\})?`", names):
            yield f"{name} {kind}\n"
            yield from (f"{name} {label}=\n" for label in re.findall(r"\w+", labels))


def label_values(program: str) -> list[str]:
    """Returns the lines of the current list that name a label's value, which the reference lacks."""
    lists = (file.read_text() for file in RELEASES.glob(f"*/interfaces/metrics-{program}.txt"))
    return [line for text in lists for line in text.splitlines(keepends=True) if '="' in line]


def write_lists(commit: str, out: Path) -> None:
    def page(name: str) -> str:
        command = ["git", "show", f"{commit}:docs/reference/{name}.md"]
        return subprocess.check_output(command, cwd=HERE, text=True)

    (out / "error-codes.txt").write_text("".join(error_codes(page("errors"))))
    reference = page("metrics")
    for program, heading in (("db", "Db nodes"), ("worker", "Workers")):
        lines = {*metrics(reference, "All nodes"), *metrics(reference, heading), *label_values(program)}
        (out / f"metrics-{program}.txt").write_text("".join(sorted(lines)))


def write_checksums() -> None:
    files = sorted(file for file in RELEASES.glob("*/**/[!.]*") if file.is_file())
    digests = {file.relative_to(RELEASES): hashlib.sha256(file.read_bytes()).hexdigest() for file in files}
    (RELEASES / "SHA256SUMS").write_text("".join(f"{digest}  {name}\n" for name, digest in digests.items()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="a directory with the latest release's programs")
    programs = parser.parse_args().programs.resolve()
    version, commit = (HERE / "releases.txt").read_text().split()[-2:]
    out = RELEASES / version / "interfaces"
    (out / "help").mkdir(parents=True)
    for program in ("dml", "db", "worker"):
        write_help(programs, out / "help", program)
    (out / "openapi.json.gz").write_bytes(gzip.compress(openapi(programs), mtime=0))
    write_lists(commit, out)
    for earlier in set(RELEASES.glob("*/interfaces")) - {out}:
        shutil.rmtree(earlier)
    write_checksums()


if __name__ == "__main__":
    main()
