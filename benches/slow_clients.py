#!/usr/bin/env python3
"""How long a request takes beside 1,000 connections on which half of a head was sent.

cargo build --release && benches/slow_clients.py [PROGRAM]
"""

import http.client
import pathlib
import socket
import statistics
import subprocess
import sys
import tempfile
import time

PORT, HALF_OPEN = 17399, 1000
program = sys.argv[1] if len(sys.argv) > 1 else pathlib.Path(__file__).parent.parent / "target/release/dml"


def ask():
    """In milliseconds, with a connection of its own."""
    start = time.perf_counter()
    connection = http.client.HTTPConnection("127.0.0.1", PORT, timeout=5)
    connection.request("GET", "/v1/datasets")
    connection.getresponse().read()
    connection.close()
    return (time.perf_counter() - start) * 1e3


def report(what):
    times = [ask() for _ in range(200)]
    print(f"{what}: median {statistics.median(times):.1f} ms, at most {max(times):.1f} ms")


with tempfile.TemporaryDirectory() as directory:
    command = [program, "--data", f"{directory}/data", "up", "--listen", f"127.0.0.1:{PORT}"]
    server = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        for _ in range(100):
            try:
                ask()
                break
            except OSError:
                time.sleep(0.05)
        report("alone")
        clients = [socket.create_connection(("127.0.0.1", PORT)) for _ in range(HALF_OPEN)]
        for client in clients:
            client.sendall(b"GET /v1/datasets HTTP/1.1\r\nhost: loc")
        report(f"beside {HALF_OPEN} half-open connections")
    finally:
        server.kill()
        server.wait()
