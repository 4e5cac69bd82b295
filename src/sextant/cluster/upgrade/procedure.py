"""The steps of upgrading one machine, and of preparing it for the earlier package again. Neither touches a pod."""

import asyncio
import contextlib
import signal
from collections.abc import Iterator
from datetime import UTC, datetime

from sextant.cluster.defaults.config_files import put_back_previous
from sextant.cluster.invocation import to_type
from sextant.cluster.layout import Layout
from sextant.cluster.settings import ClusterSettings, supervisor_pid
from sextant.cluster.snapshots.saving import Contents, save_snapshot
from sextant.cluster.supervision import backups
from sextant.cluster.supervision.orphans import STOP_SECONDS, stop_leftovers, stop_process
from sextant.cluster.supervision.process_status import load_states, missing_systems
from sextant.cluster.supervision.readiness import NotReadyError
from sextant.cluster.supervision.running_code import runs_other_code
from sextant.cluster.supervision.snapshot_lock import locked
from sextant.cluster.upgrade import checks
from sextant.cluster.upgrade.containers import ends_container
from sextant.cluster.upgrade.launchers import Launcher, SystemdUnit, adopt_environment, launcher_of
from sextant.cluster.upgrade.standby_dns import standby_dns
from sextant.foundation import exit_codes
from sextant.foundation._reporting import report_progress, report_warning
from sextant.foundation.clock import SystemClock
from sextant.foundation.errors import SextantError

_LOST_PROTECTIONS = """\
warning: 0.1.0 lacks these protections:
  - it serves Ingress paths with a password or another access restriction to everybody: delete such Ingresses first
  - it shows injected instrumentation's traces and logs to every local user at port 16686: delete telemetry/explorer.db*
  - it accepts the certificates of removed nodes again"""


def upgrade_machine(layout: Layout, settings: ClusterSettings, *, force: bool) -> int:
    """Restart this machine's systems on the installed code, and return the exit code.

    Raises:
        SextantError: a check or a safeguard has failed, and nothing was stopped.

    """
    launcher = launcher_of(layout, pid := supervisor_pid(layout))
    if pid is None:
        _require_shut_down(layout, launcher)
        _save_state(layout)
        report_progress(
            f"the cluster is stopped: '{launcher.start_command}', or its systemd unit, starts it on this version"
        )
        return exit_codes.OK
    _require_lasting_container(pid, force=force)
    if not force and not runs_other_code(layout):
        asyncio.run(checks.require_upgraded(layout, missing_systems(layout.parts_file)))
        report_progress("the cluster runs this version already; --force restarts its systems all the same")
        return exit_codes.OK
    checks.require_same_place(pid)
    adopt_environment(pid)
    checks.require_startable(layout, settings)
    if isinstance(launcher, SystemdUnit):
        launcher.require_this_installation()
    snapshot = ""
    with _safeguard(force=force):
        checks.require_other_members(layout, settings)
    with _safeguard(force=force):
        snapshot = _save_state(layout)
    try:
        _restart(layout, settings, launcher, force=force)
    except (SextantError, NotReadyError, OSError) as error:
        if supervisor_pid(layout) == pid:
            raise
        report_progress(f"error: the upgrade has failed: {error}\n{_way_back(layout, settings, launcher, snapshot)}")
        return exit_codes.FAILURE
    except KeyboardInterrupt:
        report_progress(
            f"\ninterrupted: pods keep running; if the systems have stopped, run '{launcher.start_command}'"
        )
        raise
    report_progress(f"upgraded; the way back begins with '{to_type('upgrade', '--rollback', layout=layout)}'")
    return exit_codes.OK


