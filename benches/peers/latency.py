"""A delay between processes on one machine, by netem in a new network namespace or else by relays."""

import queue
import socket
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import suppress

HOST = "127.0.0.1"
CONNECT_ATTEMPTS = 1000


def in_namespace(netem_ms: float | None) -> list[str]:
    """Returns a command prefix for a new network namespace, with this round-trip time if one is given."""
    steps = ["ip link set lo up"]
    if netem_ms is not None:
        steps.append(f"tc qdisc add dev lo root netem delay {netem_ms / 2}ms limit 100000")
    return ["unshare", "--map-root-user", "--net", "sh", "-c", " && ".join([*steps, 'exec "$@"']), "sh"]


def is_supported(prefix: list[str]) -> bool:
    try:
        return subprocess.run([*prefix, "true"], capture_output=True).returncode == 0
    except FileNotFoundError:
        return False


def free_port() -> int:
    with socket.create_server((HOST, 0)) as listener:
        return int(listener.getsockname()[1])


def spawn(function: Callable[..., None], *arguments: object) -> None:
    threading.Thread(target=function, args=arguments, daemon=True).start()


class Relay:
    """Forwards its `port` to `target` until the process ends. TCP is delayed, and UDP (gossip) is not."""

    def __init__(self, target: int, round_trip_ms: float) -> None:
        self.target = (HOST, target)
        self.delay = round_trip_ms / 2000
        self.bytes = 0
        # The number of times that a client sent data after it had received some.
        self.round_trips = 0
        listener = socket.create_server((HOST, 0))
        self.port: int = listener.getsockname()[1]
        datagrams = socket.socket(type=socket.SOCK_DGRAM)
        datagrams.bind((HOST, self.port))
        spawn(self.accept, listener)
        spawn(self.forward_datagrams, datagrams)

    def forward_datagrams(self, front: socket.socket) -> None:
        def respond(back: socket.socket, client: tuple[str, int]) -> None:
            while True:
                front.sendto(back.recv(1 << 16), client)

        backs: dict[tuple[str, int], socket.socket] = {}
        while True:
            data, client = front.recvfrom(1 << 16)
            if client not in backs:
                backs[client] = socket.socket(type=socket.SOCK_DGRAM)
                backs[client].bind((HOST, 0))
                spawn(respond, backs[client], client)
            backs[client].sendto(data, self.target)

    def accept(self, listener: socket.socket) -> None:
        while True:
            spawn(self.serve, listener.accept()[0])

    def serve(self, client: socket.socket) -> None:
        # The client cannot tell that the target is not listening yet, so the relay retries for it.
        for _ in range(CONNECT_ATTEMPTS):
            try:
                server = socket.create_connection(self.target)
            except ConnectionRefusedError:
                time.sleep(0.02)
                continue
            has_response = threading.Event()
            spawn(self.receive, server, client, has_response, False)
            self.receive(client, server, has_response, True)
            return

    def receive(
        self, source: socket.socket, sink: socket.socket, has_response: threading.Event, is_client: bool
    ) -> None:
        """Reads without waiting for earlier data to be delivered, so the delay does not limit bandwidth."""
        pending: queue.SimpleQueue[tuple[float, bytes] | None] = queue.SimpleQueue()
        spawn(deliver, pending, sink)
        with suppress(OSError):
            while data := source.recv(1 << 20):
                self.bytes += len(data)
                if not is_client:
                    has_response.set()
                elif has_response.is_set():
                    has_response.clear()
                    self.round_trips += 1
                pending.put((time.perf_counter() + self.delay, data))
        pending.put(None)


def deliver(pending: queue.SimpleQueue[tuple[float, bytes] | None], sink: socket.socket) -> None:
    with suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while item := pending.get():
            due, data = item
            if (wait := due - time.perf_counter()) > 0:
                time.sleep(wait)
            sink.sendall(data)
        sink.shutdown(socket.SHUT_WR)
