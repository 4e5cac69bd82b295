"""Waiting for a detached cluster to start. Shows progress, and the failing process's log instead of a timeout."""

import contextlib
from collections.abc import Callable
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import running_node_names, running_nodes
from sextant._cluster.serve import run_loop
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.supervision.process_status import (
    HOPELESS_FAILURES,
    Phase,
    ProcessState,
    last_lines,
    load_states,
    missing_systems,
)
from sextant._cluster.supervision.readiness import (
    BrokenServerError,
    NeverReadyError,
    NoPodNetworkError,
    NotReadyError,
    ServiceNetworkError,
    check_cluster,
    check_service_network,
    wait_until,
)
from sextant._cluster.supervision.running_code import runs_other_code
from sextant._cluster.supervision.supervisor import START_SECONDS
from sextant._cluster.systems import ETCD, NODE, chosen, essential
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.linux.processes import cpu_seconds
from sextant._shared.foundation.reporting import report_progress, report_status

READY_SECONDS = 90.0
"""The start-up timeout, which resets whenever another system becomes ready, and while one works at starting."""
BUSY_CPU_SECONDS = 5.0
"""The processor time within one such timeout that tells a slow start from a stalled one."""
BROKEN_SECONDS = 5.0
"""How long start-up tolerates an API server that drops connections, or a node that cannot run containers."""
QUORUM_SECONDS = 10.0
"""How long start-up waits for the other control planes, if most of them are down."""
SHOWN_LINES = 10


class QuorumPendingError(NeverReadyError):
    """The start cannot complete until other control planes run. The supervisor goes on waiting for them."""


class _NoServicesError(NeverReadyError):
    """Every process runs, but the node's self-test has failed. No log says more than the message."""


class Progress:
    """A progress line that is updated in place, and silent if there is no terminal."""

    def __init__(self) -> None:
        self._clock = SystemClock()
        self._started = self._clock.monotonic()
        self._shown = ""

    def show(self, reason: str) -> None:
        text = f"{reason.partition(chr(10))[0]} ({self._clock.monotonic() - self._started:.0f} s)"
        if text == self._shown:
            return
        self._shown = text
        report_status(text[:100])

    def clear(self) -> None:
        if self._shown:
            report_status("")


