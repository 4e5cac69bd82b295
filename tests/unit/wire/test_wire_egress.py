"""The egress policy: its address rules as pure functions, and its effect on a client of a mock server."""

import asyncio
import socket

import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.egress import (
    AllowList,
    EgressDeniedError,
    EgressPolicy,
    denial_reason,
    entry_for,
    parse_address,
)
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Response, TransportError
from sextant._shared.wire.http.server import HttpServer, TCPListener

DENIED = {
    "loopback": "127.0.0.1 127.255.0.9 127.1 2130706433 0x7f000001 0177.0.0.1 0x7F.1 127.0.0.1. ::1 [::1]"
    " ::ffff:127.0.0.1 ::ffff:7f00:1 ::127.0.0.1 64:ff9b::7f00:1",
    "unspecified": "0.0.0.0 0 0.1.2.3 :: ::ffff:0.0.0.0",
    "link-local": "169.254.0.1 0xa9fe0001 ::ffff:169.254.0.1 fe80::1 fe80::1%eth0",
    "multicast": "224.0.0.1 255.255.255.255 ff02::1",
    "metadata": "fd00:ec2::254 100.100.100.200",
}


@pytest.mark.parametrize("kind", DENIED)
def test_every_spelling_of_a_denied_address_is_denied(kind):
    assert [host for host in DENIED[kind].split() if kind not in denial_reason(parse_address(host))] == []


def test_other_addresses_are_not_denied_and_names_are_no_addresses():
    for host in ("10.88.0.7", "192.0.2.1", "128.0.0.1", "2001:db8::1", "::ffff:192.0.2.1", "fd00::1"):
        assert denial_reason(parse_address(host)) == ""
    for name in ("", "example.com", "127.0.0.1.example.com", "1password.com", "1.2.3.4.5"):
        assert parse_address(name) is None


def test_an_allow_list_as_people_write_it():
    allowed = AllowList.parse("\ufefflocalhost:9000 # minio\r\n/srv/c# models\t# ours\r\n127.0.0.1.9001\r\n")
    assert ([path.as_posix() for path in allowed.paths], allowed.invalid) == (["/srv/c# models"], ("127.0.0.1.9001",))
    for host, port, is_allowed in [("127.0.0.1", 9000, True), ("127.0.0.2", 9000, False), ("127.0.0.1", 9001, False)]:
        assert allowed.allows_address(host, parse_address(host), port) is is_allowed, (host, port)


def test_an_allow_list_covers_only_what_it_names():
    allowed = AllowList.parse(
        "# ours\r\n 127.0.0.1:5001 \r\n[::1]:80\nMinio.Test:9000\n169.254.7.0/24\nhttp://x/\na:99999"
    )
    assert allowed.invalid == ("http://x/", "a:99999")
    for host, address, port, is_allowed in [
        ("localhost", "127.0.0.1", 5001, True),
        ("localhost", "127.0.0.1", 5002, False),
        ("127.0.0.2", "127.0.0.2", 5001, False),
        ("::1", "::1", 80, True),
        ("minio.test.", "127.0.0.9", 9000, True),
        ("other.test", "127.0.0.9", 9000, False),
        ("a", "169.254.7.1", 1, True),
        ("a", "169.254.8.1", 1, False),
    ]:
        assert allowed.allows_address(host, parse_address(address), port) is is_allowed, (host, port)


@pytest.mark.parametrize(
    ("location", "entry"),
    [
        ("http://u:secret@localhost/x?token=1", "localhost:80"),
        ("oci://[::1]:5001/a:1", "[::1]:5001"),
        ("localhost:5001/a/b@sha256:00", "localhost:5001"),
        ("file:///srv/a%20b", "/srv/a b"),
        ("/srv/a", "/srv/a"),
        ("pvc://claim/a", ""),
        ("busybox:latest", ""),
    ],
)
def test_the_entry_for_a_location(location, entry):
    assert entry_for(location) == entry


async def test_files_are_denied_outside_allowed_directories_whether_or_not_they_exist(tmp_path):
    (tmp_path / "open").mkdir()
    (tmp_path / "marker").touch()
    (tmp_path / "open" / "link").symlink_to(tmp_path / "marker")
    policy = EgressPolicy().trusting(str(tmp_path / "open"))
    assert await policy.check_file(tmp_path / "open" / "new") == tmp_path / "open" / "new"
    for name in ("marker", "missing", "open/link", "open/../marker", "opener", "a\0"):
        with pytest.raises(EgressDeniedError, match="is a file of the host"):
            await policy.check_file(tmp_path / name)


@pytest.fixture
async def mock():
    async def answer(request):
        seen.append(request.headers.get("host"))
        return Response()

    seen, server = [], HttpServer(answer, [TCPListener()], guard=None)
    async with running({"mock": server}):
        yield server.addresses[0][1], seen


async def get(url, policy, **options):
    client = HttpClient(url, egress=policy, **options)
    try:
        return (await client.request("GET", "/")).status
    finally:
        await client.close()


@pytest.mark.parametrize("through_proxy", [False, True])
@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "a.localhost", "127.1", "[::ffff:127.0.0.1]"])
async def test_a_client_sends_nothing_to_loopback(mock, host, through_proxy):
    port, seen = mock
    with pytest.raises(TransportError, match="is a loopback address"):
        await get(f"http://{host}:{port}", EgressPolicy(), proxy=f"http://127.0.0.1:{port}" if through_proxy else "")
    assert seen == []


async def test_the_address_that_was_checked_is_dialled_and_the_name_is_resolved_once(mock, monkeypatch):
    async def resolve(host, port, **_):
        asked.append(host)
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", port))]

    (port, seen), asked = mock, []
    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", resolve)
    with pytest.raises(TransportError, match="is a loopback address"):
        await get(f"http://models.test:{port}", EgressPolicy())
    assert await get(f"http://models.test:{port}", EgressPolicy().trusting(f"models.test:{port}")) == 200
    assert (asked, seen) == (["models.test"] * 2, [f"models.test:{port}"])


async def test_an_entry_does_not_cover_the_other_addresses_of_a_name():
    async def registry():
        return AllowList.of(["127.0.0.1:5000"])

    assert await EgressPolicy(registry).resolve("localhost", 5000) == ["127.0.0.1"]
