"""Clients race a host's addresses. A listener on loopback with a full backlog stands for a route to nowhere."""

import asyncio
import os
import socket
from contextlib import ExitStack
from pathlib import Path

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.images.remote.hosts import RegistryHost
from sextant._shared.images.remote.http import RegistryHttp
from sextant._shared.wire.egress import EgressPolicy
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from tests.support import event_loops

LIVE, SILENT, CLOSED = "127.0.0.1", "127.0.0.2", "127.0.0.3"


@pytest.fixture
def listener():
    """A listening socket at LIVE. SILENT drops connection attempts to the same port."""
    with ExitStack() as stack:
        live = stack.enter_context(socket.create_server((LIVE, 0)))
        silent = stack.enter_context(socket.create_server((SILENT, live.getsockname()[1]), backlog=0))
        stack.enter_context(socket.create_connection(silent.getsockname()))
        yield live


@pytest.fixture
async def port(listener):
    async def answer(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(answer, sock=listener):
        yield listener.getsockname()[1]


@pytest.fixture
def resolve_to(monkeypatch):
    def install(*addresses):
        async def getaddrinfo(host, port, **_):
            answers = addresses if host == "twice.test" else [host]  # uvloop also asks about IP addresses
            return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, port)) for address in answers]

        monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", getaddrinfo)

    return install


async def status(port, **options):
    client = HttpClient(f"http://twice.test:{port}", **options)
    try:
        return (await client.request("GET", "/", timeout_seconds=8)).status
    finally:
        await client.close()


async def pull(port, **options):
    http = RegistryHttp(RegistryHost(f"twice.test:{port}", **options), SystemClock(), silence=60)
    reply = await http.send("GET", f"http://twice.test:{port}/v2/", [])
    await reply.close()
    await http.close()
    return reply.status


async def test_a_silent_address_is_passed_over(port, resolve_to):
    resolve_to(SILENT, CLOSED, LIVE)
    assert await status(port) == 204
    assert await pull(port, dial_seconds=8) == 204


async def test_only_addresses_that_the_egress_policy_permits_are_raced(port, resolve_to):
    resolve_to(SILENT, LIVE, CLOSED)
    assert await status(port, egress=EgressPolicy().trusting(SILENT, LIVE)) == 204
    resolve_to(LIVE, CLOSED, "127.0.0.4")
    with pytest.raises(TransportError, match=CLOSED):
        await status(port, egress=EgressPolicy().trusting(CLOSED, "127.0.0.4"))


async def test_a_pull_that_cannot_connect_names_the_time_that_it_waited(port, resolve_to):
    resolve_to(SILENT)
    with pytest.raises(TransportError, match=r"no connection to http://twice.test:\d+ within 0.05 s"):
        await pull(port, dial_seconds=0.05)


def open_sockets():
    """Identify them by inode: a count would also change when an earlier socket is closed."""
    targets = (os.path.realpath(link) for link in Path("/proc/self/fd").iterdir())
    return {target for target in targets if "socket:" in target}


@pytest.mark.parametrize("run", event_loops.RUNNERS.values(), ids=list(event_loops.RUNNERS))
def test_a_race_leaves_no_socket_open(listener, run):
    from sextant._shared.wire.dialer import connect

    async def race(*addresses):
        transport, _ = await connect(asyncio.Protocol, "", listener.getsockname()[1], addresses=addresses)
        peer = transport.get_extra_info("peername")[0]
        transport.abort()
        return peer

    async def scenario():
        await race(LIVE)  # the loop opens descriptors of its own
        await asyncio.to_thread(int)
        before = open_sockets()
        assert await race(SILENT, LIVE) == LIVE
        with pytest.raises(ConnectionRefusedError):
            await race(CLOSED, "127.0.0.4")
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(race(CLOSED, SILENT), 0.05)
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)
        assert open_sockets() - before == set()

    run(scenario())


def test_address_families_alternate():
    from sextant._shared.wire.dialer import _interleaved

    assert _interleaved(["::1", "::2", "::3", LIVE, SILENT]) == ["::1", LIVE, "::2", SILENT, "::3"]
    assert _interleaved([LIVE, SILENT, "::1"]) == [LIVE, "::1", SILENT]
