"""The choice among several workers, tested with stub servers on the loopback interface."""

import socket
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import dml
import pytest
from dml._http import Workers


@pytest.fixture
def stopped():
    """A socket whose connections the kernel completes and nothing serves, as for a stopped process."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener


@pytest.fixture
def healthy():
    """A stub worker's address, and the log of its requests."""
    requests = []

    class Worker(BaseHTTPRequestHandler):
        def do_GET(self):
            requests.append(f"{self.command} {self.path}")
            self.rfile.read(int(self.headers.get("content-length", 0)))
            if self.path == "/busy" and len(requests) == 1:
                self.send_response(503)
                self.send_header("Retry-After", "0")
            else:
                self.send_response(404 if self.path == "/absent" else 200)
            self.end_headers()
            self.wfile.write(b"7")

        do_POST = do_GET

        def log_message(self, *_):
            pass

    with HTTPServer(("127.0.0.1", 0), Worker) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"127.0.0.1:{server.server_port}", requests
        server.shutdown()


def test_a_busy_worker_is_asked_again(healthy):
    address, requests = healthy
    assert Workers(address, None, None, 60).json("POST", "/busy", {}) == 7
    assert requests == ["POST /busy"] * 2


def address_of(listener):
    return f"127.0.0.1:{listener.getsockname()[1]}"


def received(listener):
    """Returns the request line of each connection that is waiting at the listener."""
    listener.setblocking(False)
    lines = []
    while True:
        try:
            connection, _ = listener.accept()
        except BlockingIOError:
            return lines
        with connection:
            connection.setblocking(True)
            lines.append(connection.recv(4096).split(b" HTTP")[0].decode())


def test_a_stopped_first_worker_gets_one_probe_and_no_request(stopped, healthy):
    address, requests = healthy
    workers = Workers([address_of(stopped), address], None, None, 60)
    assert [workers.json("POST", "/work", {}) for _ in range(2)] == [7, 7]
    assert requests.count("POST /work") == 2
    assert received(stopped) == ["GET /healthz"]


def test_a_stopped_worker_is_probed_once_for_lookups_that_find_nothing(stopped, healthy):
    workers = Workers([healthy[0], address_of(stopped)], None, None, 60)
    for _ in range(2):
        with pytest.raises(dml.Problem) as raised:
            workers.json("GET", "/absent")
        assert raised.value.status == 404
    assert received(stopped) == ["GET /healthz"]


def test_the_error_names_every_silent_worker(stopped):
    with pytest.raises(dml.NoAnswer) as raised:
        Workers([address_of(stopped)] * 2, None, None, 0.1).json("GET", "/work")
    assert str(raised.value).count(f"{address_of(stopped)}: timed out") == 2


def test_a_single_worker_is_not_probed(healthy):
    address, requests = healthy
    assert Workers(address, None, None, 60).json("GET", "/work") == 7
    assert requests == ["GET /work"]
