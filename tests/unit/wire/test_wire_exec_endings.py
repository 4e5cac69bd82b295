"""An exec's output and exit code arrive over every hop, whichever side ends first.

The servers and sockets are real. The process is played by the test, which so decides the order of events.
"""

import asyncio
import contextlib
import io
import os
import select
import socket
import struct
from functools import partial
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest

from sextant._shared.cri.channels import V4, V5
from sextant._shared.cri.spdy_transports import upgrade_headers
from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client.stdio.channels import ExecError, Stdio, converse
from sextant._shared.wire.http import websocket
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.memory import PIPE_BYTES, raw_pair
from sextant._shared.wire.http.outbound import WriteBuffer
from sextant._shared.wire.http.raw import RawConnection
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.http.ws import WebSocketCore, new_key
from sextant._systems.containers.runtime.pods.execs import Exec
from sextant._systems.containers.runtime.streaming.server import StreamingServer, exit_status
from sextant._systems.containers.runtime.streaming.spdycommand import MAX_PENDING
from sextant._systems.containers.runtime.system.descriptors import Descriptor
from sextant._systems.kubernetes.apiserver.proxy import passthrough
from sextant._systems.kubernetes.node.kubeletapi.streaming import relay_spdy, relay_websocket
from sextant._tools.console.web import kubernetes
from tests.support.waits import until
from tests.unit.wire import test_wire_spdy as spdy

CODE = 7
STATUS = b"\x03" + exit_status(CODE)
LONG = bytes(range(256)) * 4096
"""More than a client reads ahead."""
HOPS = pytest.mark.parametrize("hop", ["runtime", "node", "apiserver"])


def pipe():
    return map(Descriptor, os.pipe())


class Hops:
    """A runtime's streaming server with one process, behind a node's proxy, behind an API server's."""

    def __init__(self, stack, authority):
        self._stack, self._authority = stack, authority
        self.clock, self.servers = VirtualClock(), []
        self.container = SimpleNamespace(exited=asyncio.Event(), exit_code=CODE)
        self.stdin, stdin = pipe()
        stdout, self.stdout = pipe()
        self.process = Exec("e", self.container, None, stdin, stdout, None, tty=False)
        for part in (self.process, self.stdin, self.stdout):
            stack.callback(part.close)

    async def start(self, *_command, **_streams):
        return self.process

    async def kill(self, _process):
        self.container.exited.set()

    async def finish(self, output):
        await self.stdout.write(output)
        self.stdout.close()
        self.container.exited.set()

    async def reach(self, hop, *, has_input=True):
        """Return a client of one hop, and the exec's path."""
        state = SimpleNamespace(container=lambda _: self.container)
        runtime = StreamingServer("127.0.0.1", state, None, self, self.clock)
        await self._stack.enter_async_context(running({"runtime": runtime}))
        self.servers.append(runtime._server)
        url = runtime.url("exec", {"containerId": "c", "stdin": has_input, "stdout": True})

        async def node(request):
            if request.is_websocket:
                return await relay_websocket(url, V5, V5, answers_close=request.answers_close)
            return await relay_spdy(request, url)

        if hop == "runtime":
            return self._client(f"http://{urlsplit(url).netloc}"), urlsplit(url).path
        client = await self.serve(node)
        return (client if hop == "node" else await self.proxy(client)), "/"

    async def proxy(self, client):
        upstream = SimpleNamespace(transport=client)
        return await self.serve(
            lambda request: passthrough.forward_upgrade(SimpleNamespace(request=request), upstream, "/")
        )

    async def serve(self, handler):
        server = HttpServer(handler, [TCPListener(tls=self._authority.server_tls())], clock=self.clock, guard=None)
        await self._stack.enter_async_context(running({"server": server}))
        self.servers.append(server)
        return self._client(f"https://127.0.0.1:{server.addresses[0][1]}", self._authority.client_tls())

    def _client(self, *arguments):
        client = HttpClient(*arguments)
        self._stack.push_async_callback(client.close)
        return client

    def connections(self):
        return [connection for server in self.servers for connection in server._state.connections]


@pytest.fixture
async def hops(authority, monkeypatch):
    monkeypatch.setattr(websocket, "CLOSE_SECONDS", 0)  # any peer is too slow for a brief wait
    async with contextlib.AsyncExitStack() as stack:
        yield Hops(stack, authority)


async def settle():
    """Let the servers do all that they can without the client."""
    for _ in range(300):
        await SystemClock().sleep(0)


async def outcome(connection, stdin="/dev/null"):
    output = io.BytesIO()
    with io.FileIO(stdin) as file:
        code = await converse(connection, Stdio(file.fileno(), output, output))
    return code, output.getvalue()


@HOPS
async def test_the_input_ends_before_the_command(hops, hop):
    client, path = await hops.reach(hop)
    result = asyncio.create_task(outcome(await client.websocket(path, subprotocols=[V5])))
    assert await hops.stdin.read() == b""
    await hops.finish(b"hi")
    assert await result == (CODE, b"hi")
    await until(lambda: not hops.connections())


