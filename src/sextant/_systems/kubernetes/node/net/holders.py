"""Names who holds a port of the node's machine: a pod that declares it, or a program that listens on it."""

import asyncio
from collections.abc import Callable, Collection, Iterable, Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.listeners import ListeningSocket, SocketOwner, read_listeners, socket_owner
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.hostports import EVERY_ADDRESS, Claim, declared_host_ports
from sextant._systems.kubernetes.node.pod.spec import is_mirror


class PortHolders:
    """The holders of the machine's ports. ``pods`` returns the node's pods; sockets are as of the last ``refresh``.

    A declaration counts only if ``is_honoured`` accepts it, or if its pod has the port already. So a pod that the node
    refuses takes no port from anybody. Nor does a mirror pod, which never runs.
    """

    def __init__(
        self,
        pods: Callable[[], Iterable[JSONObject]] = tuple,
        is_honoured: Callable[[Claim], bool] = lambda _claim: True,
    ) -> None:
        self._pods = pods
        self._is_honoured = is_honoured
        self._sockets: list[ListeningSocket] = []
        self._owners: dict[int, SocketOwner | None] = {}

    async def refresh(self, ports: Collection[int]) -> None:
        """Read which programs listen on ``ports``."""
        self._sockets, self._owners = await asyncio.to_thread(self._read, ports) if ports else ([], {})

    def _read(self, ports: Collection[int]) -> tuple[list[ListeningSocket], dict[int, SocketOwner | None]]:
        listeners, known = read_listeners(), self._owners
        owners = {sock.inode: known[sock.inode] for sock in listeners if sock.inode in known}
        sockets = [sock for sock in listeners if sock.port in ports]
        return sockets, owners | {sock.inode: socket_owner(sock.inode) for sock in sockets if sock.inode not in owners}

    def pods_by_port(self, addresses: Collection[str]) -> dict[tuple[int, str], str]:
        """Name the pod that declares each host port and protocol on one of ``addresses``."""
        return {
            (claim.port, claim.protocol): f"the pod {meta.key_of(pod)}"
            for pod, claim in self._declared()
            if claim.address == EVERY_ADDRESS or claim.address in addresses
        }

    def listener(
        self, port: int, protocol: str, addresses: Collection[str] | None = None, *, only_root: bool = False
    ) -> str:
        """Name the pod or program that listens on a port of one of ``addresses``, or of any; "" if none does."""
        for sock in self._sockets:
            if only_root and sock.uid != 0:
                continue
            if (sock.port, sock.protocol) == (port, protocol) and (
                addresses is None or any(map(sock.serves, addresses))
            ):
                return self._name(self._owners[sock.inode])
        return ""

    def _declared(self) -> Iterator[tuple[JSONObject, Claim]]:
        for pod in sorted(self._pods(), key=meta.key_of, reverse=True):
            status, claims = pod.get("status") or {}, list(declared_host_ports(meta.namespace(pod), pod["spec"]))
            if status.get("phase") in ("Succeeded", "Failed") or is_mirror(pod):
                continue
            if pod["spec"].get("hostNetwork"):
                yield from ((pod, claim) for claim in claims if self._is_honoured(claim))
            elif status.get("podIP") or all(map(self._is_honoured, claims)):  # one refusal keeps it from starting
                yield from ((pod, claim) for claim in claims)

    def _name(self, owner: SocketOwner | None) -> str:
        if owner is None:
            return "a program of the machine"
        if pod := next((pod for pod in self._pods() if meta.uid(pod) == owner.pod_uid), None):
            return f"the pod {meta.key_of(pod)}"
        return f"the machine's program {owner.program!a} (pid {owner.pid})"
