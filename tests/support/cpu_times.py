"""A pytest plugin that measures each test's CPU time, with its set-up, its teardown and the processes that it starts.

``--cpu-times FILE`` appends a line for each test as it ends: CPU seconds, wall seconds, tier, outcome and name.
A quick test that is over its limit is reported at the end. It never fails for that, since machines differ.
"""

import ctypes
import os
import platform
import struct
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.tiers import tier_of

LIMIT_SECONDS = 2
MARKED_QUICK_LIMIT_SECONDS = 20

PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
PERF_TYPE_SOFTWARE = PERF_COUNT_SW_TASK_CLOCK = 1
INHERIT, EXCLUDE_KERNEL, EXCLUDE_HYPERVISOR = 1 << 1, 1 << 5, 1 << 6
PERF_FLAG_FD_CLOEXEC = 8


def cpu_clock() -> Callable[[], float]:
    """Return a clock of the CPU seconds that this process and its descendants use from now on.

    An inherited task clock of perf_event_open(2) also counts daemons and containers. Where the system refuses one,
    the clock counts only the children that were waited for.
    """
    number = PERF_EVENT_OPEN.get(platform.machine()) if sys.platform == "linux" else None
    if number is not None:
        flags = INHERIT | EXCLUDE_KERNEL | EXCLUDE_HYPERVISOR  # a task clock counts time in the kernel all the same
        attributes = struct.pack("IIQ24xQ16x", PERF_TYPE_SOFTWARE, 64, PERF_COUNT_SW_TASK_CLOCK, flags)
        counter = ctypes.CDLL(None).syscall(number, attributes, 0, -1, -1, PERF_FLAG_FD_CLOEXEC)
        if counter >= 0:
            return lambda: int.from_bytes(os.read(counter, 8), sys.byteorder) / 1e9
    return lambda: sum(os.times()[:4])


class Meter:
    """Adds ``cpu_seconds`` and ``tier`` to each report, in the process that runs the test."""

    def __init__(self) -> None:
        self._clock = cpu_clock()
        self._last = 0.0

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logstart(self) -> None:
        self._last = self._clock()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item):
        report = yield
        report.tier = tier_of(item)
        now = self._clock()
        report.cpu_seconds, self._last = now - self._last, now
        return report


class Recorder:
    """Writes ``--cpu-times`` and reports the expensive tests, in the process that receives all reports."""

    def __init__(self, file: Path | None) -> None:
        self._file = file
        self._phases: dict[str, list[pytest.TestReport]] = {}
        self._expensive: list[tuple[float, str]] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not hasattr(report, "cpu_seconds"):  # its worker crashed
            return
        self._phases.setdefault(report.nodeid, []).append(report)
        # Set-up is left out here: the first test that asks for a shared cluster pays for all.
        limit = MARKED_QUICK_LIMIT_SECONDS if "quick" in report.keywords else LIMIT_SECONDS
        if report.when == "call" and report.tier == "quick" and report.cpu_seconds > limit:
            self._expensive.append((report.cpu_seconds, report.nodeid))
        if report.when == "teardown":
            self._record(self._phases.pop(report.nodeid))

    def _record(self, phases: list[pytest.TestReport]) -> None:
        if self._file is not None:
            cpu, wall = sum(phase.cpu_seconds for phase in phases), sum(phase.duration for phase in phases)
            outcome = next((phase.outcome for phase in phases if not phase.passed), "passed")
            with self._file.open("a") as lines:
                print(f"{cpu:.3f}", f"{wall:.3f}", phases[0].tier, outcome, phases[0].nodeid, sep="\t", file=lines)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._expensive:
            terminalreporter.section("expensive for `make test`: make them cheaper, or mark them slow")
            for seconds, name in sorted(self._expensive, reverse=True):
                terminalreporter.line(f"{seconds:5.1f} CPU seconds  {name}")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--cpu-times", type=Path, metavar="FILE", help="append each test's CPU and wall time to FILE")


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Meter())
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(Recorder(config.getoption("cpu_times")))
