"""The local node's container runtime, for what Kubernetes' API lacks: another user, a signal, lossless attaching.

Its socket belongs to the cluster's owner, so this gives nobody new rights. The calls are the CRI's, in JSON.
"""

from urllib.parse import urlsplit

import orjson

from sextant._cluster.layout import Layout
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.remotecommand import V5
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import WebSocket
from sextant._tools.compose.errors import RefusalError


class NoContainerError(SextantError):
    """The local node does not have a container, or not in the state that a call needs."""


class LocalRuntime:
    """A client of the runtime. Unlike the node's own, it loads neither gRPC nor the CRI's schema."""

    def __init__(self, layout: Layout) -> None:
        self._http = HttpClient(f"unix://{layout.cri_socket}")

    async def call(self, method: str, request: JSONObject, service: str = "RuntimeService") -> JSONObject:
        headers = [("content-type", "application/json")]
        target = f"/runtime.v1.{service}/{method}"
        response = await self._http.request("POST", target, headers=headers, body=orjson.dumps(request))
        reply: JSONObject = orjson.loads(response.body)
        if response.status >= 400:
            raise (NoContainerError if response.status in (404, 409) else RefusalError)(reply["message"])
        return reply

    async def image_id(self, name: str) -> str:
        """Return the id of an image; "" if the node lacks it."""
        status = await self.call("ImageStatus", {"image": {"image": name}}, "ImageService")
        return str((status.get("image") or {}).get("id", ""))

    async def image_config(self, name: str) -> JSONObject:
        """Return the ``config`` section of an image's configuration; it is empty if the node lacks the image."""
        status = await self.call("ImageStatus", {"image": {"image": name}, "verbose": True}, "ImageService")
        return (orjson.loads(status["info"]["info"])["imageSpec"].get("config") or {}) if status.get("image") else {}

    async def stream(self, method: str, request: JSONObject) -> WebSocket:
        """Open the stream of an ``Exec`` or ``Attach``."""
        url = (await self.call(method, request))["url"]
        return await self._http.websocket(urlsplit(url).path, subprotocols=[V5])

    async def signal(self, container_id: str, name: str) -> None:
        await self.call("SignalContainer", {"containerId": container_id, "signal": name})

    async def close(self) -> None:
        await self._http.close()
