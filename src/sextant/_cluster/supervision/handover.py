"""The supervisor's side of an upgrade: it replaces itself with the build that the journal wants.

It does so with execve(2) at the end of a pause, and keeps its process ID and its lock. So whatever waits for it, be it
systemd, a terminal or a container's entrypoint, notices nothing.
"""

import asyncio
import logging
import os
import sys
from pathlib import Path
from typing import NoReturn

import msgspec

from sextant._cluster import outbound
from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import SupervisorLock, supervisor_pid
from sextant._cluster.supervision import code_copies, trial, upgrade_journal, upgrade_worker
from sextant._cluster.supervision.earlier_firewall import prepare_firewall_for
from sextant._cluster.supervision.node_resources import has_running_pods
from sextant._cluster.supervision.orphans import leftovers
from sextant._cluster.supervision.release_window import is_in_window, require_live_upgrade_from
from sextant._cluster.supervision.running_code import running_fingerprint
from sextant._cluster.supervision.upgrade_journal import Build, Phase
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.files.atomic import write_if_changed
from sextant._shared.foundation.fingerprints import code_fingerprint
from sextant._shared.foundation.reporting import report_warning

RESUME_SECONDS = 5.0
SYNC_SECONDS = 60.0
"""After this time the kernel has written a new copy by itself, so that syncing it is cheap."""
_MANAGER_VARIABLES = ("NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID")

logger = logging.getLogger("sextant.supervisor")


def running_build(layout: Layout) -> Build:
    """Return the supervisor's build. If it has not recorded that, only the fingerprint is known."""
    fingerprint = running_fingerprint(layout)
    build = _last_build(layout)
    return build if build.fingerprint == fingerprint else Build(fingerprint)


def can_start(layout: Layout, build: Build) -> bool:
    """Whether the cluster may change to a build, and can run that without installing it."""
    if not is_in_window(build):
        return False
    return os.access(build.python, os.X_OK) and code_copies.find_copy(layout, build.fingerprint) is not None


def require_no_older_leftovers(layout: Layout) -> None:
    """Raise if a supervisor of a release before the previous one has ended, and left systems or pods running."""
    last = _last_build(layout)
    is_recent = is_in_window(last) if last.release else layout.format_file.exists()  # 0.2.0 recorded no release
    if is_recent or supervisor_pid(layout) is not None:
        return
    if leftovers(layout) or has_running_pods(layout):
        require_live_upgrade_from(layout, last)


def follow_journal(layout: Layout) -> None:
    """Hand this ``up`` to the earlier build if the machine has gone back from the installed one."""
    journal = upgrade_journal.read_if_valid(layout)
    if journal is None or journal.plan.installed != code_fingerprint():
        return
    build = journal.wanted
    if build.fingerprint != code_fingerprint() and can_start(layout, build):
        upgrade = to_type("upgrade", layout=layout)
        report_warning(f"the cluster has gone back to {build}, and stays on it until '{upgrade}'")
        _execute(layout, build, sys.argv[1:], dict(os.environ))


class Handover:
    """Replaces the supervisor. Create it before the supervisor changes its environment."""

    def __init__(self, layout: Layout, lock: SupervisorLock) -> None:
        self._layout = layout
        self._lock = lock
        self._environment = dict(os.environ)

    def take_office(self) -> None:
        """Record this build, and delete the copies to which no way leads back."""
        try:
            _record_installation(self._layout)
            journal = upgrade_journal.read_if_valid(self._layout)
            needed = journal.plan.fingerprints if journal else set()
            code_copies.remove_copies(self._layout, keep={code_fingerprint(), *needed})
            write_if_changed(_build_file(self._layout), msgspec.json.encode(upgrade_journal.own_build()))
        except OSError as error:
            logger.warning("the running build is not recorded: %s", error)

    def after_pause(self) -> None:
        """Become the wanted build if an upgrade is under way, or this build has failed its trial."""
        journal = upgrade_journal.read_if_valid(self._layout)
        if journal is None:
            return
        if not journal.is_finished:
            self._become(journal.wanted)
        elif trial.has_gone_back(self._layout):
            self._go_back(journal.wanted)

    def after_crash(self, error: Exception) -> None:
        """Become the old build if this one is on trial, since a container would end with this process."""
        journal = upgrade_journal.read_if_valid(self._layout)
        if journal is None or supervisor_pid(self._layout) != os.getpid():
            return
        if journal.is_finished and journal.phase is not Phase.TRIAL:
            return
        old = journal.plan.old
        if old.fingerprint != code_fingerprint() and can_start(self._layout, old):
            logger.error("the new supervisor has failed", exc_info=error)
            upgrade_journal.add_reason(self._layout, f"the supervisor has failed: {error!r}")
            if journal.phase is Phase.TRIAL:
                upgrade_journal.advance(self._layout, Phase.TRIAL, Phase.RETURNED)
                self._go_back(old)
            else:
                self._become(old)

    def _go_back(self, old: Build) -> None:
        logger.error("%s", upgrade_notice(self._layout))
        self._layout.parts_file.unlink(missing_ok=True)  # its failures are not the old build's
        self._become(old)

    def _become(self, build: Build) -> None:
        environment = self._environment
        if "NOTIFY_SOCKET" not in environment:  # a unit's variables are its own
            environment = _environment_of_worker(self._layout) or environment
        outbound.drop_saved(environment)
        logger.info("the supervisor restarts on %s", build)
        arguments = ["up", "--supervise", "--data-dir", str(self._layout.root)]
        try:
            with self._lock.passed_on() as variables:
                _execute(self._layout, build, arguments, environment | variables)
        except OSError as error:
            logger.exception("the supervisor stays as it is")
            upgrade_journal.add_reason(self._layout, f"{build.python} cannot be run: {error}")


