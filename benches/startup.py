"""The time of a lone `dml dataset ls` on an existing data directory, in several builds.

    python3 benches/startup.py NEW/dml OLD/dml

The builds take turns, so that a change in the machine's load affects them alike.
"""

import statistics
import subprocess
import sys
import tempfile
import time

ROUNDS = 200


def milliseconds(program: str, data: str, *arguments: str) -> float:
    """Returns the time from the start of a command to its exit."""
    start = time.perf_counter()
    subprocess.run([program, "--data", data, *arguments], check=True, capture_output=True)
    return (time.perf_counter() - start) * 1000


def main(programs: list[str]) -> None:
    """Prints the median and the minimum of each program."""
    with tempfile.TemporaryDirectory() as directory:
        times: list[list[float]] = [[] for _ in programs]
        for n, program in enumerate(programs):
            milliseconds(program, f"{directory}/{n}", "dataset", "add", "--example", "penguins")
        for _ in range(ROUNDS):
            for n, program in enumerate(programs):
                times[n].append(milliseconds(program, f"{directory}/{n}", "dataset", "ls"))
    for program, samples in zip(programs, times, strict=True):
        print(f"{program}: median {statistics.median(samples):.1f} ms, minimum {min(samples):.1f} ms")


if __name__ == "__main__":
    main(sys.argv[1:])
