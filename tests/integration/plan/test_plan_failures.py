"""A failure inside the copy never passes for a verdict."""

import pytest

from sextant._shared.kube.client.controller.runner import TerminalError
from sextant._systems.kubernetes.controllers.replicaset import ReplicaSetController
from sextant._tools.plan.model import PlanError
from sextant._tools.plan.rehearsal import rehearsal
from tests.support.plans import apply, deployment, snapshot_of


async def caveats_when_replica_sets_raise(error, monkeypatch):
    async def sync(_self, _key):
        raise error

    snapshot = await snapshot_of()
    monkeypatch.setattr(ReplicaSetController, "sync", sync)
    async with rehearsal(snapshot) as copy:
        await apply(copy.cluster.client(), deployment("web", 1))
        await copy.settle()
    return [caveat.text for caveat in copy.caveats]


async def test_a_controller_that_crashes_ends_the_plan(monkeypatch):
    with pytest.raises(PlanError, match=r"no verdict.*replicaset failed on default/web-\w+: KeyError: 'spec'"):
        await caveats_when_replica_sets_raise(KeyError("spec"), monkeypatch)


async def test_a_controller_that_gives_up_is_named(monkeypatch):
    caveats = await caveats_when_replica_sets_raise(TerminalError("no way"), monkeypatch)
    assert any("may be incomplete" in text and text.endswith("no way") for text in caveats)