@HOPS
@pytest.mark.parametrize("stdin", ["/dev/null", "/dev/zero"])
async def test_the_command_ends_before_the_input(hops, hop, stdin):
    client, path = await hops.reach(hop)
    connection = await client.websocket(path, subprotocols=[V5])
    await hops.finish(LONG)
    await settle()
    await connection.send(b"\x00late")
    await settle()
    (served,) = hops.servers[-1]._state.connections
    assert not served._transport.is_closing(), "only the client knows when it has read everything"
    assert await outcome(connection, stdin) == (CODE, LONG)
    await until(lambda: not hops.connections())


@pytest.mark.long
async def test_a_client_may_pause_for_minutes_while_every_buffer_is_full(hops):
    client, path = await hops.reach("apiserver")
    connection = await client.websocket(path, subprotocols=[V5])
    finishing = asyncio.create_task(hops.finish(LONG * 64))
    await until(lambda: all(one.outbound.is_paused for one in hops.connections()))
    await hops.clock.advance(120)
    code, output = await outcome(connection)
    await finishing
    assert (code, len(output)) == (CODE, len(LONG) * 64)


@HOPS
async def test_a_server_stops_although_its_client_has_not_read_the_end(hops, hop, caplog):
    caplog.set_level("INFO")
    client, path = await hops.reach(hop)
    connection = await client.websocket(path, subprotocols=[V5])
    await hops.finish(b"hi")
    await settle()
    stopping = asyncio.create_task(hops.servers[-1].stop())
    (served,) = hops.servers[-1]._state.connections
    transport = served._transport
    await until(transport.is_closing)
    assert await outcome(connection) == (CODE, b"hi")
    await stopping
    assert "did not end in time" not in caplog.text


@HOPS
async def test_a_client_may_answer_and_wait_for_the_server_to_close(hops, hop):
    client, path = await hops.reach(hop)
    connection = await client.websocket(path, subprotocols=[V5])
    await hops.finish(LONG)
    while await connection.receive() is not None:
        pass
    assert await read_all(connection._raw) == b""
    await connection.close()
    await until(lambda: not hops.connections())


async def foreign_upgrade(client, path):
    headers = {"version": "13", "key": new_key(), "protocol": V5}
    fields = [(f"sec-websocket-{name}", value) for name, value in headers.items()]
    _, raw = await client.upgrade("GET", path, headers=[("upgrade", "websocket"), *fields])
    return raw


@HOPS
@pytest.mark.parametrize("has_input", [True, False])
async def test_a_client_that_only_reads_gets_all_output_and_then_the_end(hops, hop, has_input):
    """curl with upgrade headers never answers the close frame."""
    raw = await foreign_upgrade(*await hops.reach(hop, has_input=has_input))
    await hops.finish(LONG)
    await settle()
    reading = asyncio.create_task(read_all(raw))
    await until(reading.done)
    (*output, status, _close), _ = core(is_client=True).receive(reading.result())
    assert (b"".join(message[1:] for message in output), status) == (LONG, STATUS)
    await raw.close()


@HOPS
async def test_any_client_that_has_sent_a_frame_is_waited_for(hops, hop):
    raw = await foreign_upgrade(*await hops.reach(hop))
    connection = websocket.WebSocketStream(raw, core(is_client=True), V5)
    await connection.send(b"\x00early")
    assert await hops.stdin.read() == b"early"
    await hops.finish(b"hi")
    await settle()
    (served,) = hops.servers[-1]._state.connections
    assert not served._transport.is_closing()
    assert await outcome(connection) == (CODE, b"hi")


@HOPS
@pytest.mark.parametrize(("has_input", "size"), [(True, 2), (False, 100_000)])
async def test_our_client_is_waited_for_although_it_is_silent(hops, hop, has_input, size):
    client, path = await hops.reach(hop, has_input=has_input)
    connection = await client.websocket(path, subprotocols=[V5])
    await hops.finish(LONG[:size])
    await settle()
    (served,) = hops.servers[-1]._state.connections
    assert not served._transport.is_closing()
    assert await outcome(connection) == (CODE, LONG[:size])


async def test_a_client_whose_first_frame_follows_the_close_frame_is_waited_for(monkeypatch):
    monkeypatch.setattr(websocket, "CLOSE_SECONDS", 0)
    ours, theirs = raw_pair()
    server = websocket.WebSocketStream(ours, core(is_client=False), V5, 60, answers_close=False)
    client = websocket.WebSocketStream(theirs, core(is_client=True), V5)
    await client.send(b"\x00not yet read")
    closing = asyncio.create_task(server.close())
    await settle()
    assert not closing.done()
    await client.close()
    await closing


