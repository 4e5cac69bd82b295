"""The conditions of a measurement: the machine, its other load, the commit, and what makes figures unfit to publish."""

import contextlib
import os
import platform
import re
import subprocess
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from bench import NotRecordedError

BUSY_CORES = 0.1
"""A machine is busy if other work takes more than this of one core."""
SAMPLE_SECONDS, SAMPLES = 2.0, 30
_TICKS = os.sysconf("SC_CLK_TCK")
_KERNEL_THREAD = 0x200000
_RESIZING = re.compile(r"SEXTANT_(SCALE|STALL_LOG|SETTLING_SECONDS|NATIVE_OPTIMIZATION|BENCH_(?!(GRPC_GO|SEED)$)\w+)")
_MEASURED = ("src", "pyproject.toml", "hatch_build.py", "bench", "tests/support")
"""Git's pathspecs of what figures depend on: the code, its build, and the scenarios with their helpers."""
_WRITTEN = (":!bench/results.json", ":!bench/*.md", ":!bench/*.svg")
"""Pathspecs that leave out what a recording and ``make docs`` write."""


@dataclass(frozen=True, slots=True)
class Machine:
    processor: str
    cores: int
    memory_gib: int
    kernel: str
    python: str


@dataclass(frozen=True, slots=True)
class Load:
    """Other work, in cores: all of it ``before`` a run, and ``during`` it that of the processes that were there before.

    A process that starts during the run cannot be told from a scenario's daemon, so ``during`` is a lower bound.
    ``stolen`` is what a hypervisor withheld.
    """

    before: float
    during: float
    stolen: float


@dataclass(frozen=True, slots=True)
class Host:
    """The machine as ``proc`` shows it. Times are the kernel's own, since the load average lags by minutes."""

    proc: Path = Path("/proc")
    sleep: Callable[[float], None] = time.sleep

    def machine(self) -> Machine:
        model = re.search(r"^model name\s*: (.+)", (self.proc / "cpuinfo").read_text(), re.MULTILINE)
        kibibytes = int((self.proc / "meminfo").read_text().partition("MemTotal:")[2].split()[0])
        processor, cores = model[1] if model else platform.machine(), len(os.sched_getaffinity(0))
        return Machine(processor, cores, round(kibibytes / 2**20), platform.release(), platform.python_version())

    def settle(self, allowed_cores: float = BUSY_CORES) -> float:
        """Wait up to a minute for the machine to be idle, and return the cores that are in use then."""
        for _ in range(SAMPLES):
            before = self._seconds()
            self.sleep(SAMPLE_SECONDS)
            if (busy := _cores(before, self._seconds(), "busy")) <= allowed_cores:
                return busy
        raise NotRecordedError(
            f"the machine is busy: other work takes {busy:.2f} cores after {SAMPLES * SAMPLE_SECONDS:g} s of waiting, "
            f"and may take {allowed_cores}"
        )

    def watch(self, allowed_cores: float) -> Callable[[], Load]:
        """Wait for an idle machine. Return a function that gives the load since then, or refuses a busy machine."""
        idle, began, others = self.settle(allowed_cores), self._seconds(), self._processes()

        def load() -> Load:
            ended, now = self._seconds(), self._processes()
            used = {process: now[process] - others[process] for process in now.keys() & others.keys()}
            during = sum(used.values()) / max(ended["elapsed"] - began["elapsed"], SAMPLE_SECONDS)
            if during > allowed_cores:
                pid, _ = max(used, key=used.__getitem__)
                raise NotRecordedError(f"the machine was busy: other processes took {during:.2f} cores, {pid} the most")
            return Load(round(idle, 3), round(during, 3), round(_cores(began, ended, "stolen"), 3))

        return load

    def _seconds(self) -> dict[str, float]:
        total, *cores = (line.split() for line in (self.proc / "stat").read_text().splitlines() if line[:3] == "cpu")
        user, nice, system, idle, waiting, irq, softirq, stolen = (int(word) / _TICKS for word in total[1:9])
        busy = user + nice + system + irq + softirq
        return {"busy": busy, "stolen": stolen, "elapsed": (busy + idle + waiting + stolen) / len(cores)}

    def _processes(self) -> dict[tuple[str, str], float]:
        """Return other processes' CPU seconds, by ID and start time. The kernel's threads work for the scenario too."""
        found = {}
        for file in self.proc.glob("[0-9]*/stat"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # it has just ended
                fields = file.read_text(errors="replace").rpartition(")")[2].split()
                if int(file.parent.name) != os.getpid() and not int(fields[6]) & _KERNEL_THREAD:
                    found[file.parent.name, fields[19]] = (int(fields[11]) + int(fields[12])) / _TICKS
        return found


def _cores(before: Mapping[str, float], after: Mapping[str, float], kind: str) -> float:
    return (after[kind] - before[kind]) / max(after["elapsed"] - before["elapsed"], 1 / _TICKS)


def measured_commit(checkout: Path, code: str, environment: Mapping[str, str]) -> str:
    """Return the checkout's commit if this run measures it compiled and at full scale; else refuse with all reasons."""
    reasons = [f"{name} is set, which changes what is measured" for name in filter(_RESIZING.fullmatch, environment)]
    if code != "compiled":
        reasons.append(f"the code is {code}, and `make bench` measures the compiled form")
    if changed := _git(checkout, "status", "--porcelain", "--", *_MEASURED, *_WRITTEN).splitlines():
        reasons.append(f"there are uncommitted changes: {', '.join(line[3:] for line in changed)}")
    if reasons:
        raise NotRecordedError("; ".join(reasons))
    return _git(checkout, "rev-parse", "HEAD").strip()


def _git(checkout: Path, *words: str) -> str:
    done = subprocess.run(["git", *words], cwd=checkout, capture_output=True, text=True, check=False, timeout=60)
    if done.returncode:
        raise NotRecordedError(f"the commit is unknown: {done.stderr.strip()}")
    return done.stdout
