"""The node's self-test: real packets from the pod network, through a Service and to cluster DNS.

Two probes stand in for pods: network namespaces on the bridge, without processes, images or API objects. The Service
between them exists only in the proxy's rules. A test starts no process, and the probes end with the agent.
"""

import asyncio
import contextlib
import errno
import os
import socket
import threading
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network

from sextant._shared.foundation.programs import ProgramError
from sextant._shared.foundation.syscalls import CLONE_NEWNET, unshare
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.dns.forward import DNS_PORT
from sextant._systems.kubernetes.node.net.routes import mtu_at, run_ip
from sextant._systems.kubernetes.node.services.model import Endpoint, ServicePort

PROBES = 2
PORT = 9


@dataclass(frozen=True, slots=True)
class Failure:
    """What did not work, and the netfilter hook that those packets pass."""

    symptom: str
    hook: str


class _Probe:
    """A network namespace on the bridge. One thread lives in it, and opens its sockets."""

    def __init__(self, link: str, address: IPv4Address) -> None:
        self.address = address
        self._link = link
        self._thread = ThreadPoolExecutor(1, link)

    async def attach(self, bridge: str, pods: IPv4Network) -> None:
        await asyncio.to_thread(self._delete_link)  # the kernel takes a while to remove that of the last agent
        await asyncio.wrap_future(self._thread.submit(unshare, CLONE_NEWNET))
        inside = await asyncio.wrap_future(self._thread.submit(threading.get_native_id))
        mac = (b"\x02\x54" + self.address.packed).hex(":")  # the same after a restart, as neighbour caches expect
        # with the bridge's MTU, which would otherwise follow that of its ports
        link = f"{self._link} master {bridge} mtu {await asyncio.to_thread(mtu_at, str(pods[1])) or 1500} up"
        await asyncio.to_thread(_ip, f"link add {link} type veth peer name eth0 address {mac} netns {inside}")
        steps = (f"address add {self.address}/{pods.prefixlen} dev eth0", "link set eth0 up")
        await asyncio.wrap_future(self._thread.submit(_ip, *steps, f"route add default via {pods[1]}"))

    def open(self, kind: int) -> socket.socket:
        sock = self._thread.submit(socket.socket, socket.AF_INET, kind).result()  # not awaited, so never leaked
        sock.setblocking(False)
        return sock

    def close(self) -> None:
        self._thread.shutdown()

    def _delete_link(self) -> None:
        with contextlib.suppress(OSError, ProgramError):  # it is gone
            socket.if_nametoindex(self._link)
            _ip(f"link delete {self._link}")


class SelfTest:
    """The probes of one node. They have the last two addresses of ``pod_cidr``, which the runtime gives to no pod."""

    def __init__(self, bridge: str, pod_cidr: str, service_cidr: str) -> None:
        self._bridge = bridge
        self._pods = IPv4Network(pod_cidr)
        self._cluster_ip = str(IPv4Network(service_cidr).network_address)  # which no Service can have
        self._probes: list[_Probe] = []
        self.addresses = (self._pods[-3], self._pods[-2])

    @property
    def service_port(self) -> ServicePort:
        """The Service for which the proxy must have rules."""
        endpoint = Endpoint(str(self.addresses[1]), PORT)
        return ServicePort("", "self-test", "", (self._cluster_ip,), "TCP", PORT, (endpoint,))

    async def run(self, dns_address: str, name: str, timeouts: Sequence[float]) -> Failure | None:
        """Call the Service, ask ``dns_address`` for the TXT record ``name``, and return the first failure.

        ``timeouts`` are the seconds that each attempt at either waits. Without an address, DNS is not tested.

        Raises:
            OSError: the probes cannot be made; ProgramError if they cannot be attached.

        """
        await self._attach()
        if error := await _retried(self._call_service, timeouts):
            return Failure(f"a call from the pod network through a Service fails ({error})", "forward")
        if dns_address and (error := await _retried(lambda: self._ask_dns(dns_address, name), timeouts)):
            return Failure(f"cluster DNS at {dns_address} does not answer the pod network ({error})", "input")
        return None

    def close(self) -> None:
        """Remove the probes. The next test makes new ones."""
        while self._probes:
            self._probes.pop().close()

    async def _attach(self) -> None:
        if self._probes:
            return
        self._probes = [_Probe(f"sextant-test{number}", address) for number, address in enumerate(self.addresses)]
        try:
            for probe in self._probes:
                await probe.attach(self._bridge, self._pods)
        except BaseException:
            self.close()
            raise

    async def _call_service(self) -> None:
        caller, endpoint = self._probes
        with endpoint.open(socket.SOCK_STREAM) as server, caller.open(socket.SOCK_STREAM) as client:
            server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            server.bind((str(endpoint.address), PORT))
            server.listen()
            await asyncio.get_running_loop().sock_connect(client, (self._cluster_ip, PORT))

    async def _ask_dns(self, address: str, name: str) -> None:
        query = dns.build_query(name, dns.TXT)
        with self._probes[0].open(socket.SOCK_DGRAM) as client:
            client.connect((address, DNS_PORT))
            client.send(query)
            reply = await asyncio.get_running_loop().sock_recv(client, 512)
        has_answers = any(reply[6:8])  # ANCOUNT
        if reply[:2] != query[:2] or not has_answers:
            raise OSError(errno.ENODATA, f"no record of {name}")


async def _retried(attempt: Callable[[], Awaitable[None]], timeouts: Sequence[float]) -> str:
    """Return "" as soon as an attempt succeeds, else the last one's error."""
    error = ""
    for seconds in timeouts:
        try:
            async with asyncio.timeout(seconds):
                await attempt()
        except OSError as failure:
            error = os.strerror(failure.errno) if failure.errno else "timed out"
        else:
            return ""
    return error


def _ip(*commands: str) -> None:
    run_ip("-batch", "-", stdin="\n".join([*commands, ""]).encode())
