"""Measures workflows, with one server at a time, in the current directory. See run.sh."""

import argparse
import contextlib
import datetime
import json
import os
import signal
import socket
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from importlib.metadata import version
from pathlib import Path
from statistics import median
from typing import Any

import httpx

PARTS = ["steps", "trigger", "history"]


def free_port() -> str:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return str(probe.getsockname()[1])


def environment(**variables: str) -> dict[str, str]:
    """Returns the environment without the caller's settings, which could name other servers."""
    prefixes = ("DML_", "PREFECT_", "OTEL_")
    return {name: value for name, value in os.environ.items() if not name.startswith(prefixes)} | variables


@contextlib.contextmanager
def serve(command: list[str], port: str, probe: str, **variables: str) -> Iterator[httpx.Client]:
    """Runs a server until the block ends, and yields a client once the path `probe` responds."""
    log = Path(f"server-{port}.log")
    with log.open("w") as file:
        settings = environment(**variables)
        process = subprocess.Popen(command, stdout=file, stderr=file, env=settings, start_new_session=True)
    try:
        with httpx.Client(base_url=f"http://127.0.0.1:{port}", timeout=330, trust_env=False) as client:
            deadline = time.monotonic() + 300
            while not is_ready(client, probe):
                if process.poll() is not None or time.monotonic() > deadline:
                    sys.exit(f"{command[0]} did not start:\n{log.read_text()}")
                time.sleep(0.1)
            yield client
    finally:
        # The group contains only this server and its children.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def is_ready(client: httpx.Client, probe: str) -> bool:
    with contextlib.suppress(httpx.TransportError):
        return bool(client.get(probe).is_success)
    return False


def dml_up(programs: Path, data: str) -> contextlib.AbstractContextManager[httpx.Client]:
    port = free_port()
    command = [str(programs / "dml"), "--data", data, "up", "--listen", f"127.0.0.1:{port}"]
    return serve(command, port, "/readyz")


def call(client: httpx.Client, path: str, body: dict[str, Any] | None = None) -> dict[str, Any]:
    """Sends a GET, or a POST if there is a body. A 503 is reported, and the request is repeated."""
    headers = {"idempotency-key": str(uuid.uuid4())}
    for _ in range(10):
        response = client.get(path) if body is None else client.post(path, json=body, headers=headers)
        if response.status_code != 503:
            break
        print(f"{path}: 503 {response.json()['code']} after {response.elapsed.total_seconds():.1f} s")
    if not response.is_success:
        sys.exit(f"{path}: {response.text}")
    return dict(response.json())


def apply(client: httpx.Client, name: str, is_paused: bool = False, **definition: object) -> None:
    call(client, "/v1/workflows", {"source": json.dumps({"name": name, **definition}), "paused": is_paused})


def time_run(client: httpx.Client, workflow: str, last_step: str, expected: int) -> float:
    """Returns the seconds from the request to start a run until the client has its outputs."""
    started = time.perf_counter()
    run = call(client, "/v1/runs", {"workflow": workflow})
    run = call(client, f"/v1/runs/{run['id']}?wait=300s")
    seconds = time.perf_counter() - started
    assert run["state"] == "succeeded" and run["steps"][last_step]["outputs"]["value"] == expected, run
    return seconds


def dml_steps(options: argparse.Namespace) -> dict[str, list[float]]:
    chain: dict[str, Any] = {"s1": {"set": {"value": 1}}}
    for number in range(2, options.chain + 1):
        chain[f"s{number}"] = {"set": {"value": f"${{s{number - 1}.value + 1}}"}}
    fan_out = {
        "each": {"for_each": list(range(options.fan_out)), "set": {"value": "${item + 1}"}},
        "join": {"set": {"value": "${len(each.value)}"}},
    }
    seconds = {}
    with dml_up(options.programs, "steps") as client:
        for name, steps, size in [("chain", chain, options.chain), ("fan-out", fan_out, options.fan_out)]:
            apply(client, name, steps=steps)
            # The first run is a warm-up.
            seconds[name] = [
                time_run(client, name, list(steps)[-1], size) for _ in range(options.repeats + 1)
            ][1:]
    return seconds


def prefect_steps(options: argparse.Namespace) -> dict[str, list[float]]:
    port = free_port()
    settings = {
        "PREFECT_HOME": str(Path("prefect").resolve()),
        "PREFECT_API_URL": f"http://127.0.0.1:{port}/api",
        "PREFECT_LOGGING_LEVEL": "WARNING",
        "PREFECT_SERVER_UI_ENABLED": "false",
        "PREFECT_SERVER_ANALYTICS_ENABLED": "false",
        "PREFECT_CLOUD_ENABLE_ORCHESTRATION_TELEMETRY": "false",
        "PREFECT_TELEMETRY_ENABLE_RESOURCE_METRICS": "false",
        "DO_NOT_TRACK": "1",
        "NO_PROXY": "127.0.0.1",
        "no_proxy": "127.0.0.1",
    }
    server = [sys.executable, "-m", "prefect", "server", "start", "--host", "127.0.0.1", "--port", port]
    sizes = [str(size) for size in (options.chain, options.fan_out, options.repeats)]
    flows = [sys.executable, str(Path(__file__).with_name("prefect_flows.py")), *sizes]
    with serve(server, port, "/api/health", **settings):
        output = subprocess.run(
            flows, env=environment(**settings), stdout=subprocess.PIPE, text=True, check=True
        )
    return dict(json.loads(output.stdout.splitlines()[-1]))


