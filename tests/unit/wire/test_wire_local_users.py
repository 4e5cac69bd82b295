"""Which of the machine's users a cluster's server answers. tests/e2e/test_e2e_local_users.py tries all ports."""

import asyncio
import os
import socket

import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.linux.netns import open_socket
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.local_users import ALLOWED_USERS_VARIABLE
from sextant._shared.wire.socket_owners import peer_user
from tests.support.hosts import new_netns, on_own_host, sh
from tests.support.rootless import acting_as

pytestmark = pytest.mark.root
STRANGER = 4711


def socket_of(user, family=socket.AF_INET):
    with acting_as(user):
        return socket.socket(family)


async def answer(port, user, path="/", headers=""):
    client = socket_of(user)
    client.connect(("127.0.0.1", port))
    reader, writer = await asyncio.open_connection(sock=client)
    writer.write(f"GET {path} HTTP/1.0\r\n{headers}\r\n".encode())
    text = (await reader.read()).decode()
    writer.close()
    await writer.wait_closed()
    return int(text.split()[1]), text.partition("\r\n\r\n")[2]


@pytest.fixture
async def ports(tmp_path, monkeypatch):
    async def handle(_request):
        return Response(200, [], b"data")

    monkeypatch.setenv(ALLOWED_USERS_VARIABLE, str(tmp_path))
    server = HttpServer(handle, [TCPListener(), TCPListener(serves_every_user=True)])
    async with running({"server": server}):
        yield [port for _, port in server.addresses]


async def test_another_user_is_told_the_remedy(ports):
    assert await answer(ports[0], 0) == (200, "data")
    status, text = await answer(ports[0], STRANGER)
    assert status == 403
    assert f"sextant up --allow-user {STRANGER}" in text
    assert '"DENIED"' in (await answer(ports[0], STRANGER, "/v2/"))[1]
    assert await answer(ports[1], STRANGER) == (200, "data")


@pytest.mark.parametrize(
    ("path", "accept", "status"),
    [
        ("/api/v1/query", "", 403),
        ("/api/v1/query", "Accept: */*\r\n", 403),
        ("/v2/_catalog", "Accept: */*\r\n", 403),
        ("/v2/app/manifests/1", "", 403),
        ("/v2/app/manifests/1", "Accept: */*\r\n", 200),
    ],
)
async def test_the_owners_builder_gets_only_images(ports, path, accept, status):
    assert (await answer(ports[0], 0, path, f"User-Agent: buildkit/v0.35\r\n{accept}"))[0] == status


@pytest.mark.parametrize(("entry", "neighbour"), [(str(STRANGER), 403), ("all", 200)])
async def test_the_allowed_users_change_without_a_restart(ports, tmp_path, entry, neighbour):
    (tmp_path / entry).touch()
    assert await answer(ports[0], STRANGER) == (200, "data")
    assert (await answer(ports[0], STRANGER + 1))[0] == neighbour
    (tmp_path / entry).unlink()
    assert (await answer(ports[0], STRANGER))[0] == 403


async def test_a_server_outside_a_cluster_answers_everybody():
    async def handle(_request):
        return Response(204)

    assert ALLOWED_USERS_VARIABLE not in os.environ
    server = HttpServer(handle, [TCPListener()])
    async with running({"server": server}):
        assert (await answer(server.addresses[0][1], STRANGER))[0] == 204


@on_own_host
@pytest.mark.parametrize(
    ("listen", "family", "dial"),
    [
        ("127.0.0.1", socket.AF_INET, "127.0.0.1"),
        ("127.0.0.1", socket.AF_INET6, "::ffff:127.0.0.1"),
        ("::", socket.AF_INET, "127.0.0.1"),
        ("::", socket.AF_INET6, "::1"),
        ("::", socket.AF_INET6, "fe80::1%lo"),
        ("192.0.2.9", socket.AF_INET, "192.0.2.9"),
    ],
)
def test_a_local_client_is_known_while_it_is_there_and_never_taken_for_root(listen, family, dial):
    sh("ip address add 192.0.2.9/32 dev lo; ip address add fe80::1/64 dev lo nodad")
    is_dual = listen == "::"
    own_family = socket.AF_INET6 if is_dual else socket.AF_INET
    with socket.create_server((listen, 8000), family=own_family, dualstack_ipv6=is_dual) as server:
        client = socket_of(STRANGER, family)
        client.connect(socket.getaddrinfo(dial, 8000, family)[0][4])
        with server.accept()[0] as connection:
            assert peer_user(connection) == STRANGER
            client.close()
            with pytest.raises(OSError, match="does not list"):
                peer_user(connection)


@on_own_host
def test_a_client_is_known_through_a_services_address():
    sh("ip address add 192.0.2.9/24 dev lo")
    sh(
        "nft 'add table ip t; add chain ip t out { type nat hook output priority -100; }; "
        "add rule ip t out tcp dport 80 dnat to 192.0.2.9:8000'"
    )
    with socket.create_server(("192.0.2.9", 8000)) as server, socket_of(STRANGER) as client:
        client.connect(("192.0.2.50", 80))
        with server.accept()[0] as connection:
            assert peer_user(connection) == STRANGER


@on_own_host
def test_a_client_on_another_machine_is_no_local_user(tmp_path):
    other = new_netns(tmp_path / "other")
    sh(f"ip link add near type veth peer name far netns {other}; ip address add 192.0.2.1/24 dev near")
    sh("ip link set near up")
    sh("ip address add 192.0.2.2/24 dev far; ip link set far up", other)
    with (
        socket.create_server(("192.0.2.1", 8000)) as server,
        open_socket(other, socket.AF_INET, socket.SOCK_STREAM) as client,
    ):
        client.connect(("192.0.2.1", 8000))
        with server.accept()[0] as connection:
            assert peer_user(connection) is None
