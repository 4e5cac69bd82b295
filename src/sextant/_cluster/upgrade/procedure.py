"""The commands that upgrade one machine and take it back. Neither touches a pod, unless it is forced.

They check, write a plan to the journal, and then only watch: ``worker`` carries the plan out, with them or without.
"""

import asyncio
import contextlib
import os
import signal
import time
from collections.abc import Iterator
from datetime import UTC, datetime

from msgspec.structs import replace

from sextant._cluster import outbound
from sextant._cluster.defaults.config_files import put_back_previous
from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, supervisor_pid
from sextant._cluster.snapshots.saving import Contents, save_snapshot
from sextant._cluster.supervision import backups, upgrade_journal, upgrade_worker
from sextant._cluster.supervision.code_copies import ensure_copy, sync_copies
from sextant._cluster.supervision.earlier_firewall import prepare_firewall_for
from sextant._cluster.supervision.handover import can_start, require_no_older_leftovers, running_build
from sextant._cluster.supervision.process_status import missing_systems
from sextant._cluster.supervision.release_window import PREVIOUS_RELEASE, require_live_upgrade_from, require_way_back_to
from sextant._cluster.supervision.running_code import runs_other_code
from sextant._cluster.supervision.upgrade_journal import Build, Journal, Phase, Plan, own_build
from sextant._cluster.upgrade import checks
from sextant._cluster.upgrade.affected import defer_affected, report_affected
from sextant._cluster.upgrade.containers import ends_container
from sextant._cluster.upgrade.launchers import Detached, Launcher, SystemdUnit, adopt_environment, launcher_of
from sextant._cluster.upgrade.restart import stop_systems
from sextant._cluster.upgrade.standby_dns import standby_dns
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.reporting import report_progress, report_warning

_MOST_WORKERS = 5


def upgrade_machine(layout: Layout, settings: ClusterSettings, *, force: bool) -> int:
    """Restart this machine's systems on the installed code, and return the exit code.

    Raises:
        SextantError: a check or a safeguard has failed, and nothing was stopped.

    """
    if upgrade_journal.is_under_way(layout) and _is_for_this_package(layout):
        return _resume(layout, settings)
    pid = supervisor_pid(layout)
    if pid is None:
        _upgrade_stopped(layout, settings)
        return exit_codes.OK
    if not force and not runs_other_code(layout):
        asyncio.run(checks.require_upgraded(layout, missing_systems(layout.parts_file)))
        if (journal := upgrade_journal.read(layout)) and journal.phase is Phase.FAILED:  # the cause has been mended
            upgrade_journal.advance(layout, Phase.FAILED, Phase.DONE)
        report_progress("the cluster runs this version already; --force restarts its systems all the same")
        return exit_codes.OK
    require_live_upgrade_from(layout, running_build(layout))
    checks.require_same_place(pid)
    _require_none_under_way(layout)
    launcher = _launcher(layout, pid)
    _adopt_variables(pid)
    checks.require_startable(layout, settings)
    if isinstance(launcher, SystemdUnit):
        launcher.require_this_installation()
    if report_affected(layout, settings).stops_mesh:
        with _safeguard(force=force):
            raise SextantError("the mesh would not start: remove the refused fields from its MeshConfig")
    plan = _plan(layout, launcher, own_build())
    with _safeguard(force=force):
        checks.require_other_members(layout, settings)
    with _safeguard(force=force):
        plan = replace(plan, snapshot=_save_state(layout))
    return _report(layout, settings, _carry_out(layout, settings, plan, force=force))


