"""A pod's DNS queries on their way through the kernel's rules and a real Envoy."""

import array
import asyncio
import fcntl
import json
import socket
import struct
import subprocess
from contextlib import ExitStack

from sextant._shared.foundation.linux.netns import open_socket
from sextant._systems.mesh.generate.config_generator import snapshot_for
from sextant._systems.mesh.inject.capture import PROXY_USER, ruleset
from sextant._systems.mesh.inject.dns import dns_ruleset
from sextant._systems.mesh.model.workloads import Workload
from sextant._systems.mesh.xds.documents import document_of
from sextant._systems.mesh.xds.resources import LISTENER
from tests.support.hosts import needs_own_host, on_own_host, sh, uplink
from tests.support.meshes import ENVOY, needs_envoy, obj, world_of
from tests.support.waits import becomes

pytestmark = [*needs_envoy, *needs_own_host]
A, TXT, AAAA = 1, 16, 28
SERVERS = (("192.0.2.1", 53), ("192.0.2.53", 53))
ADDRESS = "198.51.100.7"
SIOCETHTOOL, ETHTOOL_STXCSUM = 0x8946, 0x17
EDNS = b"\0" + struct.pack("!HHIH", 41, 1232, 0, 0)


def query(host, kind=A, additional=b"", flags=0x100):
    name = b"".join(bytes([len(label)]) + label.encode() for label in f"{host}.".split("."))
    return struct.pack("!6H", 7, flags, 1, 0, 0, bool(additional)) + name + struct.pack("!HH", kind, 1) + additional


def start_envoy(stack):
    ports = "ports: [{number: 5432, name: tcp, protocol: TCP}]"
    world = world_of(obj("ServiceEntry", f"hosts: [db.test, '*.wild.test'], addresses: [{ADDRESS}], {ports}"))
    listener = document_of(snapshot_for(world, Workload(captures_dns=True), ())[LISTENER].resources["dns"])
    config = json.dumps({"static_resources": {"listeners": [listener]}})
    flags = ("--disable-hot-restart", "--concurrency", "1", "-l", "error", "--config-yaml")
    stack.callback(stack.enter_context(subprocess.Popen([ENVOY, *flags, config])).kill)


def compute_checksums(sock):
    """Turn off eth0's offloading, as with ``ethtool -K eth0 tx off``. Otherwise its peer verifies no checksum."""
    command = array.array("I", [ETHTOOL_STXCSUM, 0])
    fcntl.ioctl(sock, SIOCETHTOOL, struct.pack("16sP16x", b"eth0", command.buffer_info()[0]))


def check_known_names(client):
    dig = query("db.test", additional=EDNS, flags=0x120)
    for asked in (query("db.test"), query("DB.Test", AAAA), query("a.wild.test"), dig):
        client.sendto(asked, SERVERS[1])
        answer, sender = client.recvfrom(512)
        assert (socket.inet_aton(ADDRESS) in answer, sender) == (True, SERVERS[1])


def check_other_names(client, servers):
    """Ask both servers at once from one socket, as musl does."""
    plain = [query(host) for host in ("Other.test", "web", "x.db.test", "db.test.svc.cluster.local", "_a.b.test")]
    others = (query("other.test", AAAA), query("db.test", TXT, EDNS), query("long." * 40 + "test"))
    pairs = [(asked, asked) for asked in (*plain, *others)]
    for asked, expected in (*pairs, (query("a.test", additional=EDNS, flags=0x120), query("a.test"))):
        for address in SERVERS:
            client.sendto(asked, address)
        for server in servers:
            received, sender = server.recvfrom(512)
            assert received == expected
            server.sendto(b"the server's own answer", sender)
            assert client.recvfrom(512) == (b"the server's own answer", server.getsockname())


@on_own_host
def test_absolute_names_are_answered_by_the_proxy_or_else_by_the_name_server(tmp_path):
    router = uplink(tmp_path)
    sh("ip address add 192.0.2.53/24 dev eth0", router)
    for _ in range(2):  # the init container may run again
        subprocess.run(["nft", f"{ruleset({})}\n{dns_ruleset(PROXY_USER)}"], check=True)
    with ExitStack() as stack:
        start_envoy(stack)
        asyncio.run(becomes(lambda: ":15053" in sh("ss -uln"), True))
        servers = [stack.enter_context(open_socket(router, socket.AF_INET, socket.SOCK_DGRAM)) for _ in SERVERS]
        for server, address in zip(servers, SERVERS, strict=True):
            server.bind(address)
            server.settimeout(20)
        client = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        client.settimeout(20)
        compute_checksums(client)
        check_known_names(client)
        check_other_names(client, servers)
        check_known_names(client)
