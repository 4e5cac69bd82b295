"""One observer hears of everything served, over every protocol, once."""

import asyncio

import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.grpc import GrpcChannel, GrpcError, Services, Status
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Response, StreamingResponse
from sextant._shared.wire.http.server import HttpServer, Stats, TCPListener
from tests.support.stalls import ignoring_stalls
from tests.support.waits import until


async def handler(request):
    match request.path:
        case "/stream":
            return StreamingResponse(lambda stream: (stream.write(b"x"), stream.close()), 201)
        case "/hang":
            await asyncio.Event().wait()
        case "/break":
            raise RuntimeError
    return Response(204)


@pytest.mark.parametrize("http2", [False, True])
@ignoring_stalls
async def test_requests_are_told_of_when_they_are_over(http2, caplog):
    heard = []
    async with StandaloneHost("http") as host:
        server = HttpServer(handler, [TCPListener()], observer=heard.append)
        await server.start(host)
        client = HttpClient(f"http://127.0.0.1:{server.addresses[0][1]}", http2=http2)
        await client.request("GET", "/a?q=1", headers=[("traceparent", "00-1")])
        await client.request("GET", "/stream")
        await client.request("PUT", "/break")
        with pytest.raises(TimeoutError):
            await client.request("GET", "/hang", timeout_seconds=0.5)
        await until(lambda: len(heard) == 4)
        await client.close()
        await server.stop()
    protocol = "HTTP/2" if http2 else "HTTP/1.1"
    found = [(served.protocol, served.method, served.path, served.status, served.grpc_status) for served in heard]
    assert found == [
        (protocol, "GET", "/a", 204, None),
        (protocol, "GET", "/stream", 201, None),
        (protocol, "PUT", "/break", 500, None),
        (protocol, "GET", "/hang", 0, None),
    ]
    assert heard[0].headers.get("traceparent") == "00-1"
    assert heard[3].seconds > 0.02


@ignoring_stalls
async def test_calls_are_told_of_with_their_status():
    heard = []

    def get(request, call):
        if request:
            raise GrpcError(Status.NOT_FOUND)
        return b""

    async def hang(request, call):
        await asyncio.Event().wait()

    services = Services()
    services.unary("/t.T/Get", get)
    services.unary("/t.T/Hang", hang)
    async with StandaloneHost("http") as host:
        server = HttpServer(handler, [TCPListener()], streams=services, observer=heard.append)
        await server.start(host)
        channel = GrpcChannel(f"127.0.0.1:{server.addresses[0][1]}")
        await channel.unary("/t.T/Get", b"")
        for path, request in (("/t.T/Get", b"x"), ("/t.T/Hang", b""), ("/t.T/None", b"")):
            with pytest.raises(GrpcError):
                await channel.unary(
                    path, request, timeout_seconds=0.5 if "Hang" in path else 40, metadata=[("traceparent", "00-2")]
                )
        await until(lambda: len(heard) == 4)
        await channel.close()
        await server.stop()
    assert [served.grpc_status for served in heard][:2] == [0, 5]
    assert heard[2].grpc_status in {1, 4}
    assert (heard[3].path, heard[3].grpc_status) == ("/t.T/None", 12)
    assert [served.headers.get("traceparent") for served in heard] == ["", "00-2", "00-2", "00-2"]
    assert {served.protocol for served in heard} == {"gRPC"}


async def test_a_broken_observer_harms_nobody(caplog):
    def broken(served):
        raise RuntimeError("a broken observer")

    async with StandaloneHost("http") as host:
        server = HttpServer(handler, [TCPListener()], observer=broken)
        await server.start(host)
        client = HttpClient(f"http://127.0.0.1:{server.addresses[0][1]}", http2=True)
        for _ in range(2):
            assert (await client.request("GET", "/")).status == 204
        await client.close()
        await server.stop()
    assert "a broken observer" in caplog.text


class Telemetry:
    """An access log, a histogram's parts and spans, all from the one hook."""

    def __init__(self):
        self.log, self.seconds, self.spans = [], {}, []

    def __call__(self, served):
        status = served.status if served.grpc_status is None else f"grpc {served.grpc_status}"
        self.log.append(
            f"{served.peer.address.partition(':')[0]} {served.protocol} {served.method} {served.path} {status}"
        )
        count, total = self.seconds.get((served.path, status), (0, 0.0))
        self.seconds[served.path, status] = count + 1, total + served.seconds
        _, trace, parent, _ = served.headers.get("traceparent").split("-")
        self.spans.append((trace, parent, served.path))


async def test_one_hook_makes_access_logs_metrics_and_traces():
    telemetry = Telemetry()
    services = Services()
    services.unary("/t.T/Get", lambda request, call: request)
    trace = [("traceparent", "00-abc-def-01")]
    async with StandaloneHost("http") as host:
        server = HttpServer(handler, [TCPListener()], streams=services, observer=telemetry)
        await server.start(host)
        address = f"127.0.0.1:{server.addresses[0][1]}"
        client, channel = HttpClient(f"http://{address}"), GrpcChannel(address)
        for _ in range(2):
            await client.request("GET", "/a", headers=trace)
        await channel.unary("/t.T/Get", b"", metadata=trace)
        await until(lambda: len(telemetry.log) == 3)
        await channel.close()
        await client.close()
        await server.stop()
    assert telemetry.log == ["127.0.0.1 HTTP/1.1 GET /a 204"] * 2 + ["127.0.0.1 gRPC POST /t.T/Get grpc 0"]
    assert {key: count for key, (count, _) in telemetry.seconds.items()} == {("/a", 204): 2, ("/t.T/Get", "grpc 0"): 1}
    assert telemetry.spans == [("abc", "def", "/a"), ("abc", "def", "/a"), ("abc", "def", "/t.T/Get")]


def test_every_counter_can_be_scraped():
    stats = Stats(requests=3, refused_streams=2)
    stats.abuse("rapid_reset")
    lines = stats.exposition()
    assert 'sextant_transport_events_total{event="requests"} 3' in lines
    assert 'sextant_transport_events_total{event="refused_streams"} 2' in lines
    assert lines[-1] == 'sextant_transport_abuses_total{limit="rapid_reset"} 1'