def steps(options: argparse.Namespace) -> None:
    ours = dml_steps(options)
    theirs = prefect_steps(options)
    print(f"\nOne run, as the median and the range of {options.repeats}:")
    for name, size in [("chain", options.chain), ("fan-out", options.fan_out)]:
        ratio = median(theirs[name]) / median(ours[name])
        times = f"DML {spread(ours[name])}, Prefect {version('prefect')} {spread(theirs[name])}"
        print(f"  {name} of {size}: {times}, ratio {ratio:.1f}")


def spread(seconds: list[float]) -> str:
    return f"{1000 * median(seconds):.1f} ms ({1000 * min(seconds):.1f} to {1000 * max(seconds):.1f})"


def trigger(options: argparse.Namespace) -> None:
    with dml_up(options.programs, "trigger") as client:
        apply(client, "tick", trigger={"every": "2s"}, steps={"s": {"set": {"value": 1}}})
        time.sleep(2 * options.firings + 2)
        runs = call(client, "/v1/runs?workflow=tick&state=succeeded&limit=1000")["items"]
    print(f"\nDelay after the scheduled time, as the median and the range of {len(runs)} runs:")
    for label, field in [("run created", "created_ms"), ("run finished", "finished_ms")]:
        print(f"  {label}: {spread([(run[field] - run['scheduled_ms']) / 1000 for run in runs])}")


def fill(client: httpx.Client, workflows: int, runs: int) -> None:
    """Creates paused workflows, each with `runs` past runs whose only step is skipped."""
    first = datetime.date(2020, 1, 1)
    dates = {"from": str(first), "to": str(first + datetime.timedelta(days=runs - 1))}
    step = {"when": "false", "set": {"value": 1}}

    def create(number: int) -> None:
        name = f"w{number:04}"
        apply(client, name, True, keep_runs=runs, trigger={"cron": "0 3 * * *"}, steps={"s": step})
        assert len(call(client, f"/v1/workflows/{name}/backfill", dates)["runs"]) == runs

    with ThreadPoolExecutor(4) as pool:
        for done, _ in enumerate(pool.map(create, range(workflows)), 1):
            if done % 100 == 0:
                print(f"created {done} of {workflows} workflows", file=sys.stderr)
    while any(call(client, f"/v1/runs?state={state}&limit=1")["items"] for state in ["queued", "running"]):
        time.sleep(0.5)


def history(options: argparse.Namespace) -> None:
    db_port = free_port()
    port = free_port()
    address = f"127.0.0.1:{db_port}"
    db = [str(options.programs / "db"), "--data", "history", "--listen", address]
    db += ["--ledger-quota", options.ledger_quota]
    worker = [str(options.programs / "worker"), "--listen", f"127.0.0.1:{port}", "--join", address]
    with serve(db, db_port, "/healthz"), serve(worker, port, "/readyz") as client:
        started = time.perf_counter()
        fill(client, options.workflows, options.runs)
        seconds = time.perf_counter() - started
        size = call(client, "/v1/ledger")["bytes"] / 2**20
        total = options.workflows * options.runs
        print(
            f"\n{options.workflows} workflows with {total} runs: {size:.1f} MiB, created in {seconds:.0f} s."
        )
        print("Latency, as the median and the range of 20 requests:")
        name = f"w{options.workflows // 2:04}"
        run = call(client, f"/v1/runs?workflow={name}&limit=1")["items"][0]["id"]
        lists = ["/v1/workflows", "/v1/workflows?limit=1000", f"/v1/workflows/{name}", "/v1/runs"]
        lists += [f"/v1/runs?workflow={name}", "/v1/runs?state=failed", f"/v1/runs/{run}"]
        for path in [*lists, "/", "/workflows", f"/workflows/{name}", f"/runs/{run}"]:
            times = [client.get(path).raise_for_status().elapsed.total_seconds() for _ in range(20)]
            print(f"  {path.replace(run, 'ID').replace(name, 'NAME'):28} {spread(times)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory with dml, db and worker")
    parser.add_argument("--only", choices=PARTS, action="append", help="run only this part (repeatable)")
    for name, default, meaning in [
        ("chain", 20, "steps in the chain"),
        ("fan-out", 200, "items in the fan-out"),
        ("repeats", 5, "timed runs of each"),
        ("firings", 10, "scheduled runs to wait for"),
        ("workflows", 1000, "workflows in the history"),
        ("runs", 100, "past runs of each workflow"),
    ]:
        parser.add_argument(f"--{name}", type=int, default=default, help=f"{meaning} (default {default})")
    parser.add_argument("--ledger-quota", default="128", help="for the history's db node (default 128)")
    options = parser.parse_args()
    print(f"{len(os.sched_getaffinity(0))} cores", flush=True)
    for name, part in zip(PARTS, [steps, trigger, history], strict=True):
        if name in (options.only or PARTS):
            part(options)


if __name__ == "__main__":
    main()
