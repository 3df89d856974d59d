"""A slow network between processes on one machine, made of a relay in front of each."""

import queue
import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress

HOST = "127.0.0.1"
CONNECT_ATTEMPTS = 1000
# The time for which a sender may be ahead of its link.
BUFFER_SECONDS = 0.005


def free_port() -> int:
    with socket.create_server((HOST, 0)) as listener:
        return int(listener.getsockname()[1])


def spawn(function: Callable[..., None], *arguments: object) -> None:
    threading.Thread(target=function, args=arguments, daemon=True).start()


class Wire:
    """One direction of a machine's link, which all of its connections share."""

    def __init__(self, delay_seconds: float, bytes_per_second: float) -> None:
        self.delay_seconds = delay_seconds
        self.bytes_per_second = bytes_per_second
        self.free_at = 0.0
        self.lock = threading.Lock()

    def send(self, size: int) -> float:
        """Waits until `size` bytes have left, and returns the time at which they arrive."""
        with self.lock:
            sent_at = self.free_at = max(self.free_at, time.perf_counter()) + size / self.bytes_per_second
        time.sleep(max(0, sent_at - time.perf_counter() - BUFFER_SECONDS))
        return sent_at + self.delay_seconds


class Relay:
    """Forwards its `port` to `target` until the process ends. TCP is slowed, and UDP (gossip) is not."""

    def __init__(self, target: int, delay_ms: float, megabits: float) -> None:
        self.target = (HOST, target)
        self.inward, self.outward = (Wire(delay_ms / 1000, megabits * 1e6 / 8) for _ in range(2))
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
            spawn(forward, server, client, self.outward)
            forward(client, server, self.inward)
            return


def forward(source: socket.socket, sink: socket.socket, wire: Wire) -> None:
    """Reads without waiting for earlier data to be delivered, so the delay does not limit bandwidth."""
    pending: queue.SimpleQueue[tuple[float, bytes] | None] = queue.SimpleQueue()
    spawn(deliver, pending, sink)
    with suppress(OSError):
        while data := source.recv(1 << 16):
            pending.put((wire.send(len(data)), data))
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
