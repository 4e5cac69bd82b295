"""The Node's ``status.volumesInUse``, which tells the attach/detach controller what it must not detach yet."""

import asyncio
from collections.abc import Callable, Iterable

from sextant._shared.kube.client.resources import NODES
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.attachments import CONTROLLER_MANAGED


class VolumesInUse:
    """Reports the attached volumes that this node has mounted, or is about to mount."""

    def __init__(self, client: RestClient, node: str) -> None:
        self._client, self._node = client, node
        self._reported: list[str] | None = None
        self._reporting = asyncio.Lock()

    async def report(self, current: Callable[[], Iterable[str]]) -> None:
        """Write the unique volume names that ``current`` returns, if they have changed."""
        async with self._reporting:
            names = sorted(set(await asyncio.to_thread(current)))
            if names == self._reported:
                return
            is_first, self._reported = self._reported is None, None  # a failed request may have been carried out
            await self._client.patch(NODES, self._node, {"status": {"volumesInUse": names}}, subresource="status")
            if is_first:  # second, since it tells the controller to rely on the list
                await self._client.patch(NODES, self._node, {"metadata": {"annotations": {CONTROLLER_MANAGED: "true"}}})
            self._reported = names