async def resume_upgrades(layout: Layout, clock: Clock) -> None:
    """Give an unfinished upgrade a worker whenever it has none, until cancelled."""
    async for attempt in every(
        RESUME_SECONDS, "resumption of upgrades", clock, logger, complaint="an interrupted upgrade is not resumed yet"
    ):
        with attempt:
            if await asyncio.to_thread(upgrade_worker.ensure_worker, layout):
                logger.warning("an interrupted upgrade is resumed: see %s", upgrade_worker.log_file(layout))


async def sync_copies_later(layout: Layout, clock: Clock) -> None:
    await clock.sleep(SYNC_SECONDS)
    try:
        await asyncio.to_thread(code_copies.sync_copies, layout)
    except OSError as error:
        logger.warning("the package will be copied again after the next boot: %s", error)


def upgrade_notice(layout: Layout) -> str:
    """Return what ``sextant status`` says of an upgrade that is under way or has failed, or ""."""
    try:
        journal = upgrade_journal.read(layout)
    except upgrade_journal.JournalError as error:
        return str(error)
    if journal is None or journal.phase in (Phase.TRIAL, Phase.DONE):
        return ""
    change = f"the change to {journal.plan.new}"
    if not journal.is_finished:
        return f"{change} has not finished ({journal.phase}): see {upgrade_worker.log_file(layout)}"
    outcome = "was taken back" if journal.phase is Phase.RETURNED else "has failed"
    return f"{change} {outcome}: {upgrade_journal.reason(layout)}"


def _record_installation(layout: Layout) -> None:
    """Treat a start on a build that the journal does not want as an upgrade, and put that build on trial."""
    journal = upgrade_journal.read_if_valid(layout)
    if journal and not _is_overtaken(journal):
        return
    last = journal.plan.old if journal and journal.phase is Phase.TRIAL else _last_build(layout)
    if last.fingerprint != code_fingerprint() and can_start(layout, last):
        plan = upgrade_journal.Plan(last, upgrade_journal.own_build(), code_fingerprint())
        upgrade_journal.record(layout, plan, Phase.TRIAL)
    elif last.release and not is_in_window(last):  # so that a rollback can say why it refuses
        plan = upgrade_journal.Plan(last, upgrade_journal.own_build(), code_fingerprint())
        upgrade_journal.record(layout, plan, Phase.DONE)
    elif journal:
        upgrade_journal.discard(layout)


def _last_build(layout: Layout) -> Build:
    try:
        return msgspec.json.decode(_build_file(layout).read_bytes(), type=Build)
    except FileNotFoundError, msgspec.DecodeError:
        return Build()


def _is_overtaken(journal: upgrade_journal.Journal) -> bool:
    builds = (journal.wanted,) if journal.is_finished else (journal.plan.old, journal.plan.new)
    return all(build.fingerprint != code_fingerprint() for build in builds)


def _build_file(layout: Layout) -> Path:
    return layout.run / "build.json"


def _environment_of_worker(layout: Layout) -> dict[str, str]:
    """Return the variables of the upgrade's command, or none. They may hold secrets, so the journal has none."""
    try:
        process = Path("/proc", str(int(upgrade_worker.pid_file(layout).read_text())))
        is_worker = upgrade_worker.MARK.encode() in (process / "cmdline").read_bytes()
        if not is_worker or process.stat().st_uid != os.geteuid() or not upgrade_worker.has_worker(layout):
            return {}
        entries = os.fsdecode((process / "environ").read_bytes()).split("\0")
    except OSError, ValueError:  # it was killed, or the disk had no room for its number
        return {}
    pairs = (entry.partition("=") for entry in entries)
    return {name: value for name, _, value in pairs if name and name not in _MANAGER_VARIABLES}


def _execute(layout: Layout, build: Build, arguments: list[str], environment: dict[str, str]) -> NoReturn:
    prepare_firewall_for(layout, build)
    command = [build.python, "-P", "-m", "sextant", *arguments]
    os.execve(build.python, command, code_copies.environment_for(layout, build.fingerprint, environment))  # noqa: S606 - our own command
