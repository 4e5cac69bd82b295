"""The API server outlives a write that its store could not make."""

import errno

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.etcd.disk.appender import Appender
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig

pytestmark = pytest.mark.slow


async def test_reads_go_on_after_a_write_has_failed_on_a_full_disk(tmp_path, monkeypatch):
    def full(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    async def names():
        for _ in range(300):
            try:
                return [item["metadata"]["name"] for item in (await client.list(CONFIGMAPS, "default"))["items"]]
            except StatusError:
                await SystemClock().sleep(0.1)
        pytest.fail("lists are still refused")

    engine = local_engine(tmp_path, SystemClock())
    server = CompleteApiServer(ServerConfig(), engine)
    async with running({"store": engine, "apiserver": server}, {"apiserver": ("store",)}):
        client = RestClient(server.transport("admin", ("system:masters",)))
        await client.create(CONFIGMAPS, {"metadata": {"name": "before", "namespace": "default"}})
        assert await names() == ["before"]
        with monkeypatch.context() as patch:
            patch.setattr(Appender, "begin", lambda *_: False)
            patch.setattr(Appender, "write", full)
            with pytest.raises(StatusError):
                await client.create(CONFIGMAPS, {"metadata": {"name": "refused", "namespace": "default"}})
        assert await names() == ["before"]
        await client.close()
