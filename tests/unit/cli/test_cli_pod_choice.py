"""Which of a workload's pods ``exec``, ``logs``, ``port-forward`` and ``why`` use."""

from unittest.mock import AsyncMock

from sextant._tools.cli.kubectl.pods import pods_of


async def test_a_pod_that_is_being_deleted_comes_after_its_successor():
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    old = {"creationTimestamp": "2026-01-01T00:00:00Z", "deletionTimestamp": "2026-01-01T00:02:00Z"}
    new = {"creationTimestamp": "2026-01-01T00:01:00Z"}
    session = AsyncMock()
    session.client.list.return_value = {"items": [{"metadata": one, "status": status} for one in (old, new)]}
    assert [pod["metadata"] for pod in await pods_of(session, "app=web")] == [new, old]
