"""The choice of the worker that gets a request.

A stopped process accepts connections and never responds, and a slow request looks the same. The client
therefore sends hedged health probes, and sends the request itself only to the worker that responds first.
"""

from __future__ import annotations

import queue
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass

HEDGE_DELAY = 0.5
"""Seconds without a response to a probe after which the next worker is probed as well."""

RESPONSIVE_TTL = 1.0
"""Seconds after a worker's latest response during which it gets requests without a probe."""

SILENT_TTL = 10.0
"""Seconds after a failed probe during which a worker is not asked to confirm a 404."""

PROBE_TIMEOUTS = {None: 20.0, 503: 5.0, 404: 1.0}
"""Timeout of a probe in seconds, by the status with which another worker has already responded."""


@dataclass(eq=False)
class Endpoint:
    """A worker's address, and the time of its latest response or failure to respond."""

    tls: bool
    host: str
    port: int
    prefix: str = ""
    fallback_port: int | None = None
    """The port to try if `port` is closed, until one of them has been chosen."""
    responded_at: float | None = None
    silent_at: float | None = None

    def record_response(self) -> None:
        self.responded_at = time.monotonic()
        self.silent_at = None

    def record_silence(self) -> None:
        self.responded_at = None
        self.silent_at = time.monotonic()


class Candidates:
    """The workers that one request has not tried yet. Silent workers come last."""

    def __init__(self, workers: Iterable[Endpoint], probe: Callable[[Endpoint, float], None]) -> None:
        self._workers = sorted(workers, key=lambda worker: worker.silent_at is not None)
        self._probe = probe
        self.failures: list[str] = []

    def record_failure(self, worker: Endpoint, error: Exception) -> None:
        self.failures.append(f"{worker.host}:{worker.port}: {str(error) or type(error).__name__}")
        if isinstance(error, ConnectionRefusedError):
            # A refusal costs no time, so the worker keeps its place in the order.
            worker.responded_at = None
        else:
            worker.record_silence()

    def take(self, timeout: float, status: int | None) -> Endpoint | None:
        """Removes and returns the next worker to try. `status` is that of an earlier response, if any."""
        if status is None and len(self._workers) == 1:
            return self._workers.pop()
        if status == 404:
            self._workers = [each for each in self._workers if not _is_within(each.silent_at, SILENT_TTL)]
        return self._take_responsive(min(timeout, PROBE_TIMEOUTS[status]))

    def _take_responsive(self, timeout: float) -> Endpoint | None:
        """Probes one worker after another, whenever a probe fails or the hedge delay passes."""
        outcomes: queue.SimpleQueue[tuple[Endpoint, Exception | None]] = queue.SimpleQueue()

        def probe(worker: Endpoint) -> None:
            try:
                self._probe(worker, timeout)
            except Exception as error:
                outcomes.put((worker, error))
            else:
                outcomes.put((worker, None))

        unprobed = list(self._workers)
        while self._workers:
            if unprobed:
                worker = unprobed.pop(0)
                if _is_within(worker.responded_at, RESPONSIVE_TTL):
                    outcomes.put((worker, None))
                else:
                    # A daemon thread, so that a probe of a stopped worker does not delay the program's exit.
                    threading.Thread(target=probe, args=(worker,), daemon=True).start()
            try:
                worker, error = outcomes.get(timeout=HEDGE_DELAY if unprobed else None)
            except queue.Empty:
                continue
            position = self._workers.index(worker)
            del self._workers[position]
            if error is not None:
                self.record_failure(worker, error)
                continue
            # The workers before this one were probed earlier and still have not responded.
            overtaken = self._workers[:position]
            for each in overtaken:
                each.record_silence()
            self._workers = self._workers[position:] + overtaken
            return worker
        return None


def _is_within(moment: float | None, seconds: float) -> bool:
    return moment is not None and time.monotonic() - moment < seconds
