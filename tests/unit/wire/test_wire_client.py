"""The client against servers that misbehave: pool, retries, what `sent` says, deadlines."""

import asyncio
import contextlib

import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Response, TransportError, UpgradeRefusedError
from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.limits import ClientLimits
from tests.support.stalls import ignoring_stalls
from tests.support.waits import delivered, until

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


class Scripted:
    """A server that plays one script per connection: what it sends after each request, None to close."""

    def __init__(self, *scripts):
        self.scripts = list(scripts)
        self.connections = 0
        self.requests = []
        self.tasks = []

    async def __aenter__(self):
        self.server = await asyncio.start_server(self.serve, "127.0.0.1", 0)
        self.url = f"http://127.0.0.1:{self.server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *exc):
        self.server.close()
        for task in self.tasks:
            task.cancel()

    async def serve(self, reader, writer):
        self.tasks.append(asyncio.current_task())
        script = self.scripts[min(self.connections, len(self.scripts) - 1)]
        self.connections += 1
        with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError, asyncio.CancelledError):
            for answer in script:
                head = await reader.readuntil(b"\r\n\r\n")
                self.requests.append(head)
                if answer is None:
                    break
                writer.write(answer)
            else:
                await reader.read()
        writer.close()


async def test_connections_are_reused_newest_first():
    async with Scripted([OK] * 10) as server:
        client = HttpClient(server.url)
        for _ in range(3):
            assert (await client.request("GET", "/")).body == b"ok"
        assert server.connections == 1
        await asyncio.gather(*(client.request("GET", "/") for _ in range(3)))
        assert server.connections == 3
        await client.request("GET", "/")
        assert server.connections == 3
        await client.close()


async def test_request_head():
    async with Scripted([OK] * 3) as server:
        client = HttpClient(server.url + "/base/", headers=[("Authorization", "Bearer x")])
        await client.request("GET", "/a?b=c")
        await client.request("POST", "/", headers=[("User-Agent", "me"), ("Content-Length", "9"), ("Host", "evil")])
        host = server.url.removeprefix("http://").encode()
        assert server.requests[0].split(b"\r\n")[:4] == [
            b"GET /base/a?b=c HTTP/1.1",
            b"host: " + host,
            b"Authorization: Bearer x",
            b"user-agent: sextant",
        ]
        assert server.requests[1].count(b"ost: ") == 1
        assert b"content-length: 0\r\n" in server.requests[1]
        assert b"User-Agent: me\r\n" in server.requests[1]
        await client.close()


@pytest.mark.parametrize("method", ["GET", "HEAD", "OPTIONS"])
async def test_stale_connection_is_retried_once_for_a_read(method):
    reply = OK[:-2] if method == "HEAD" else OK
    async with Scripted([OK, None], [reply]) as server:
        client = HttpClient(server.url)
        await client.request("GET", "/")
        assert (await client.request(method, "/")).status == 200
        assert (server.connections, len(server.requests)) == (2, 3)
        await client.close()


@pytest.mark.parametrize("method", ["POST", "PATCH", "PUT", "DELETE"])
async def test_stale_connection_is_not_retried_otherwise(method):
    async with Scripted([OK, None], [OK]) as server:
        client = HttpClient(server.url)
        await client.request("GET", "/")
        with pytest.raises(TransportError) as caught:
            await client.request(method, "/")
        assert caught.value.sent
        assert (server.connections, len(server.requests)) == (1, 2)
        await client.close()


async def test_no_retry_on_a_fresh_connection_nor_twice():
    async with Scripted([None]) as server:
        client = HttpClient(server.url)
        with pytest.raises(TransportError) as caught:
            await client.request("GET", "/")
        assert caught.value.sent
        assert server.connections == 1
        await client.close()
    async with Scripted([OK, None], [None], [OK]) as server:
        client = HttpClient(server.url)
        await client.request("GET", "/")
        with pytest.raises(TransportError):
            await client.request("GET", "/")
        assert server.connections == 2
        await client.close()


