"""Carries out an upgrade's journal. Each step may be repeated, so a new worker goes on where a killed one stopped."""

import asyncio
import contextlib
import os
import sys
import time
from pathlib import Path

from sextant._cluster import outbound
from sextant._cluster.layout import Layout
from sextant._cluster.settings import load_settings, supervisor_pid
from sextant._cluster.supervision import upgrade_journal
from sextant._cluster.supervision.code_copies import environment_for
from sextant._cluster.supervision.earlier_firewall import prepare_firewall_for
from sextant._cluster.supervision.handover import can_start
from sextant._cluster.supervision.pausing import paused
from sextant._cluster.supervision.reserve import make_room
from sextant._cluster.supervision.running_code import running_fingerprint
from sextant._cluster.supervision.snapshot_lock import locked
from sextant._cluster.supervision.upgrade_journal import Build, Journal, Phase, Plan
from sextant._cluster.supervision.upgrade_worker import POLL_SECONDS, pid_file
from sextant._cluster.upgrade import checks
from sextant._cluster.upgrade.launchers import Detached, Launcher, SystemdUnit
from sextant._cluster.upgrade.restart import adopt_settings, stop_systems
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.reporting import Reporter, report_progress, reporting_to

HANDOVER_SECONDS = 120.0
"""How long a supervisor may take from the end of a pause to starting its first system."""


class Machine:
    """What the steps do to the cluster's processes."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout

    def switch(self, journal: Journal) -> None:
        """Stop the systems, and have the supervisor become the wanted build. One that hangs is stopped."""
        make_room(self._layout)
        if supervisor_pid(self._layout) is None:
            self._stop(journal)
            return
        try:
            self._hand_over(journal)
        except SextantError:
            if journal.phase is not Phase.RETURNING:
                raise
            self._stop(journal)  # the new supervisor hangs

    def require_ready(self, journal: Journal) -> None:
        """Start the cluster if it is stopped, and raise unless it becomes ready on the wanted build."""
        self._wait_for_handover()
        if not self._launcher(journal.plan, journal.wanted).start():
            raise SextantError("the cluster did not become ready")
        if running_fingerprint(self._layout) != journal.wanted.fingerprint:
            raise SextantError(f"the cluster has started on another build than {journal.wanted}")
        asyncio.run(checks.require_ready(self._layout, journal.plan.expected))

    def _stop(self, journal: Journal) -> None:
        stop_systems(self._layout)
        prepare_firewall_for(self._layout, journal.wanted)

    def _hand_over(self, journal: Journal) -> None:
        self._wait_for_handover()
        with locked(self._layout), paused(self._layout):
            self._layout.parts_file.unlink(missing_ok=True)
            settings = load_settings(self._layout)
            if settings and journal.phase is Phase.SWITCHING:
                adopt_settings(self._layout, settings)

    def _wait_for_handover(self) -> None:
        """Wait until the supervisor, if there is one, has written its state file anew."""
        for _ in range(int(HANDOVER_SECONDS / POLL_SECONDS)):
            _require_journal(self._layout)
            if supervisor_pid(self._layout) is None or self._layout.parts_file.exists():
                return
            make_room(self._layout)
            time.sleep(POLL_SECONDS)
        raise SextantError(f"the supervisor has started nothing: see {self._layout.supervisor_log}")

    def _launcher(self, plan: Plan, build: Build) -> Launcher:
        if plan.unit and supervisor_pid(self._layout) is None:
            return SystemdUnit(self._layout, plan.unit, plan.is_user_unit, plan.supervisor)
        return Detached(self._layout, build.python, environment_for(self._layout, build.fingerprint, os.environ))


def carry_out(layout: Layout, machine: Machine) -> None:
    """Take the journal to a final phase.

    Raises:
        OSError: the disk fails or has gone. Nothing more is started, and the journal stays as it is.

    """
    journal = _require_journal(layout)
    while not journal.is_finished:
        try:
            following = _step(journal, machine)
        except Exception as error:
            if journal.phase is Phase.RETURNING and isinstance(error, OSError):
                raise  # the next worker tries again: there is nowhere else to go
            following = _after_failure(layout, journal, one_sentence(error))
        upgrade_journal.advance(layout, journal.phase, following)
        journal = _require_journal(layout)


def _step(journal: Journal, machine: Machine) -> Phase:
    """Do the work of the present phase, and return the next."""
    if journal.phase is Phase.SWITCHING:
        report_progress("restarting the systems; pods keep running")
        machine.switch(journal)
        return Phase.CHECKING
    if journal.phase is Phase.CHECKING:
        machine.require_ready(journal)
        return Phase.DONE
    report_progress(f"going back to {journal.wanted}")
    machine.switch(journal)
    machine.require_ready(journal)
    return Phase.RETURNED


def _after_failure(layout: Layout, journal: Journal, reason: str) -> Phase:
    if journal.phase is Phase.RETURNING:
        upgrade_journal.add_reason(layout, f"after going back: {reason}")
        return Phase.RETURNED
    upgrade_journal.add_reason(layout, reason)
    if can_start(layout, journal.plan.old):
        return Phase.RETURNING
    # Without a way back, a new build that runs is better than stopped systems.
    return Phase.CHECKING if journal.phase is Phase.SWITCHING else Phase.FAILED


def _require_journal(layout: Layout) -> Journal:
    journal = upgrade_journal.read(layout)
    if journal is None:
        raise FileNotFoundError(f"the journal in {upgrade_journal.directory(layout)} has gone")
    return journal


class _Log(Reporter):
    def progress(self, text: str) -> None:
        with contextlib.suppress(OSError):  # a full disk stops no step
            os.write(sys.stderr.fileno(), f"{text}\n".encode(errors="replace"))


def _main(layout: Layout) -> None:
    with contextlib.suppress(OSError):  # the supervisor then keeps its own variables
        pid_file(layout).write_text(str(os.getpid()))
    outbound.drop_saved(os.environ)
    with reporting_to(_Log()):
        carry_out(layout, Machine(layout))


if __name__ == "__main__":
    _main(Layout(Path(sys.argv[1])))
