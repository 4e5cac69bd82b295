"""The route by which a control plane without a node connects to a webhook whose URL is on the pod network.

The policies' webhook has such a URL. The route speaks port-forward's protocol, and TLS with the webhook runs inside it.
"""

import asyncio
import contextlib
from collections.abc import Iterator
from functools import partial
from ipaddress import IPv4Network, ip_address
from typing import Final
from urllib.parse import urlsplit

from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import failure
from sextant._shared.kube.client.port_forward import DATA, ERROR, PIECE, PROTOCOL
from sextant._shared.wire.dialer import open_stream
from sextant._shared.wire.http.messages import TransportError, WebSocket, WebSocketResponse
from sextant._shared.wire.urls import is_ip_address
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister
from sextant._systems.kubernetes.apiserver.pki.cluster import KUBELET_CLIENT
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.server import ApiServer

RELAY_PREFIX: Final = "/webhook-relay/"
_CONFIGURATIONS: Final = ("mutatingwebhookconfigurations", "validatingwebhookconfigurations")
_CONNECT_SECONDS: Final = 10.0


def is_on_network(host: str, network: IPv4Network) -> bool:
    return is_ip_address(host) and ip_address(host) in network


class WebhookRelay:
    """Serves ``/webhook-relay/IP:PORT`` to other API servers, for the addresses that webhook configurations name."""

    def __init__(self, server: ApiServer, pod_network: IPv4Network) -> None:
        self._server = server
        self._objects = ObjectLister(server.registry)
        self._pod_network = pod_network

    def install(self) -> None:
        self._server.routes.paths[RELAY_PREFIX] = self._handle

    async def _handle(self, context: RequestContext) -> WebSocketResponse:
        if context.user.name != KUBELET_CLIENT.common_name:
            raise failure(403, "Forbidden", "only API servers may use the relay to webhooks")
        wanted = context.request.path.removeprefix(RELAY_PREFIX)
        for plural in _CONFIGURATIONS:
            for configuration in await self._objects.list("admissionregistration.k8s.io", plural, fresh=True):
                for host, port in _addresses(configuration):
                    if f"{host}:{port}" == wanted and is_on_network(host, self._pod_network):
                        return WebSocketResponse(partial(_serve, host, port), PROTOCOL)
        raise failure(404, "NotFound", f"no webhook on the pod network has the address {wanted}")


def _addresses(configuration: JSONObject) -> Iterator[tuple[str, int]]:
    for webhook in configuration.get("webhooks") or ():
        with contextlib.suppress(ValueError):  # a port that nobody can call
            url = urlsplit(webhook["clientConfig"].get("url") or "")
            yield url.hostname or "", url.port or 443


async def _serve(host: str, port: int, websocket: WebSocket) -> None:
    """Copy between the WebSocket and the webhook until either ends."""

    async def inwards() -> None:
        while message := await websocket.receive():
            if isinstance(message, bytes) and message[0] == DATA:
                writer.write(message[1:])
                await writer.drain()

    async def outwards() -> None:
        while piece := await reader.read(PIECE):
            await websocket.send(bytes([DATA]) + piece)

    with contextlib.suppress(ConnectionError, TransportError):  # the caller sees the connection end
        for channel in (DATA, ERROR):
            await websocket.send(bytes([channel]) + port.to_bytes(2, "little"))
        try:
            reader, writer = await asyncio.wait_for(open_stream(host, port), _CONNECT_SECONDS)
        except OSError as error:
            await websocket.send(bytes([ERROR]) + (str(error) or "no connection in time").encode())
            return
        with contextlib.closing(writer):
            await first_of(inwards(), outwards())