async def test_no_retry_after_a_part_of_the_reply():
    async with Scripted([OK, b"HTTP/1.1 200 OK\r\nContent-Le"], [OK]) as server:
        client = HttpClient(server.url)
        await client.request("GET", "/")
        task = asyncio.ensure_future(client.request("GET", "/", timeout_seconds=5))
        await until(lambda: len(server.requests) == 2)
        await delivered()
        server.tasks[0].cancel()
        with pytest.raises(TransportError) as caught:
            await task
        assert caught.value.sent
        assert server.connections == 1
        await client.close()


async def test_connection_closed_while_idle_is_noticed():
    async with Scripted([OK], [OK]) as server:
        client = HttpClient(server.url)
        await client.request("GET", "/")
        server.tasks[0].cancel()
        await delivered()
        assert (await client.request("POST", "/")).body == b"ok"
        assert server.connections == 2
        await client.close()


async def test_unasked_bytes_spoil_a_connection():
    async with Scripted([OK + b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nevil"], [OK]) as server:
        client = HttpClient(server.url)
        assert (await client.request("GET", "/")).body == b"ok"
        assert (await client.request("GET", "/")).body == b"ok"
        assert server.connections == 2
        await client.close()


@pytest.mark.parametrize(
    "reply",
    [
        b"SSH-2.0-OpenSSH\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\nabc",
        b"HTTP/1.1 200 OK\r\nX: " + b"a" * 300_000,
    ],
)
async def test_malformed_replies(reply):
    async with Scripted([reply]) as server:
        client = HttpClient(server.url)
        with pytest.raises(TransportError) as caught:
            await client.request("GET", "/", timeout_seconds=5)
        assert caught.value.sent
        await client.close()


async def test_body_cut_short():
    async with Scripted([b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nabc", None]) as server:
        client = HttpClient(server.url)
        task = asyncio.ensure_future(client.request("GET", "/"))
        await until(lambda: server.requests)
        server.tasks[0].cancel()
        with pytest.raises(TransportError):
            await task
        await client.close()


async def test_body_until_close():
    async with Scripted([b"HTTP/1.1 200 OK\r\n\r\nabc", None]) as server:
        client = HttpClient(server.url)
        stream = await client.stream("GET", "/")
        assert await stream.read() == b"abc"
        server.tasks[0].cancel()
        assert await stream.read() == b""
        await client.close()


async def test_nobody_there_is_not_sent(tmp_path):
    async with Scripted([OK]) as server:
        closed = server.url
    for url in (closed, f"unix://{tmp_path}/none.sock"):
        client = HttpClient(url)
        for call in (client.request("GET", "/"), client.stream("GET", "/"), client.websocket("/")):
            with pytest.raises(TransportError, match="connect to") as caught:
                await call
            assert not caught.value.sent
        await client.close()


@ignoring_stalls
async def test_timeouts():
    async with Scripted([b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nabc"]) as server:
        client = HttpClient(server.url)
        with pytest.raises(TimeoutError):
            await client.request("GET", "/", timeout_seconds=0.05)
        stream = await client.stream("GET", "/", timeout_seconds=5, read_idle_seconds=0.05)
        assert await stream.read() == b"abc"
        with pytest.raises(TransportError, match="nothing arrived"):
            await stream.read()
        assert await stream.read() == b""
        await client.close()


async def test_requests_wait_for_a_connection_when_all_are_in_use():
    async with Scripted([b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n"], [OK]) as server:
        client = HttpClient(server.url, limits=ClientLimits(connections=1))
        stream = await client.stream("GET", "/")
        waiting = asyncio.ensure_future(client.request("GET", "/"))
        with pytest.raises(TimeoutError):
            await client.request("GET", "/", timeout_seconds=0.02)
        await SystemClock().sleep(0.02)
        assert not waiting.done()
        await stream.close()
        assert (await waiting).body == b"ok"
        assert server.connections == 2
        await client.close()


async def test_old_idle_connections_are_not_used():
    clock = VirtualClock()
    async with Scripted([OK] * 2) as server:
        client = HttpClient(server.url, clock=clock, limits=ClientLimits(idle_seconds=90))
        await client.request("GET", "/")
        await clock.advance(91)
        await client.request("GET", "/")
        assert server.connections == 2
        await client.close()


async def test_reply_may_come_before_the_request_is_sent():
    early = b"HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
    async with Scripted([early]) as server:
        client = HttpClient(server.url)
        reply = await client.request("POST", "/", body=b"x" * 20_000_000, timeout_seconds=5)
        assert reply.status == 413
        await client.close()


async def test_reply_larger_than_the_limit():
    async with Scripted([b"HTTP/1.1 200 OK\r\nContent-Length: 5000\r\n\r\n" + b"x" * 5000]) as server:
        client = HttpClient(server.url, limits=ClientLimits(response_bytes=1000))
        with pytest.raises(TransportError, match="larger than 1000"):
            await client.request("GET", "/")
        await client.close()


async def test_early_bytes_after_the_upgrade_belong_to_the_stream():
    answer = b"HTTP/1.1 101 Switching\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\nEARLY"
    async with Scripted([answer]) as server:
        client = HttpClient(server.url)
        headers, stream = await client.upgrade("POST", "/", headers=[("upgrade", "x")])
        assert (headers.get("upgrade"), await stream.read()) == ("x", b"EARLY")
        await stream.close()
        await client.close()


@pytest.mark.parametrize(
    "extra",
    [
        b"",
        b"Sec-WebSocket-Accept: wrong\r\n",
    ],
)
async def test_websocket_handshake_is_checked(extra):
    answer = b"HTTP/1.1 101 Switching\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n" + extra + b"\r\n"
    async with Scripted([answer]) as server:
        client = HttpClient(server.url)
        with pytest.raises(TransportError, match="Sec-WebSocket-Accept"):
            await client.websocket("/")
        await client.close()


async def test_refusal_of_an_upgrade_carries_the_reply():
    answer = b"HTTP/1.1 403 Forbidden\r\nContent-Length: 4\r\n\r\nno!\n"
    async with Scripted([answer]) as server:
        client = HttpClient(server.url)
        with pytest.raises(UpgradeRefusedError) as caught:
            await client.websocket("/")
        assert (caught.value.response.status, caught.value.response.body) == (403, b"no!\n")
        await client.close()


async def test_close_ends_open_streams():
    async with Scripted([b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n"]) as server:
        client = HttpClient(server.url)
        stream = await client.stream("GET", "/")
        assert await stream.read() == b"a"
        reading = asyncio.ensure_future(stream.read())
        await SystemClock().sleep(0.01)
        await client.close()
        with pytest.raises(TransportError):
            await reading


@pytest.mark.slow
async def test_cancelled_requests_leave_the_pool_whole():
    async def handler(request):
        await SystemClock().sleep(0.01)
        return Response(200, [], b"ok")

    async with StandaloneHost("pool") as host:
        server = HttpServer(handler, [TCPListener()])
        await server.start(host)
        _, port = server.addresses[0]
        client = HttpClient(f"http://127.0.0.1:{port}", limits=ClientLimits(connections=4))
        for round_number in range(20):
            tasks = [asyncio.ensure_future(client.request("GET", "/")) for _ in range(8)]
            await SystemClock().sleep(round_number / 1000)
            for task in tasks[::2]:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        replies = await asyncio.gather(*(client.request("GET", "/", timeout_seconds=5) for _ in range(8)))
        assert {reply.body for reply in replies} == {b"ok"}
        await client.close()
        await server.stop()


@pytest.mark.parametrize(
    ("url", "authority", "shown"),
    [
        ("http://h:80", "h", "http://h"),
        ("https://h", "h", "https://h"),
        ("https://[::1]:6443/k8s", "[::1]:6443", "https://[::1]:6443"),
        ("unix:///run/x.sock", "localhost", "unix:///run/x.sock"),
    ],
)
def test_origins(url, authority, shown):
    assert (Origin.parse(url).authority, str(Origin.parse(url))) == (authority, shown)


@pytest.mark.parametrize("url", ["h:80", "ftp://h", "http://", "/path"])
def test_bad_origins(url):
    with pytest.raises(ValueError, match="invalid server URL"):
        Origin.parse(url)
