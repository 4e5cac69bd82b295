"""Which of a member's late writes are set aside."""

from sextant._cluster.ha.set_aside import _writes_in
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._systems.etcd.engine import PutRequest
from sextant._systems.etcd.local import local_engine


async def test_custom_resources_are_kept_whatever_their_group_is_called(tmp_path):
    kept = [f"/registry/{group}.example.com/checks/default/a" for group in ("events", "health", "leases")]
    engine = local_engine(tmp_path, SystemClock())
    async with running({"store": engine}):
        for key in (*kept, "/registry/health", "/registry/events/default/a", "/registry/leases/default/a"):
            await engine.put(PutRequest(key.encode(), b"{}"))
    assert list(_writes_in(tmp_path, 0).objects) == kept