class _Watch:
    """Monitors a cluster's start-up. ``supervisor_code`` gives the supervisor's exit code, or None while it runs."""

    def __init__(
        self, layout: Layout, settings: ClusterSettings, supervisor_code: Callable[[], int | None], progress: Progress
    ) -> None:
        self._layout = layout
        self._settings = settings
        self._supervisor_code = supervisor_code
        self._progress = progress
        self._clock = SystemClock()
        # by the number of restarts so far, as a process that ends drops its connections too
        self._broken_since: dict[int, float] = {}
        self._told: set[str] = set()
        self._restarts: dict[str, int] = {}
        self._were_ready: set[str] = set()
        self._advanced_at = self._clock.monotonic()
        self._cpu_seconds: dict[int, float] = {}
        self._awaits_essential = True

    def note_wait(self, reason: str) -> None:
        """Show the reason for waiting, and fail if startup has stalled."""
        if newly_ready := self._ready() - self._were_ready:
            self._were_ready |= newly_ready
            self._advanced_at = self._clock.monotonic()
        # Whether to do without any other system is for the supervisor to decide, within its start timeout.
        patience = READY_SECONDS if self._awaits_essential else START_SECONDS + READY_SECONDS
        if self._clock.monotonic() - self._advanced_at > patience:
            if not self._is_busy():
                raise NeverReadyError(f"after {patience:.0f} s: {reason}")
            self._advanced_at = self._clock.monotonic()
        self._progress.show(f"starting: {reason}")

    def has_news(self) -> bool:
        """Whether the supervisor has more to report than that processes are starting."""
        phases = {state.phase for state in load_states(self._layout.parts_file) if not state.is_missing}
        return phases == {Phase.READY} or Phase.BACK_OFF in phases or self._supervisor_code() is not None

    def _is_busy(self) -> bool:
        """Whether a starting process has worked since the last call. The supervisor ends one that never finishes."""
        states = load_states(self._layout.parts_file)
        starting = (state.pid for state in states if state.phase is Phase.STARTING and not state.is_missing)
        before, self._cpu_seconds = self._cpu_seconds, {pid: cpu_seconds(pid) for pid in starting}
        return any(used - before.get(pid, 0) >= BUSY_CPU_SECONDS for pid, used in self._cpu_seconds.items())

    async def check(self, since: float) -> None:
        """Check once that the cluster started at the Unix time ``since`` is ready, and that its supervisor still runs.

        Raises:
            NotReadyError: it is not ready yet, or never will be.

        """
        self._require_supervisor()
        self._look_at_failures()
        if self._settings.ha and ETCD not in self._were_ready | self._ready():
            await self._wait_for_etcd()
        try:
            with contextlib.suppress(NoPodNetworkError):  # it is installed into the running cluster
                await check_cluster(self._layout, self._settings, since)
        except BrokenServerError as error:
            now, restarts = (
                self._clock.monotonic(),
                sum(state.restarts for state in load_states(self._layout.parts_file)),
            )
            if now - self._broken_since.setdefault(restarts, now) > BROKEN_SECONDS:
                raise NeverReadyError(str(error)) from error
            raise
        except NotReadyError:
            self._broken_since.clear()  # a slow server drops a connection now and then
            raise
        self._broken_since.clear()
        settled = self._ready() | missing_systems(self._layout.parts_file).keys()
        if self._awaits_essential != (awaits_essential := not essential(self._settings) <= settled):
            self._awaits_essential, self._advanced_at = awaits_essential, self._clock.monotonic()
        supervised = {state.name for state in load_states(self._layout.parts_file)}
        if (unknown := {system.name for system in chosen(self._settings)} - supervised) and runs_other_code(
            self._layout
        ):
            settled |= unknown  # systems that the running release does not have
        for system in chosen(self._settings):
            if system.name not in settled:
                raise NotReadyError(f"{system.name} is starting")
        for node in running_nodes(self._layout, self._settings):
            if node.process_name not in self._ready():
                raise NotReadyError(f"{node.process_name} is starting")
        if NODE in settled:
            await self._check_services()
        self._require_supervisor()  # it may have ended since: what answers would not be kept running

    async def _check_services(self) -> None:
        try:
            for name in running_node_names(self._layout, self._settings):
                await check_service_network(self._layout, name)
        except ServiceNetworkError as error:
            raise _NoServicesError(str(error)) from error

    async def _wait_for_etcd(self) -> None:
        if self._clock.monotonic() - self._advanced_at > QUORUM_SECONDS:
            from sextant._cluster.ha.following import FOLLOWING, is_following
            from sextant._cluster.ha.member_lifecycle import missing_majority, why_left_behind

            if await is_following(self._layout):
                if FOLLOWING not in self._told:
                    self._told.add(FOLLOWING)
                    self._advanced_at = self._clock.monotonic()
                    self._progress.clear()
                    report_progress(FOLLOWING)
                raise NotReadyError(FOLLOWING)
            if absent := await missing_majority(self._layout):
                if advice := await why_left_behind(self._layout):
                    raise NeverReadyError(advice)
                raise QuorumPendingError(f"etcd has no quorum without {' or '.join(absent)}")
        raise NotReadyError("etcd is starting, and needs a majority of the control planes")

    def _ready(self) -> set[str]:
        return {state.name for state in load_states(self._layout.parts_file) if state.phase is Phase.READY}

    def _require_supervisor(self) -> None:
        if (code := self._supervisor_code()) is not None:
            raise NeverReadyError(f"the supervisor ended with code {code}")

    def _look_at_failures(self) -> None:
        """Report a process's first failure immediately, and give up after an essential one's repeated failures."""
        for state in load_states(self._layout.parts_file):
            earlier = self._restarts[state.name] = min(state.restarts, self._restarts.get(state.name, state.restarts))
            if state.phase is not Phase.BACK_OFF:
                continue
            # a part may answer before each of its ends, which clears its own count
            failures = max(state.failures, state.restarts - earlier)
            further = (node.process_name for node in running_nodes(self._layout, self._settings))
            if failures >= HOPELESS_FAILURES and state.name in {*essential(self._settings), *further}:
                raise NeverReadyError(f"{state.name} ended {failures} times")
            if state.name not in self._told:
                self._told.add(state.name)
                self._progress.clear()
                report_progress(f"{state.name} {state.reason}; it is started again")


def wait_for_cluster(
    layout: Layout, settings: ClusterSettings, since: float, supervisor_code: Callable[[], int | None]
) -> int:
    """Wait until the cluster started at the Unix time ``since`` is ready, and return the exit code.

    On failure the reason is printed to stderr. ``supervisor_code`` returns the supervisor's exit code, or None while it
    runs.

    Raises:
        QuorumPendingError: most control planes are down.

    """
    progress = Progress()
    watch = _Watch(layout, settings, supervisor_code, progress)

    async def wait() -> int:
        await wait_until(lambda: watch.check(since), on_wait=watch.note_wait, may_pass=watch.has_news)
        return exit_codes.OK

    try:
        return run_loop(wait())
    except QuorumPendingError:
        raise
    except NotReadyError as error:
        progress.clear()
        report_progress(f"error: the cluster is not ready: {error}")
        if isinstance(error, _NoServicesError):
            report_progress("it keeps running, and becomes ready by itself once that is mended")
        else:
            _show_failing_log(layout)
        return exit_codes.FAILURE
    finally:
        progress.clear()


def _show_failing_log(layout: Layout) -> None:
    """Print the tail of the log that most likely explains the failure."""
    failing = max(filter(_is_failing, load_states(layout.parts_file)), key=lambda state: state.restarts, default=None)
    log = Path(failing.log_file) if failing else layout.supervisor_log
    report_progress(f"the last lines of {log}:")
    for line in last_lines(log, SHOWN_LINES):
        report_progress(f"  {line}")


def _is_failing(state: ProcessState) -> bool:
    return state.phase is not Phase.READY and not state.is_missing
