"""Times flows of trivial tasks on the server at PREFECT_API_URL, and prints the seconds as JSON."""

import json
import sys
import time

from prefect import flow, task


@task
def increment(value: int) -> int:
    return value + 1


@flow
def chain(length: int) -> int:
    value = 0
    for _ in range(length):
        value = increment(value)
    return value


@flow
def fan_out(width: int) -> int:
    return len(increment.map(list(range(width))).result())


def main() -> None:
    length, width, repeats = map(int, sys.argv[1:])
    seconds: dict[str, list[float]] = {"chain": [], "fan-out": []}
    for name, function, size in [("chain", chain, length), ("fan-out", fan_out, width)]:
        # The first run warms up both sides and is not counted.
        for _ in range(repeats + 1):
            started = time.perf_counter()
            assert function(size) == size
            seconds[name].append(time.perf_counter() - started)
    print(json.dumps({name: times[1:] for name, times in seconds.items()}))


if __name__ == "__main__":
    main()
