"""Which resource limits a rootless node enforces."""

import contextlib
from collections.abc import Collection

from sextant._cluster.layout import Layout
from sextant._cluster.rootless import delegation
from sextant._cluster.settings import lock_holder

_RESOURCES = {"memory": "memory", "cpu": "CPU", "pids": "processes"}
"""What each cgroup controller limits."""


def unenforced(controllers: Collection[str]) -> str:
    """Say which limits have no effect with these cgroup controllers; "" if all hold."""
    resources = [resource for controller, resource in _RESOURCES.items() if controller not in controllers]
    listed = " and ".join(", ".join(resources).rsplit(", ", 1))
    return f"limits of {listed} have no effect" if resources else ""


def expected_controllers() -> frozenset[str]:
    """Return the cgroup controllers that a new rootless node would get."""
    try:
        return delegation.offered_controllers()
    except delegation.NotDelegatedError:
        return frozenset()


def node_controllers(layout: Layout) -> frozenset[str]:
    """Return the cgroup controllers of a cluster's rootless node, or the expected ones if it does not run."""
    if keeper := lock_holder(layout.keeper_lock):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # it has just ended
            return delegation.controllers_of(keeper)
    return expected_controllers()
