"""An upgrade's state machine, interrupted before each of its effects. ``tests/e2e`` does that to real clusters."""

import asyncio
import errno
import itertools
import os
import random
import sys

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.supervision import handover, trial, upgrade_journal
from sextant._cluster.supervision.handover import upgrade_notice
from sextant._cluster.supervision.process_status import ProcessState, save_states
from sextant._cluster.supervision.upgrade_journal import Build, Journal, Phase, Plan
from sextant._cluster.upgrade import worker
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError

FIRST, OLD, NEW = (Build(name, "9.1", sys.executable) for name in ("first", "old", "new"))
PLAN = Plan(OLD, NEW, "new", earlier=FIRST)


class Killed(BaseException):
    pass


class Machine:
    """Runs one build or none. ``faults`` names what happens before the effects with certain numbers."""

    def __init__(self, root, faults, working):
        self.layout = Layout(root / "data").create()
        self.away = root / "away"
        self.faults = {}
        self.effects = itertools.count()
        self.working = working
        self.running = OLD
        (self.layout.run / "code/old/sextant").mkdir(parents=True)
        upgrade_journal.begin(self.layout, Plan(FIRST, OLD, "old"))
        upgrade_journal.advance(self.layout, Phase.SWITCHING, Phase.DONE)
        self.faults = faults

    def effect(self):
        fault = self.faults.pop(next(self.effects), None)
        if fault == "kill":
            raise Killed
        if fault == "full":
            raise OSError(errno.ENOSPC, "No space left on device")
        if fault == "absent" and not self.away.exists():
            os.renames(self.layout.root, self.away)

    def switch(self, journal):
        self.effect()
        self.running = None
        self.effect()
        self.running = journal.wanted

    def require_ready(self, journal):
        self.effect()
        self.running = self.running or journal.wanted
        if self.running != journal.wanted or self.running not in self.working:
            raise SextantError("not ready")

    def attempt(self, work):
        """Return whether ``work`` came to its end. Afterwards the disk is back."""
        try:
            work()
        except Killed, OSError:
            return False
        finally:
            if self.away.exists():
                assert not self.layout.root.exists(), "written in the absent disk's place"
                os.renames(self.away, self.layout.root)
        return True


def upgrade(root, faults, working):
    machine = Machine(root, faults, working)

    def interruptible(call):
        return lambda *arguments, **options: machine.effect() or call(*arguments, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fsync", lambda _descriptor: machine.effect())
        for name in ("unlink", "replace"):
            patch.setattr(os, name, interruptible(getattr(os, name)))
        machine.attempt(lambda: upgrade_journal.begin(machine.layout, PLAN))
        while not machine.attempt(lambda: worker.carry_out(machine.layout, machine)):
            assert upgrade_journal.read(machine.layout).wanted in (OLD, NEW)
    journal = upgrade_journal.read(machine.layout)
    assert journal.is_finished
    assert machine.running == journal.wanted
    assert machine.running in working
    assert journal.predecessor == {OLD: FIRST, NEW: OLD}[machine.running]
    return machine


@pytest.mark.slow
@pytest.mark.parametrize("working", [(OLD, NEW), (OLD,)], ids=["good", "broken"])
@pytest.mark.parametrize("fault", ["kill", "full", "absent"])
def test_one_build_runs_after_a_fault_at_any_step(tmp_path, fault, working):
    undisturbed = upgrade(tmp_path, {}, working)
    assert undisturbed.running == working[-1]
    for step in range(next(undisturbed.effects)):
        assert upgrade(tmp_path / str(step), {step: fault}, working).faults == {}


@pytest.mark.parametrize("seed", range(20))
def test_one_build_runs_after_several_faults(tmp_path, seed):
    chance = random.Random(seed)
    faults = {chance.randrange(4, 30): chance.choice(["kill", "full", "absent"]) for _ in range(6)}
    upgrade(tmp_path, faults, chance.choice([(OLD, NEW), (OLD,)]))


def test_without_a_copy_the_new_build_stays_and_status_says_why(tmp_path):
    machine = Machine(tmp_path, {}, working=())
    upgrade_journal.begin(machine.layout, Plan(Build(), NEW, "new"))
    worker.carry_out(machine.layout, machine)
    assert machine.running == NEW
    assert upgrade_notice(machine.layout) == "the change to 9.1 (build new) has failed: not ready"


def test_a_forced_restart_keeps_the_way_back_and_a_rollback_uses_it_up():
    assert Journal(Phase.DONE, Plan(NEW, NEW, "new", earlier=OLD)).predecessor == OLD
    assert Journal(Phase.DONE, Plan(NEW, OLD, "new", earlier=OLD)).predecessor is None


def test_a_journal_of_a_later_version_is_reported_and_not_carried_out(tmp_path):
    layout = Layout(tmp_path).create()
    upgrade_journal.begin(layout, Plan(OLD, NEW, "new", version=2))
    assert not upgrade_journal.is_under_way(layout)
    assert "switching.json" in upgrade_notice(layout)


def test_a_failed_upgrade_whose_cause_was_mended_is_done(tmp_path):
    layout = Layout(tmp_path).create()
    upgrade_journal.record(layout, PLAN, Phase.FAILED)
    upgrade_journal.advance(layout, Phase.FAILED, Phase.DONE)
    assert upgrade_journal.read(layout) == Journal(Phase.DONE, PLAN)


@pytest.mark.parametrize(("failing", "outcome"), [("control-plane", Phase.RETURNED), ("metrics", Phase.DONE)])
async def test_a_trial_goes_back_to_the_last_build_that_started(tmp_path, monkeypatch, failing, outcome):
    monkeypatch.setattr(trial, "_POLL_SECONDS", 0.01)
    layout = Machine(tmp_path, {}, working=()).layout
    upgrade_journal.record(layout, PLAN, Phase.TRIAL)
    handover._record_installation(layout)
    assert not upgrade_journal.is_under_way(layout)
    save_states(layout.parts_file, [ProcessState(failing, restarts=3)])
    has_started = asyncio.Event()
    is_paused = asyncio.Event()
    if outcome is Phase.DONE:
        asyncio.get_running_loop().call_later(0.1, has_started.set)
    await trial.judge(layout, ClusterSettings(), has_started, is_paused.set, SystemClock())
    journal = upgrade_journal.read(layout)
    assert (journal.phase, journal.plan.old, is_paused.is_set()) == (outcome, OLD, outcome is Phase.RETURNED)
