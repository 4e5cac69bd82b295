"""Hands sockets of a rootless node's network to the cluster's systems, and those of the machine's to the node.

``wire.pod_network`` and ``node.net.machine_network`` are the other sides.
"""

import asyncio
import os
import socket
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from ipaddress import IPv4Network
from pathlib import Path
from urllib.parse import urlsplit

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._shared.foundation.children.blocking import blocking_output
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.linux.netns import open_socket, run_inside
from sextant._shared.foundation.programs import ProgramError, search_path
from sextant._shared.foundation.unix_sockets import short_address
from sextant._shared.kube.kinds.docker_networks import DEFAULT_RANGE
from sextant._shared.wire.pod_network import DOCKER_NETWORK_VARIABLE, POD_NETWORK_VARIABLE
from sextant._systems.kubernetes.node.net.machine_network import SOCKET_KINDS, MachineNetwork
from sextant._systems.kubernetes.node.net.routes import overlapping, read_routes

_RETRY_SECONDS = 0.1
_UPLINK_RULES = """
add table ip sextant-uplink
add chain ip sextant-uplink output {{ type filter hook output priority 0; }}
flush chain ip sextant-uplink output
add rule ip sextant-uplink output oifname "tap0" ip daddr {{ {ranges} }} reject with icmp type net-unreachable
"""


class SocketBroker:
    """Answers each connection to the Unix socket at ``path``, which only its owner may use, with a new socket."""

    def __init__(self, path: Path, make_socket: Callable[[], socket.socket]) -> None:
        self._path = path
        self._make_socket = make_socket

    async def start(self, host: Host) -> None:
        self._path.unlink(missing_ok=True)
        listener = socket.socket(socket.AF_UNIX)
        try:
            with short_address(self._path) as address:
                listener.bind(address)
            self._path.chmod(0o600)  # nobody can connect before listen
            listener.listen(socket.SOMAXCONN)
            listener.setblocking(False)
        except OSError:
            listener.close()
            raise
        host.spawn(self._serve(listener, host), name="socket broker")

    async def stop(self) -> None:
        self._path.unlink(missing_ok=True)

    async def _serve(self, listener: socket.socket, host: Host) -> None:
        with listener:
            while True:
                try:
                    channel, _ = await asyncio.get_running_loop().sock_accept(listener)
                    with channel, self._make_socket() as made:
                        socket.send_fds(channel, [b"."], [made.fileno()])
                except ConnectionError:
                    host.logger.debug("a system has stopped waiting for its socket")
                except OSError as error:
                    host.logger.warning("a system gets no socket of the pod network: %s", error)
                    await host.clock.sleep(_RETRY_SECONDS)


def machine_brokers(layout: Layout) -> dict[str, SocketBroker]:
    """Return the brokers of this process's network, in which Docker's engine publishes its containers' ports."""
    machine = MachineNetwork(layout.run)
    return {
        f"machine-{kind}": SocketBroker(machine.broker(kind), partial(socket.socket, *arguments))
        for kind, arguments in SOCKET_KINDS.items()
    }


def pod_network_environment(layout: Layout, settings: ClusterSettings) -> dict[str, str]:
    """Return the variables with which a system on the host reaches pods and Services: none, unless it is rootless.

    A range that overlaps a network of the host is left out, and so are the addresses of an external store.
    """
    if not settings.node or os.geteuid() == 0:
        return {}
    try:
        routes = read_routes()
    except ProgramError:  # the host checks report it
        routes = []
    members = list(_store_addresses(settings.store))
    variables = {}
    for name, ranges in ((POD_NETWORK_VARIABLE, _ranges(settings)), (DOCKER_NETWORK_VARIABLE, [DEFAULT_RANGE])):
        networks = [IPv4Network(cidr, strict=False) for cidr in ranges if not overlapping(routes, cidr)]
        for member in members:
            networks = [part for network in networks for part in _without(network, member)]
        if networks:
            variables[name] = f"{','.join(map(str, networks))}={layout.pod_network_socket}"
    return variables


def _store_addresses(url: str) -> Iterator[IPv4Network]:
    """Yield the IPv4 addresses that the members in an ``etcd://`` URL have now."""
    members = url.removeprefix("etcd://").partition("?")[0]
    for member in map(str.strip, members.split(",")):
        with suppress(OSError, ValueError):  # the API server reports a member that it cannot find
            if host := urlsplit(member if "://" in member else f"//{member}").hostname:
                for *_, address in socket.getaddrinfo(host, None, socket.AF_INET, socket.SOCK_STREAM):
                    yield IPv4Network(address[0])


def _without(network: IPv4Network, part: IPv4Network) -> list[IPv4Network]:
    return list(network.address_exclude(part)) if part.subnet_of(network) else [network]


def prepare_broker(layout: Layout, settings: ClusterSettings, keeper: int) -> SocketBroker:
    """Return the broker for the network of the process ``keeper``, whose user namespace this process has joined."""
    network = Path(f"/proc/{keeper}/ns/net")
    run_inside(network, partial(keep_off_uplink, _ranges(settings)))
    return SocketBroker(layout.pod_network_socket, partial(open_socket, network, socket.AF_INET, socket.SOCK_STREAM))


def keep_off_uplink(ranges: Sequence[str]) -> None:
    """Reject this network namespace's connections to ``ranges`` that would leave through slirp4netns.

    Until the node has made its bridge, the default route would take them to the host's network.
    """
    apply_rules(_UPLINK_RULES.format(ranges=", ".join(ranges)))


def apply_rules(rules: str) -> None:
    """Run a script of nftables in the calling thread's network namespace."""
    blocking_output("nft", "-f", "-", input=rules, env=os.environ | {"PATH": search_path()})


def _ranges(settings: ClusterSettings) -> tuple[str, str]:
    return settings.pod_cidr, settings.service_cidr
