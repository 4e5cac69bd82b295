"""The Engine implementation for a remote store: an etcd cluster or ``sextant run etcd``."""

from collections.abc import Sequence
from dataclasses import replace

from sextant._shared.foundation.component import Host, Status
from sextant._systems.etcd.etcd_client.client import EtcdClient, EtcdOptions


class EtcdEngine(EtcdClient):
    """An ``Engine`` and ``Component`` backed by the etcd client."""

    def __init__(self, endpoints: Sequence[str], options: EtcdOptions | None = None) -> None:
        options = options or EtcdOptions()
        # a component may be started before its store is
        super().__init__(endpoints, replace(options, connect_seconds=options.total_seconds))

    async def start(self, host: Host) -> None:
        """Wait until a member responds. The error names an unreachable endpoint."""
        try:
            await self.__aenter__()
            await self.status()
        except BaseException:
            await self.close()
            raise
        host.report(Status.READY)

    async def stop(self) -> None:
        await self.close()
