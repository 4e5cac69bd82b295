"""Cluster DNS on a host with systemd-resolved, whose stub alone knows the servers of a VPN's domain."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from sextant._cluster.layout import Layout
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.dns.forward import Forwarder
from tests.support.hosts import needs_own_host, node_network, on_own_host, sh

pytestmark = [pytest.mark.slow, *needs_own_host]
STUB, PUBLIC = "127.0.0.53", "127.0.0.99"


class Resolver(asyncio.DatagramProtocol):
    """Denies every name, and notes that it was asked."""

    def __init__(self, address: str, asked: list[str]) -> None:
        self.address, self.asked = address, asked

    def connection_made(self, transport) -> None:
        self.transport = transport

    def datagram_received(self, data, addr) -> None:
        self.asked.append(self.address)
        self.transport.sendto(dns.build_reply(dns.parse_query(data), dns.Answer(dns.NXDOMAIN)), addr)


@contextlib.asynccontextmanager
async def resolvers(*addresses: str) -> AsyncIterator[list[str]]:
    asked: list[str] = []
    with contextlib.ExitStack() as stack:
        for address in addresses:
            listen = asyncio.get_running_loop().create_datagram_endpoint
            transport, _ = await listen(lambda address=address: Resolver(address, asked), (address, 53))
            stack.callback(transport.close)
        yield asked


def use_resolved(*servers: str) -> None:
    file = Path("/etc/resolv.conf").resolve()
    sh(f"""mount -t tmpfs -o size=64k none /run; mkdir -p /run/systemd/resolve {file.parent}
        printf 'nameserver %s\\n' {" ".join(servers)} > /run/systemd/resolve/resolv.conf
        echo nameserver {STUB} > /run/stub; [ -e {file} ] || touch {file}; mount --bind /run/stub {file}""")


@pytest.mark.parametrize(
    ("name", "behind_stub", "running", "asked"),
    [
        pytest.param("wiki.corp.example", [PUBLIC], [STUB, PUBLIC], STUB, id="a VPN's domain"),
        pytest.param("wiki.corp.example", [PUBLIC], [PUBLIC], PUBLIC, id="the stub is down"),
        pytest.param("wiki", [PUBLIC], [STUB, PUBLIC], PUBLIC, id="a single label"),
        pytest.param("wiki.corp.example", ["10.96.0.10", PUBLIC], [STUB, PUBLIC], PUBLIC, id="the stub would loop"),
    ],
)
@on_own_host
async def test_which_resolver_is_asked(tmp_path, name, behind_stub, running, asked):
    use_resolved(*behind_stub)
    async with node_network(Layout(tmp_path).create()), resolvers(*running) as seen:
        await Forwarder(lambda: ["10.96.0.10"]).records(name, dns.A)
    assert seen == [asked]
