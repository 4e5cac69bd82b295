"""The kinds of steps: how often each is drawn, and when it can be taken."""

import random
from typing import TYPE_CHECKING

from tests.support.ownership.model import CONTAINERS, DOCKER, SEXTANT, WORKLOADS

if TYPE_CHECKING:
    from tests.support.ownership.sequence import Sequence

WEIGHTS = {
    "sextant-up": 10,
    "sextant-down": 3,
    "sextant-down-v": 1.5,
    "sextant-stop": 3,
    "sextant-start": 5,
    "sextant-run": 3,
    "docker-up": 10,
    "docker-down": 3,
    "docker-down-v": 1.5,
    "docker-stop": 3,
    "docker-start": 4,
    "docker-run": 3,
    "dev": 4,
    "to-workloads": 2,
    "to-containers": 6,
    "move": 4,
    "snapshot": 4,
    "restore-first-snapshot": 3,
    "restore-last-snapshot": 3,
    "backup": 2.5,
    "restore-backup": 3,
    "upgrade": 20,
    "rollback": 5,
    "forced-rollback": 5,
    "kill-control-plane": 0.7,
    "kill-node": 1.5,
    "kill-supervisor": 0.7,
    "kill-monitor": 2,
    "kill-service": 2,
    "reboot": 2.5,
    "full-disk": 1,
    "crash-on-full-disk": 2,
}
CRASHES = {"kill-monitor", "kill-service", "crash-on-full-disk"}
# As in Docker, a service cannot start again while its bind mounts name a folder that has gone.
AFTER_A_MOVE = {"sextant-up", "sextant-down", "docker-up", "docker-down", "dev", "to-workloads"}
WRONG_IN_OLD_RELEASES = {"move", "to-containers", "restore-first-snapshot", "restore-last-snapshot", "restore-backup"}
WRONG_IN_OLD_RELEASES |= {"crash-on-full-disk", "full-disk"}


def draw(generator: random.Random, sequence: "Sequence") -> str:
    steps = [step for step in WEIGHTS if is_possible(step, sequence)]
    if sequence.project.running == WORKLOADS and sequence.project.has_crashed:
        # After its second crash, a pod waits for 10 s and more.
        steps = [step for step in steps if step not in CRASHES]
    return generator.choices(steps, [WEIGHTS[step] for step in steps])[0]


def is_possible(step: str, sequence: "Sequence") -> bool:
    project = sequence.project
    if project.is_moved and step not in AFTER_A_MOVE:
        return False
    if sequence.is_old and not _suits_old_release(step, sequence):
        return False
    if step in CRASHES:
        return bool(project.running)
    conditions = {
        "sextant-start": bool(project.forms & sequence.forms_seen_by(SEXTANT)),
        "sextant-stop": bool(project.forms & sequence.forms_seen_by(SEXTANT)),
        "docker-start": CONTAINERS in project.forms or project.running == WORKLOADS,
        "docker-stop": bool(project.forms),
        "to-containers": WORKLOADS in project.forms,
        "restore-first-snapshot": len(sequence.snapshots) > 1,
        "restore-last-snapshot": bool(sequence.snapshots),
        "restore-backup": bool(sequence.backups),
        "upgrade": sequence.is_old,
        "rollback": bool(sequence.way_back),
        "forced-rollback": sequence.way_back == "0.3.0",
    }
    return conditions.get(step, True)


def _suits_old_release(step: str, sequence: "Sequence") -> bool:
    """Leave out the orders that only an earlier release gets wrong, and the commands that it lacks."""
    project = sequence.project
    has_engine = sequence.machine.release != "0.3.0"
    if step in WRONG_IN_OLD_RELEASES:
        return False
    if step.startswith("docker-"):
        return has_engine and SEXTANT not in project.tools
    if not step.startswith(("sextant-", "dev", "to-")):
        return True
    if DOCKER in project.tools:
        return False
    if step == "to-workloads":
        return has_engine and CONTAINERS not in project.forms
    is_move_to_containers = step == "sextant-up" and project.removal and project.removal.form == WORKLOADS
    return not (has_engine and is_move_to_containers)