def prepare_rollback(layout: Layout, settings: ClusterSettings, *, force: bool) -> None:
    """Go back to the build before the last upgrade. If it has no copy, stop the systems for the earlier package."""
    pid = supervisor_pid(layout)
    journal = upgrade_journal.read(layout)
    if pid is not None:
        if runs_other_code(layout):
            require_live_upgrade_from(layout, running_build(layout))
        _require_none_under_way(layout)
        if journal and journal.wanted.fingerprint != running_build(layout).fingerprint:
            journal = None  # an earlier release has started the cluster since
    own = own_build().fingerprint
    if journal and journal.plan.installed == own and journal.wanted.fingerprint != own:
        report_progress(f"the cluster has gone back to {journal.wanted} already")
        return
    earlier = journal.predecessor if journal else None
    if earlier is not None:
        require_way_back_to(earlier)
    if journal is None or earlier is None or not can_start(layout, earlier):
        _stop_for_earlier_package(layout, settings, earlier, force=force)
        return
    if pid is None:
        sync_copies(layout)
        with upgrade_worker.without_worker(layout):
            upgrade_journal.record(layout, Plan(journal.wanted, earlier, own, earlier), Phase.DONE)
        prepare_firewall_for(layout, earlier)
        report_progress(f"the cluster is stopped: '{Detached(layout).start_command}' starts it on {earlier}")
        return
    checks.require_same_place(pid)
    _adopt_variables(pid)
    plan = _plan(layout, _launcher(layout, pid), earlier)
    if _carry_out(layout, settings, plan, force=force).phase is not Phase.DONE:
        raise SextantError(f"the rollback has failed: {upgrade_journal.reason(layout)}")
    report_progress(f"the cluster runs {earlier} again, until the next '{to_type('upgrade', layout=layout)}'")


def _upgrade_stopped(layout: Layout, settings: ClusterSettings) -> None:
    launcher = Detached(layout)
    _require_shut_down(layout, launcher)
    _save_state(layout)
    defer_affected(layout, settings)
    journal = upgrade_journal.read(layout)
    if journal and journal.phase is not Phase.TRIAL and journal.wanted.fingerprint != own_build().fingerprint:
        upgrade_journal.discard(layout)
    report_progress(
        f"the cluster is stopped: '{launcher.start_command}', or its systemd unit, starts it on this version"
    )


def _stop_for_earlier_package(layout: Layout, settings: ClusterSettings, earlier: Build | None, *, force: bool) -> None:
    pid = supervisor_pid(layout)
    launcher = launcher_of(layout, pid)
    if pid is not None:
        _require_lasting_container(pid, force=force)
        checks.require_same_place(pid)
        with _safeguard(force=force):
            checks.require_other_members(layout, settings)
    with upgrade_worker.without_worker(layout), contextlib.ExitStack() as stack:
        with _safeguard(force=True):  # it needs the API, whose failure may be the reason to go back
            if pid is not None:
                stack.enter_context(standby_dns(layout, settings))
        stop_systems(layout)
        prepare_firewall_for(layout, earlier)
        if upgrade_journal.is_under_way(layout):
            upgrade_journal.discard(layout)
    for line in put_back_previous(layout):
        report_progress(line)
    report_progress("the systems are stopped; pods keep running")
    report_progress(f"now install the earlier package, {PREVIOUS_RELEASE} or later, and run '{launcher.start_command}'")


def _launcher(layout: Layout, pid: int) -> Launcher:
    """Return what starts a new supervisor, in case the present one ends instead of replacing itself."""
    try:
        return launcher_of(layout, pid)
    except SextantError:  # its end would stop the pods, but an upgrade does not end it
        return Detached(layout)


def _adopt_variables(pid: int) -> None:
    """Take over the supervisor's variables, except those that may have been saved anew since it started."""
    own = dict(os.environ)
    adopt_environment(pid)
    outbound.drop_saved(os.environ)
    os.environ.update(own | dict(os.environ))


def _plan(layout: Layout, launcher: Launcher, new: Build) -> Plan:
    old = running_build(layout)
    last = upgrade_journal.read(layout)
    plan = Plan(
        old,
        new,
        installed=own_build().fingerprint,
        earlier=last.predecessor if last and last.wanted.fingerprint == old.fingerprint else None,
        expected=tuple(sorted(checks.ready_systems(layout))),
    )
    if last and new == plan.earlier:  # it may lack systems that came later
        plan = replace(plan, expected=tuple(name for name in plan.expected if name in last.plan.expected))
    if isinstance(launcher, SystemdUnit):
        return replace(plan, unit=launcher.name, is_user_unit=launcher.is_user, supervisor=launcher.old_pid)
    return plan


