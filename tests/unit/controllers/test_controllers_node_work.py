"""The node life cycle's work for one node does not grow with the number of nodes."""

from contextvars import ContextVar

import pytest

from sextant._shared.kube.client import resources as r
from sextant._systems.kubernetes.controllers.nodes import lifecycle

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def judged(monkeypatch):
    """By node, those whose readiness was looked at for it. Set up before the controllers are made."""
    found, looked_at = {}, ContextVar("looked_at")
    sync, ready_status = lifecycle.NodeLifecycleController.sync, lifecycle.ready_status

    async def noting_sync(self, name):
        looked_at.set(found.setdefault(name, set()))
        return await sync(self, name)

    def noting_status(node):
        looked_at.get(set()).add(node["metadata"]["name"])
        return ready_status(node)

    monkeypatch.setattr(lifecycle.NodeLifecycleController, "sync", noting_sync)
    monkeypatch.setattr(lifecycle, "ready_status", noting_status)
    return found


async def test_a_node_is_judged_without_a_look_at_the_others(judged, world):
    names = ("a", "b", "c")
    for name in names:
        await world.client.create(r.NODES, {"metadata": {"name": name}})

    async def are_judged():
        return all(judged.get(name) for name in names)

    await world.until(are_judged)
    assert judged == {name: {name} for name in names}
