"""Forwards ports of a pod's loopback to the same ports of the node's, such as that of a local registry.

The listeners are in the pod's network namespace, so no other pod reaches them, and ``localhost:PORT`` names the same
server for the pod as for the node. The port policy says which namespace may have which port.
"""

import asyncio
import socket
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.netns import open_socket
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.hostports import LOOPBACK, PortPolicy, loopback_ports, writable_repositories
from sextant._shared.wire import machine_loopback
from sextant._shared.wire.dialer import open_stream
from sextant._systems.kubernetes.node.cri import CRIClient
from sextant._systems.kubernetes.node.net.forwarder import PortForwarder, local_socket
from sextant._systems.kubernetes.node.net.registry_gate import registry_gate
from sextant._systems.kubernetes.node.runtime_status import Sandbox


@dataclass(slots=True)
class _Listeners:
    sandbox_id: str
    by_port: dict[int, PortForwarder] = field(default_factory=dict)


class _ForwarderToMachine(PortForwarder):
    """Leads on to the machine's loopback if nothing listens on that of a rootless node."""

    async def _connect(self, peer: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        try:
            return await super()._connect(peer)
        except ConnectionRefusedError:
            if not machine_loopback.is_separate():
                raise
        with machine_loopback.chosen():
            return await open_stream(*self._target)


class LoopbackForwarding:
    """The forwarders of a node's pods. The policy is checked for each connection, so a revocation applies at once.

    ``network`` is the network namespace whose loopback is meant, if it is not this process's. It is held open, since a
    path below /proc may come to name another process.
    """

    def __init__(
        self, host: Host, cri: CRIClient, policy: Callable[[], PortPolicy], network: Path | None = None
    ) -> None:
        self._host, self._cri, self._policy = host, cri, policy
        self._network = network.open("rb") if network else None
        self._pods: dict[str, _Listeners] = {}

    async def sync(self, pod: JSONObject, sandbox: Sandbox | None) -> None:
        """Listen in a ready ``sandbox`` on the ports that the pod asks for and may have, and on no others.

        Raises:
            ValueError: the pod's annotation is malformed.
            OSError, CRIError: a port cannot be opened.

        """
        uid, namespace = meta.uid(pod), meta.namespace(pod)
        sandbox_id = sandbox.id if sandbox and sandbox.is_ready else ""
        if uid in self._pods and self._pods[uid].sandbox_id != sandbox_id:
            await self.forget(uid)
        ports = loopback_ports(pod) if sandbox_id else []
        for port in self._pods[uid].by_port.keys() - ports if uid in self._pods else ():
            await self._pods[uid].by_port.pop(port).stop()
        for port in ports:
            listeners = self._pods.setdefault(uid, _Listeners(sandbox_id)).by_port
            if port not in listeners and not self._policy().loopback_refusal(namespace, port):
                listeners[port] = await self._listen(sandbox_id, namespace, port, writable_repositories(pod).get(port))

    async def forget(self, uid: str) -> None:
        """Close a pod's listeners, which would keep its network namespace alive."""
        if listeners := self._pods.pop(uid, None):
            for forwarder in list(listeners.by_port.values()):
                await forwarder.stop()

    async def stop(self) -> None:
        for uid in list(self._pods):
            await self.forget(uid)
        if self._network is not None:
            self._network.close()

    async def _listen(self, sandbox_id: str, namespace: str, port: int, writable: set[str] | None) -> PortForwarder:
        def node_socket() -> socket.socket:
            if refusal := self._policy().loopback_refusal(namespace, port):
                raise PermissionError(refusal)
            if self._network is None:
                return local_socket()
            return open_socket(Path(f"/proc/self/fd/{self._network.fileno()}"), socket.AF_INET, socket.SOCK_STREAM)

        netns = await self._cri.network_namespace(sandbox_id)
        listening = await asyncio.to_thread(open_socket, netns, socket.AF_INET, socket.SOCK_STREAM)
        forwarder: PortForwarder
        if writable is None:
            forwarder = _ForwarderToMachine(LOOPBACK, port, LOOPBACK, port, near=lambda: listening, far=node_socket)
        else:
            forwarder = registry_gate(port, port, writable, lambda: listening, node_socket)
        await forwarder.start(self._host)
        return forwarder