def prepare_rollback(layout: Layout, settings: ClusterSettings, *, force: bool) -> None:
    """Stop this machine's systems, and put back the configuration files that the installed code has replaced."""
    launcher = launcher_of(layout, pid := supervisor_pid(layout))
    if pid is not None:
        _require_lasting_container(pid, force=force)
        checks.require_same_place(pid)
        with _safeguard(force=force):
            checks.require_other_members(layout, settings)
    _stop_systems(layout)
    for line in put_back_previous(layout):
        report_progress(line)
    if "alertmanager" in settings.added:
        report_warning("a version without '--with alertmanager' drops that flag, and alerts then reach nobody")
    report_progress(_LOST_PROTECTIONS)
    report_progress("the systems are stopped; pods keep running, but without cluster DNS")
    report_progress(f"now install the earlier package, and run '{launcher.start_command}'")


@contextlib.contextmanager
def _safeguard(*, force: bool) -> Iterator[None]:
    """Wrap a step whose failure ends the command, or with ``force`` is only a warning."""
    try:
        yield
    except (SextantError, OSError) as error:
        if not force:
            raise SextantError(f"{error}; nothing was stopped, and --force goes on regardless") from error
        report_warning(str(error))


@contextlib.contextmanager
def _ignoring(number: signal.Signals) -> Iterator[None]:
    previous = signal.signal(number, lambda *_: None)  # children would inherit SIG_IGN
    try:
        yield
    finally:
        signal.signal(number, previous)


def _require_lasting_container(pid: int, *, force: bool) -> None:
    """``force`` overrides this guess: what a script does after the supervisor cannot be seen."""
    with _safeguard(force=force):
        if ends_container(pid):
            raise SextantError(
                "this container seems to end with the supervisor, and its pods with it: if so, replace the container"
            )


def _require_shut_down(layout: Layout, launcher: Launcher) -> None:
    """Raise if systems or pods run without a supervisor, as after an upgrade that was killed."""
    try:
        backups.require_stopped(layout)
    except SextantError as error:
        raise SextantError(
            "the supervisor has ended, but systems or pods still run: "
            f"'{launcher.start_command}', or the cluster's systemd unit, starts it on this version"
        ) from error


def _save_state(layout: Layout) -> str:
    """Save a snapshot and return its name. It has no volumes: copying them would freeze the pods that use them."""
    name = f"before-upgrade-{datetime.fromtimestamp(SystemClock().now(), UTC):%Y%m%d-%H%M%S}"
    report_progress(f"saving the snapshot {name}, without volumes")
    save_snapshot(layout, name, contents=Contents.STATE)
    return name


def _restart(layout: Layout, settings: ClusterSettings, launcher: Launcher, *, force: bool) -> None:
    expected = checks.ready_systems(layout)
    with contextlib.ExitStack() as stack:
        with _safeguard(force=force):
            stack.enter_context(standby_dns(layout, settings))
        if not force:  # another machine's upgrade may have begun since the first check
            checks.require_other_members(layout, settings)
        report_progress("restarting the systems; pods keep running")
        for number in (signal.SIGHUP, signal.SIGTERM):  # a lost terminal or a time limit would leave them stopped
            stack.enter_context(_ignoring(number))
        _stop_systems(layout)
        if not launcher.start():
            raise SextantError("the cluster did not become ready")
        asyncio.run(checks.require_upgraded(layout, expected))


def _stop_systems(layout: Layout) -> None:
    with locked(layout):  # not in the middle of a snapshot or a restore
        if pid := supervisor_pid(layout):
            stop_process(pid, STOP_SECONDS * (len(load_states(layout.parts_file)) + 1))
        stop_leftovers(layout)


def _way_back(layout: Layout, settings: ClusterSettings, launcher: Launcher, snapshot: str) -> str:
    lines = [
        "No pod was stopped. To go back:",
        f"  1. {to_type('upgrade', '--rollback', layout=layout)}",
        "  2. install the earlier package",
        f"  3. {launcher.start_command}",
    ]
    if snapshot and not (settings.store or settings.joined):
        restore = to_type("snapshot", "restore", snapshot, layout=layout)
        lines.append(f"To also undo all changes to objects since the upgrade began, run after step 1: {restore}")
    return "\n".join(lines)
