"""The kinds of steps: how often each is drawn, and when it can be taken."""

import random
from typing import TYPE_CHECKING

from tests.support.ownership.model import CONTAINERS, WORKLOADS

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


def draw(generator: random.Random, sequence: Sequence) -> str:
    steps = [step for step in WEIGHTS if is_possible(step, sequence)]
    if sequence.project.running == WORKLOADS and sequence.project.has_crashed:
        # After its second crash, a pod waits for 10 s and more.
        steps = [step for step in steps if step not in CRASHES]
    return generator.choices(steps, [WEIGHTS[step] for step in steps])[0]


def is_possible(step: str, sequence: Sequence) -> bool:
    project = sequence.project
    if project.is_moved and step not in AFTER_A_MOVE:
        return False
    if step in ("sextant-start", "sextant-stop") and sequence.is_left_to_dev and project.may_wake:
        return False  # which form it means depends on whether a container has woken
    if step in CRASHES:
        return bool(project.running)
    conditions = {
        "sextant-start": bool(project.forms),
        "sextant-stop": bool(project.forms),
        "docker-start": CONTAINERS in project.forms or project.running == WORKLOADS,
        "docker-stop": bool(project.forms),
        "to-containers": WORKLOADS in project.forms,
        "restore-first-snapshot": len(sequence.snapshots) > 1,
        "restore-last-snapshot": bool(sequence.snapshots),
        "restore-backup": bool(sequence.backups),
        "upgrade": sequence.is_old,
        "rollback": bool(sequence.way_back),
        "to-workloads": sequence.makes_workloads,
    }
    return conditions.get(step, True)
