"""The local programs of one cluster: their access to the API server, and its routes to their pods."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from socket import socket

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.foundation.terminal import without_sequences
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.cache.informer import Deleted, EventHandler, last_state
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.resources import CONFIGMAPS, SECRETS
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.node.net.forwarder import PortForwarder
from sextant._tools.simulation.local.access import ApiAccess
from sextant._tools.simulation.local.network import LOOPBACK, PodNetwork, pod_network
from sextant._tools.simulation.local.process import ProgramState
from sextant._tools.simulation.local.programs import LocalProgram
from sextant._tools.simulation.outcomes import _matches

_SHOWN_LINES = 15


class LocalPods:
    """A component that starts after the API server and before the nodes."""

    def __init__(self, programs: Sequence[LocalProgram], api: CompleteApiServer, pki: ClusterPKI) -> None:
        pair = pki.server()
        tls = ServerTLS(str(pair.certificate), str(pair.key), str(pki.ca_file))
        self.states = [ProgramState(program, ApiAccess(api.server.handler, tls)) for program in programs]
        self.ca_file = pki.ca_file
        self.deviations: set[str] = set()
        """What pods asked for and did not get."""
        self.outdated_volumes: dict[asyncio.Event, str] = {}
        """Events to set when a Secret or ConfigMap changes, each with its namespace."""
        self._api = api
        self._images: set[str] = set()
        self._networks: dict[str, PodNetwork] = {}
        self._ports: dict[tuple[str, int], int] = {}
        self._stack = AsyncExitStack()

    async def start(self, host: Host) -> None:
        self._host = host
        for state in self.states:
            self._stack.push_async_callback(state.access.server.stop)
            await state.access.server.start(host)
        informers = InformerFactory(client_for(self._api, "system:simulated-nodes", ("system:masters",)))
        handler = EventHandler(lambda new, _: self._changed(new), lambda _, new: self._changed(new), self._changed)
        for resource in (CONFIGMAPS, SECRETS):
            informers.informer(resource).add_handler(handler)
        host.spawn(informers.run(), name="volume sources")

    async def stop(self) -> None:
        await self._stack.aclose()

    def state_of(self, container: JSONMapping) -> ProgramState | None:
        """Return the first program that matches a container's image."""
        image = container.get("image") or ""
        self._images.add(image)
        return next((state for state in self.states if _matches(image, state.program.image)), None)

    @asynccontextmanager
    async def network(self, address: str, published: Sequence[str]) -> AsyncIterator[PodNetwork]:
        """Give the pod at the IPv4 ``address`` a network. The API server can dial it at its ``published`` addresses."""
        routes = self._api.server.dialer.loopback_ports
        async with pod_network(address) as network:
            self._networks[address] = network
            routes.update(dict.fromkeys(published, partial(self.loopback_port, address)))
            try:
                yield network
            finally:
                del self._networks[address]
                for alias in published:
                    del routes[alias]

    def loopback_port(self, address: str, port: int) -> int:
        """Return a port of this machine that leads to a pod's. It also serves the next pod with that address."""
        if (address, port) not in self._ports:
            target = self._networks[address].address
            forwarder = PortForwarder(LOOPBACK, 0, target, port, far=partial(self._socket_of, address, port))
            self._ports[address, port] = forwarder.listen()
            self._stack.push_async_callback(forwarder.stop)
            self._host.spawn(forwarder.start(self._host), name=f"forward to {address}")
        return self._ports[address, port]

    @asynccontextmanager
    async def api_route(self, state: ProgramState, network: PodNetwork) -> AsyncIterator[None]:
        """Make a program's port of the API server reachable on the loopback of a pod's own network too."""
        port = state.access.port
        forwarder = PortForwarder(LOOPBACK, port, LOOPBACK, port, near=network.make_socket)
        try:
            await forwarder.start(self._host)
            yield
        finally:
            await forwarder.stop()

    def warnings(self) -> list[str]:
        """Describe what the pods did not get, and the rights that their programs lacked."""
        rights = [
            f"{state.program.image} lacks a right: {right}"
            for state in self.states
            for right in state.access.missing_rights()
        ]
        return [*sorted(self.deviations), *rights]

    def unused(self) -> list[str]:
        """Describe the programs that never ran."""
        images = ", ".join(sorted(self._images)[:10]) or "none"
        return [
            f"--local {state.program.image}: no container with this image has started (images on the nodes: {images})"
            for state in self.states
            if not state.has_run
        ]

    def last_output(self) -> list[str]:
        """Return a paragraph for each program that has printed something."""
        paragraphs = []
        for state in self.states:
            lines = [without_sequences(line)[:300] for line in list(state.output)[-_SHOWN_LINES:]]
            if lines:
                paragraphs.append("\n  ".join([f"Last output of {state.program.image}:", *lines]))
        return paragraphs

    def _socket_of(self, address: str, port: int) -> socket:
        if address not in self._networks:
            raise ConnectionRefusedError(f"no local pod has the address {address}")
        return self._networks[address].socket_for(port)

    def _changed(self, obj: Deleted) -> None:
        for event, namespace in self.outdated_volumes.items():
            if namespace == meta.namespace(last_state(obj)):
                event.set()
