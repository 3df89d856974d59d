"""Slow machines on one fast one. Each is a process in a control group that has a fraction of one core."""

import os
import subprocess
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from latency import HOST, Relay

CGROUPS = Path("/sys/fs/cgroup")
IS_UNIFIED = (CGROUPS / "cgroup.controllers").exists()
# A short period spreads a machine's time evenly.
PERIOD_MICROSECONDS = 10_000
ONE_THREAD = dict.fromkeys(
    ["RAYON_NUM_THREADS", "TOKIO_WORKER_THREADS", "OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS"], "1"
)


class Machine:
    """A process with one thread, which runs at full speed until it is slowed."""

    def __init__(self, site: "Site", command: Sequence[str | Path]) -> None:
        self.group = Path(tempfile.mkdtemp(prefix="dml-", dir=CGROUPS if IS_UNIFIED else CGROUPS / "cpu"))
        site.callback(self.group.rmdir)
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("DML_")}
        self.log = site.directory / f"{self.group.name}.log"
        self.process = subprocess.Popen(
            command,
            env=inherited | ONE_THREAD | {"TMPDIR": str(site.directory)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=site.enter_context(self.log.open("w")),
            text=True,
        )
        site.callback(self.stop)
        (self.group / "cgroup.procs").write_text(str(self.process.pid))

    def slow_to(self, cores: float) -> None:
        quota = round(cores * PERIOD_MICROSECONDS)
        if IS_UNIFIED:
            (self.group / "cpu.max").write_text(f"{quota} {PERIOD_MICROSECONDS}")
        else:
            (self.group / "cpu.cfs_period_us").write_text(str(PERIOD_MICROSECONDS))
            (self.group / "cpu.cfs_quota_us").write_text(str(quota))

    def cpu_seconds(self) -> float:
        after_name = Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1]
        user, system = after_name.split()[11:13]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")

    def failure(self) -> RuntimeError:
        return RuntimeError(f"{self.process.args!r} failed: {self.log.read_text()[-800:]}")

    def stop(self) -> None:
        self.process.kill()
        self.process.communicate()


class Site(ExitStack):
    """Machines and the network between them. `link` is its delay in ms and its Mbit/s, if it is slow."""

    def __init__(self, link: tuple[float, float] | None) -> None:
        super().__init__()
        self.link = link
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.machines: list[Machine] = []

    def start(self, *command: str | Path) -> Machine:
        self.machines.append(Machine(self, command))
        return self.machines[-1]

    def address_of(self, port: int) -> str:
        """Returns the address at which other machines reach a port."""
        return f"{HOST}:{Relay(port, *self.link).port if self.link else port}"

    def start_clock(self, cores: float, is_alone: bool) -> "Clock":
        return Clock(self.machines, cores, is_alone)


class Clock:
    """Measures a job on machines of `cores` each.

    One machine never waits for another, so its time is its CPU time at that speed, and it need not be slowed.
    """

    def __init__(self, machines: list[Machine], cores: float, is_alone: bool) -> None:
        self.machines, self.cores, self.is_alone = machines, cores, is_alone
        if not is_alone:
            for machine in machines:
                machine.slow_to(cores)
        self.start = self.now()

    def now(self) -> float:
        if self.is_alone:
            return sum(machine.cpu_seconds() for machine in self.machines) / self.cores
        return time.monotonic()

    def elapsed(self) -> float:
        return self.now() - self.start