async def read_streams(raw, count):
    """Return the data of SPDY streams by their ids, once ``count`` have ended."""
    streams, buffer = {}, b""
    while count:
        if len(buffer) < 8 + (length := int.from_bytes(buffer[5:8])):
            piece = await raw.read()
            assert piece
            buffer += piece
            continue
        stream, is_last = struct.unpack_from("!iB", buffer)
        if stream > 0:
            streams[stream] = streams.get(stream, b"") + buffer[8 : 8 + length]
            count -= is_last
        buffer = buffer[8 + length :]
    return streams


@pytest.mark.slow
@HOPS
@pytest.mark.parametrize("first", ["input", "command"])
async def test_either_order_over_spdy(hops, hop, first):
    client, path = await hops.reach(hop)
    _, raw = await client.upgrade("POST", path, headers=upgrade_headers(V4))
    frames = spdy.Client()
    for stream, name in {1: "error", 3: "stdin", 5: "stdout"}.items():
        await raw.write(frames.open(stream, {"streamType": name}))
    if first == "input":
        await raw.write(spdy.data(3, b"", flags=1))
        assert await hops.stdin.read() == b""
    await hops.finish(LONG)
    await settle()
    if first == "command":
        await raw.write(spdy.data(3, bytes(8192)) * MAX_PENDING * 4)
    assert await read_streams(raw, 3) == {1: STATUS[1:], 3: b"", 5: LONG}
    await raw.close()
    await until(lambda: not hops.connections())


@pytest.mark.parametrize("closer", ["server", "proxy"])
async def test_a_patient_close_outlasts_input_that_would_reset_the_connection(closer):
    loop, output = asyncio.get_running_loop(), LONG[:32768]
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.socket() as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        client.connect(listener.getsockname())
        client.setblocking(False)
        transport, _ = await loop.connect_accepted_socket(asyncio.Protocol, listener.accept()[0])
        raw = RawConnection(transport, WriteBuffer(transport, loop), b"", lambda _: None)
        raw.patience_seconds = 3600
        await raw.write(output)
        ending = raw.close() if closer == "server" else passthrough.join(raw, await closed_after(b""))
        closing = asyncio.create_task(ending)
        await settle()
        client.send(b"late")
        await settle()
        assert await read_all(SimpleNamespace(read=partial(loop.sock_recv, client, 65536))) == output
        await closing


async def read_all(raw):
    received = b""
    while piece := await raw.read():
        received += piece
    return received


def core(*, is_client):
    return WebSocketCore(is_client=is_client, message_limit=len(LONG) * 2)


@pytest.mark.parametrize("family", ["unix", "tcp"])
async def test_a_failed_write_discards_nothing_that_has_arrived(family):
    if family == "unix":
        near, far = socket.socketpair()
    else:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            near = socket.create_connection(listener.getsockname())
            far, _ = listener.accept()
    loop = asyncio.get_running_loop()
    transport, _ = await loop.connect_accepted_socket(asyncio.Protocol, near)
    server = core(is_client=False)
    raw = RawConnection(transport, WriteBuffer(transport, loop), server.ping(), lambda _: None)
    transport.pause_reading()
    with far:
        far.sendall(server.send(b"\x01hi") + server.send(STATUS))
        far.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    select.select([near], [], [])
    connection = websocket.WebSocketStream(raw, core(is_client=True), V5)
    with contextlib.suppress(ConnectionError):
        while True:
            await connection.send(b"\x00late")
            await settle()
    assert await outcome(connection) == (CODE, b"hi")


async def closed_after(data):
    """Return a stream whose peer has sent ``data`` and closed, so that every write fails."""
    near, far = raw_pair()
    writing = asyncio.create_task(far.write(data))
    await settle()
    await far.close()
    await asyncio.gather(writing, return_exceptions=True)
    return near


async def ended_exec(*messages):
    server = core(is_client=False)
    raw = await closed_after(server.ping() + b"".join(map(server.send, messages)))
    return websocket.WebSocketStream(raw, core(is_client=True), V5)


async def test_a_ping_that_cannot_be_answered_ends_nothing():
    assert await outcome(await ended_exec(b"\x01" + LONG, STATUS)) == (CODE, LONG)


async def test_an_end_without_a_status_is_an_error():
    with pytest.raises(ExecError, match="before the command's exit code"):
        await outcome(await ended_exec(b"\x01hi"))


async def test_late_input_does_not_end_the_api_servers_proxy():
    client, near = raw_pair()
    await client.write(b"late")
    output = bytes(PIPE_BYTES * 4)
    _, received = await asyncio.gather(passthrough.join(near, await closed_after(output)), read_all(client))
    assert received == output


async def test_late_input_does_not_end_the_consoles_terminal():
    ends = raw_pair()
    browser, served = (websocket.WebSocketStream(end, core(is_client=end is ends[0]), V5) for end in ends)
    client = SimpleNamespace(websocket=lambda *_, **__: ended_exec(b"\x01" + LONG, STATUS))
    _, result = await asyncio.gather(kubernetes.relay(client, "/exec", "", served), outcome(browser))
    assert result == (CODE, LONG)
