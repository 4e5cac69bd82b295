"""Connections to the pod network, for the API server of a control plane without a node.

That machine has no route to the pod network, in which the kubelets listen too. So it does what ``kubectl port-forward``
does, at a peer: an API server whose machine has a node. The peer authorizes the request and passes it to the pod's
kubelet. TLS with the pod runs inside this tunnel, so neither of them can read the calls or pose as the pod.

    HTTP client -- socket pair -- WebSocket -- peer -- kubelet -- the pod's port
"""

import asyncio
import logging
import socket
import ssl
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from sextant._cluster.bundled.webhook_relay import RELAY_PREFIX
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.port_forward import PROTOCOL, open_port, relay
from sextant._shared.kube.client.response_status import error_from_response
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.dialer import connect, race
from sextant._shared.wire.http.client_connection import ClientConnection
from sextant._shared.wire.http.messages import TransportError, UpgradeRefusedError, WebSocket
from sextant._shared.wire.tls import ClientTLS
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister
from sextant._systems.kubernetes.apiserver.dialer import EndpointSource, ServiceEndpoint

ATTEMPT_DELAY_SECONDS = 1.0
"""How long an attempt runs before the next peer or endpoint is tried beside it. A lost node gives no answer at all."""
_ENDPOINTS_TRIED: Final = 4

type _Opening = Callable[[RestClient], Awaitable[WebSocket]]
type _Handshake = Callable[[socket.socket], Awaitable[ClientConnection]]

logger = logging.getLogger("sextant.cluster")


class PodTunnel:
    """Dials a Service's endpoints. ``peers`` returns clients of the API servers that can reach the pods."""

    def __init__(
        self,
        objects: ObjectLister,
        peers: Callable[[], Awaitable[list[RestClient]]],
        is_remote_node: Callable[[str], bool],
    ) -> None:
        self._objects = objects
        self._peers = peers
        self._is_remote_node = is_remote_node
        self._relays = TaskSet(lambda error: logger.error("a tunnel to a pod failed", exc_info=error))

    async def close(self) -> None:
        await self._relays.cancel()

    async def dial(
        self,
        endpoints: EndpointSource,
        context: ssl.SSLContext | None,
        tls: ClientTLS | None,
        make: Callable[[], ClientConnection],
    ) -> ClientConnection:
        """Return a connection to the first endpoint that completes the TLS handshake. The caller sets the deadline.

        Raises:
            OSError: every endpoint failed; it is the error of the first.

        """
        server_name = tls.server_name if tls else None
        candidates = (await endpoints())[:_ENDPOINTS_TRIED]
        attempts = [partial(self._connect, endpoint, context, server_name, make) for endpoint in candidates]
        return await race(attempts, ClientConnection.abort, ATTEMPT_DELAY_SECONDS)

    async def dial_webhook(
        self,
        host: str,
        port: int,
        context: ssl.SSLContext | None,
        tls: ClientTLS | None,
        make: Callable[[], ClientConnection],
    ) -> ClientConnection:
        """Connect to the address in a webhook's URL through a peer, or else directly: a peer may be too old."""

        async def opening(peer: RestClient) -> WebSocket:
            return await peer.websocket(f"{RELAY_PREFIX}{host}:{port}", subprotocols=[PROTOCOL])

        server_name = tls.server_name if tls else None
        route, handshake = f"relay to {host}:{port}", partial(_handshake, context, server_name, make)
        attempts = [partial(self._through, peer, route, opening, handshake) for peer in await self._peers()]
        attempts.append(partial(_directly, host, port, context, server_name, make))
        return await race(attempts, ClientConnection.abort, ATTEMPT_DELAY_SECONDS)

    async def _connect(
        self,
        endpoint: ServiceEndpoint,
        context: ssl.SSLContext | None,
        server_name: str | None,
        make: Callable[[], ClientConnection],
    ) -> ClientConnection:
        pod = await self._remote_pod(endpoint)
        if pod is None:
            return await _directly(endpoint.host, endpoint.port, context, server_name, make)
        peers = await self._peers()
        if not peers:
            raise ConnectionError("this control plane has no node, and none that has one is running")
        handshake = partial(_handshake, context, server_name, make)
        route, opening = f"port-forward to pod {meta.key_of(pod)}", partial(open_port, pod=pod, port=endpoint.port)
        attempts = [partial(self._through, peer, route, opening, handshake) for peer in peers]
        return await race(attempts, ClientConnection.abort, ATTEMPT_DELAY_SECONDS)

    async def _remote_pod(self, endpoint: ServiceEndpoint) -> JSONObject | None:
        """Return the endpoint's pod, if another machine runs it.

        Users can write endpoints, so the pod must be in the Service's namespace and really have the address.
        """
        pod = await self._objects.find("", "pods", endpoint.namespace, endpoint.pod)
        if pod is None or not self._is_remote_node(pod["spec"].get("nodeName", "")):
            return None
        addresses = [entry["ip"] for entry in pod.get("status", {}).get("podIPs") or ()]
        return pod if endpoint.host in addresses else None

    async def _through(
        self, peer: RestClient, route: str, opening: _Opening, handshake: _Handshake
    ) -> ClientConnection:
        route = f"{route} through {peer.server}"
        try:
            websocket = await opening(peer)
        except UpgradeRefusedError as error:
            refusal = error_from_response(error.response.status, error.response.headers, error.response.body)
            raise ConnectionError(f"{route}: {refusal}") from error
        except TransportError as error:
            raise ConnectionError(f"{route}: {error}") from error
        near, far = socket.socketpair()
        node_errors: list[str] = []
        self._relays.spawn(_relay(websocket, far, node_errors.append), name=route)
        try:
            return await handshake(near)
        except ConnectionError as error:
            reason = node_errors[0] if node_errors else "closed during the TLS handshake"
            raise ConnectionError(f"{route}: {reason}") from error


async def _directly(
    host: str, port: int, context: ssl.SSLContext | None, server_name: str | None, make: Callable[[], ClientConnection]
) -> ClientConnection:
    _, connection = await connect(make, host, port, context=context, server_name=server_name)
    return connection


async def _handshake(
    context: ssl.SSLContext | None, server_name: str | None, make: Callable[[], ClientConnection], sock: socket.socket
) -> ClientConnection:
    loop = asyncio.get_running_loop()
    _, connection = await loop.create_connection(make, sock=sock, ssl=context, server_hostname=server_name)
    return connection


async def _relay(websocket: WebSocket, far: socket.socket, report: Callable[[str], None]) -> None:
    """Copy between the tunnel and the socket pair until either ends, and then close both."""
    reader, writer = await asyncio.open_connection(sock=far)
    try:
        await relay(websocket, reader, writer, report, ends_with_input=True)
    except (OSError, TransportError) as error:
        report(str(error))
    finally:
        writer.close()
