"""An update that arrives while its object is being stored."""

import asyncio

import pytest

from sextant._systems.etcd.errors import Reason, RefusedError
from sextant._systems.kubernetes.apiserver.persistence.leases import LeasePool

EVENTS = "/api/v1/namespaces/default/events"
EVENT = {"metadata": {"name": "a"}, "involvedObject": {"kind": "Pod", "namespace": "default", "name": "a"}}


@pytest.mark.parametrize(("is_stored", "status"), [(True, 200), (False, 404)])
async def test_a_patch_waits_for_a_creation_that_has_begun(api, monkeypatch, is_stored, status):
    begun, granted = asyncio.Event(), asyncio.Event()

    async def slow_lease(_):
        begun.set()
        await granted.wait()
        if not is_stored:
            raise RefusedError(Reason.NO_SPACE)
        return 0

    monkeypatch.setattr(LeasePool, "lease", slow_lease)
    async with asyncio.TaskGroup() as requests:
        requests.create_task(api.post(EVENTS, EVENT))
        await begun.wait()
        patch = requests.create_task(api.patch(f"{EVENTS}/a", {"count": 2}))
        answered, _ = await asyncio.wait([patch], timeout=0.05)
        granted.set()
    assert not answered
    assert patch.result().status == status
