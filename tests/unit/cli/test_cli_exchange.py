"""One question to a pod's port is bounded, whatever listens there."""

from contextlib import suppress

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.port_forward import PROTOCOL
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import WebSocketResponse
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._tools.cli.kubectl import port_forward
from sextant._tools.cli.kubectl.port_forward import ForwardError, exchange
from sextant._tools.cli.kubectl.session import Session

POD = {"metadata": {"name": "p", "namespace": "default"}}


async def answer_of(pieces, then_silent_for=0):
    async def play(socket):
        await socket.receive()
        with suppress(ConnectionError):
            for piece in (b"P\0", *pieces):
                await socket.send(b"\0" + piece)
        await clock.advance(then_silent_for)

    async def handle(_request):
        return WebSocketResponse(play, PROTOCOL)

    clock, server = VirtualClock(), HttpServer(handle, [TCPListener()])
    async with running({"kubelet": server}):
        client = RestClient(HttpClient("http://{}:{}".format(*server.addresses[0])), timeout_seconds=50)
        try:
            return await exchange(Session(client, Discovery(client), "default", clock=clock), POD, 80, b"?")
        finally:
            await client.close()


async def test_an_answer_has_the_time_of_a_request():
    assert await answer_of([b"a", b"b"], then_silent_for=49) == b"ab"
    with pytest.raises(ForwardError, match="no whole answer from port 80 of pod p within 50 s"):
        await answer_of([b"a"], then_silent_for=51)


async def test_an_answer_has_a_largest_size(monkeypatch):
    monkeypatch.setattr(port_forward, "MAX_ANSWER_BYTES", 1 << 20)
    pieces = [b"x" * (1 << 16)] * 16
    assert len(await answer_of(pieces)) == 1 << 20
    with pytest.raises(ForwardError, match="port 80 of pod p is longer than 1 MiB"):
        await answer_of([*pieces, b"x"])