def _carry_out(layout: Layout, settings: ClusterSettings, plan: Plan, *, force: bool) -> Journal:
    ensure_copy(layout)
    sync_copies(layout)
    with contextlib.ExitStack() as stack:
        with _safeguard(force=force or plan.new != own_build()):  # a failed API may be the reason for a rollback
            stack.enter_context(standby_dns(layout, settings))
        if not force:  # another machine's upgrade may have begun since the first check
            checks.require_other_members(layout, settings)
        outbound.save(layout)
        upgrade_worker.log_file(layout).write_bytes(b"")
        for number in (signal.SIGHUP, signal.SIGTERM):  # a hung supervisor would start no worker
            stack.enter_context(_ignoring(number))
        upgrade_journal.begin(layout, plan)
        return _watch(layout)


def _is_for_this_package(layout: Layout) -> bool:
    journal = upgrade_journal.read(layout)
    return journal is not None and journal.plan.new.fingerprint == own_build().fingerprint


def _require_none_under_way(layout: Layout) -> None:
    if upgrade_journal.is_under_way(layout):
        report_progress("the last upgrade has not finished, and comes first")
        _watch(layout)
        raise SextantError("the last upgrade has only just ended: run this command again")


def _resume(layout: Layout, settings: ClusterSettings) -> int:
    if (pid := supervisor_pid(layout)) is not None:
        checks.require_same_place(pid)
        _adopt_variables(pid)
    report_progress("resuming the upgrade that has begun")
    return _report(layout, settings, _watch(layout))


def _watch(layout: Layout) -> Journal:
    """Show the worker's log until the journal is finished, and replace a worker that has ended early."""
    workers = 0
    with upgrade_worker.log_file(layout).open("a+", errors="replace") as log:
        while workers <= _MOST_WORKERS:
            workers += upgrade_worker.ensure_worker(layout)
            is_idle = not upgrade_worker.has_worker(layout)
            journal = upgrade_journal.read(layout)
            with contextlib.suppress(OSError):  # the terminal has hung up
                for line in log.read().splitlines():
                    report_progress(line)
            if journal is None:
                raise SextantError(f"the upgrade's journal has gone: is the disk of {layout.root} mounted?")
            if journal.is_finished and is_idle:
                return journal
            try:
                time.sleep(upgrade_worker.POLL_SECONDS)
            except KeyboardInterrupt:
                report_progress(f"\nthe upgrade goes on: '{to_type('status', layout=layout)}' shows its outcome")
                raise
    raise SextantError(f"the upgrade keeps being interrupted: see {upgrade_worker.log_file(layout)}")


def _report(layout: Layout, settings: ClusterSettings, journal: Journal) -> int:
    if journal.phase is Phase.DONE:
        report_progress(f"upgraded; the way back begins with '{to_type('upgrade', '--rollback', layout=layout)}'")
        return exit_codes.OK
    report_progress(f"error: the upgrade has failed: {upgrade_journal.reason(layout)}")
    plan = journal.plan
    if journal.phase is not Phase.RETURNED:
        report_progress(_way_back(layout, settings, plan))
    elif running_build(layout).fingerprint == plan.old.fingerprint and checks.ready_systems(layout) >= {*plan.expected}:
        report_progress(f"The cluster has gone back to {plan.old}. No pod was stopped.")
    else:
        status = to_type("status", layout=layout)
        report_progress(f"The cluster is not ready on {plan.old} either: see '{status}'. No pod was stopped.")
    return exit_codes.FAILURE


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
    """Raise if systems or pods run without a supervisor."""
    try:
        backups.require_stopped(layout)
    except SextantError as error:
        require_no_older_leftovers(layout)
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


def _way_back(layout: Layout, settings: ClusterSettings, plan: Plan) -> str:
    launcher = SystemdUnit(layout, plan.unit, plan.is_user_unit, plan.supervisor) if plan.unit else Detached(layout)
    lines = [
        "No pod was stopped. To go back:",
        f"  1. {to_type('upgrade', '--rollback', layout=layout)}",
        "  2. install the earlier package",
        f"  3. {launcher.start_command}",
    ]
    has_objects = settings.ha or not (settings.store or settings.joined)
    if plan.snapshot and has_objects:
        when = "before" if settings.ha else "after"  # a control plane restores only while it runs
        restore = to_type("snapshot", "restore", plan.snapshot, layout=layout)
        lines.append(f"To also undo all changes to objects since the upgrade began, run {when} step 1: {restore}")
    return "\n".join(lines)
