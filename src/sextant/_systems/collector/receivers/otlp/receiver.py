"""The OTLP receiver's gRPC and HTTP servers. Requests are validated and forwarded still encoded."""

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final

from sextant._shared.foundation.component import Host
from sextant._shared.wire.grpc.calls import UnaryCall
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._shared.wire.grpc.server import Services
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.otlp_compat.replies import partial_success
from sextant._systems.collector.component import DONE, Consumer, Level, Settings, Signal
from sextant._systems.collector.net.servers import GRPCEndpoint, HTTPEndpoint, IncomingRequest
from sextant._systems.collector.net.status import (
    code_of_http,
    encode_status,
    encode_status_json,
    grpc_error,
    http_code,
    retry_delay,
)
from sextant._systems.collector.pdata.otlp_json import from_json
from sextant._systems.collector.pdata.payload import Client, Payload
from sextant._systems.collector.pdata.validation import MalformedError, received
from sextant._systems.collector.receivers.obsreport import ReceiverCounters
from sextant._systems.collector.receivers.otlp.config import HTTPProtocol, OTLPConfig
from sextant._systems.collector.slicing import Sliced

METHODS: Final = {
    Signal.TRACES: "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
    Signal.METRICS: "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
    Signal.LOGS: "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
    Signal.PROFILES: "/opentelemetry.proto.collector.profiles.v1development.ProfilesService/Export",
}
PROTOBUF: Final = "application/x-protobuf"
JSON: Final = "application/json"
ACCEPTED: Final = b"\x0a\x00"
"""A reply with an empty partial success, as the Collector writes it."""
_JSON_BYTES_AT_ONCE: Final = 16 * 1024
_PROTOBUF_BYTES_AT_ONCE: Final = 2 << 20
_ACCEPTED_JSON: Final = b'{"partialSuccess":{}}'


class OTLPReceiver(Sliced):
    """The ``otlp`` receiver. Requests for a signal without a pipeline are rejected as unknown."""

    def __init__(self, config: OTLPConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        self._next = next_
        self._counters = {
            (signal, transport): ReceiverCounters(settings.meter, signal, transport, settings.logger)
            for signal in next_
            for transport in ("grpc", "http")
        }
        self.grpc: GRPCEndpoint | None = None
        self.http: HTTPEndpoint | None = None
        if config.protocols.grpc is not None:
            self.grpc = GRPCEndpoint(config.protocols.grpc, settings, self._register)
        if config.protocols.http is not None:
            self._paths = _paths(config.protocols.http)
            self.http = HTTPEndpoint(config.protocols.http, settings, self._post, refuse)

    async def start(self, host: Host) -> None:
        if self.grpc is not None:
            await self.grpc.start(host)
        if self.http is not None:
            try:
                await self.http.start(host)
            except BaseException:
                await self.stop()
                raise

    async def stop(self) -> None:
        for endpoint in (self.grpc, self.http):
            if endpoint is not None:
                await endpoint.stop()

    def _take(self, signal: Signal, transport: str, data: bytes, client: Client) -> Awaitable[None]:
        """Validate a request and forward it. Return ``DONE`` if it was consumed synchronously.

        Raises:
            MalformedError: the request is not valid OTLP for this signal.
            GrpcError: the pipeline rejected it.

        """
        if len(data) > _PROTOBUF_BYTES_AT_ONCE:
            return self._take_long(signal, transport, data, client)
        payload = received(signal, data, client, keeps_message=self._next[signal].needs is Level.FULL)
        return self._forward(signal, transport, payload)

    async def _take_long(self, signal: Signal, transport: str, data: bytes, client: Client) -> None:
        payload = await self._run_stateless(partial(received, signal, data, client), is_long=True)
        await self._forward(signal, transport, payload)

    def _forward(self, signal: Signal, transport: str, payload: Payload) -> Awaitable[None]:
        items = payload.item_count
        if not items:
            return DONE
        counters = self._counters[signal, transport]
        try:
            taking = self._next[signal].consume(payload)
        except Exception as error:
            counters.refuse(items, error)
            raise grpc_error(error) from error
        if taking is DONE:
            counters.accepted.value += items
            return DONE
        return _counted(taking, counters, items)

    # gRPC

    def _register(self, services: Services) -> None:
        for signal in self._next:
            services.unary(METHODS[signal], self._method(signal))

    def _method(self, signal: Signal) -> Callable[[bytes, UnaryCall], bytes | Awaitable[bytes]]:
        def export(data: bytes, call: UnaryCall) -> bytes | Awaitable[bytes]:
            assert self.grpc is not None
            if not self.grpc.is_anonymous:
                return self._export_known(signal, data, call, self.grpc)
            try:
                taking = self._take(signal, "grpc", data, Client(call.peer.address))
            except MalformedError as error:
                raise _malformed(error) from error
            return ACCEPTED if taking is DONE else _accepted(taking)

        return export

    async def _export_known(self, signal: Signal, data: bytes, call: UnaryCall, endpoint: GRPCEndpoint) -> bytes:
        client = await endpoint.client(call)
        try:
            await self._take(signal, "grpc", data, client)
        except MalformedError as error:
            raise _malformed(error) from error
        return ACCEPTED

    # HTTP

    async def _post(self, incoming: IncomingRequest) -> Response:
        request = incoming.request
        signal = self._paths.get(request.path)
        if signal not in self._next or signal is None:
            return Response(404, [("content-type", "text/plain; charset=utf-8")], b"404 page not found\n")
        if request.method != "POST":
            text = b"405 method not allowed, supported: [POST]"
            return Response(405, [("content-type", "text/plain")], text)
        kind = media_type(request)
        if kind not in (PROTOBUF, JSON):
            text = f"415 unsupported media type, supported: [{JSON}, {PROTOBUF}]".encode()
            return Response(415, [("content-type", "text/plain")], text)
        dropped: set[str] = set()
        try:
            body = await self._from_json(signal, incoming.body, dropped) if kind == JSON else incoming.body
            await self._take(signal, "http", body, incoming.client)
        except MalformedError as error:
            return refuse(request, 400, str(error))
        except GrpcError as error:
            return _refusal(request, http_code(error.code), error.code, error.message, error.details)
        if dropped:
            return Response(200, [("content-type", kind)], partial_success(dropped, is_json=True))
        return Response(200, [("content-type", kind)], _ACCEPTED_JSON if kind == JSON else ACCEPTED)

    async def _from_json(self, signal: Signal, body: bytes, dropped: set[str]) -> bytes:
        return await self._run_stateless(
            partial(from_json, signal, body, dropped), is_long=len(body) > _JSON_BYTES_AT_ONCE
        )


async def _counted(taking: Awaitable[None], counters: ReceiverCounters, items: int) -> None:
    """Await ``taking``, the next consumer's result, and count ``items`` as accepted or refused.

    Raises:
        GrpcError: the pipeline rejected the payload.

    """
    try:
        await taking
    except Exception as error:
        counters.refuse(items, error)
        raise grpc_error(error) from error
    counters.accepted.value += items


async def _accepted(taking: Awaitable[None]) -> bytes:
    try:
        await taking
    except MalformedError as error:
        raise _malformed(error) from error
    return ACCEPTED


def _malformed(error: MalformedError) -> GrpcError:
    return GrpcError(Status.INTERNAL, f"grpc: error unmarshalling request: {error}")


def media_type(request: Request) -> str:
    return request.headers.get("content-type").partition(";")[0].strip().lower()


def refuse(request: Request, status: int, text: str) -> Response:
    """Respond with a ``google.rpc.Status``, in the request's encoding."""
    return _refusal(request, status, code_of_http(status), text, b"")


def _refusal(request: Request, status: int, code: Status, text: str, details: bytes) -> Response:
    kind = JSON if media_type(request) == JSON else PROTOBUF
    headers = [("content-type", kind)]
    delay = retry_delay(details) if details and status in (429, 503) else None
    if delay:
        headers.append(("retry-after", str(int(delay))))
    if kind == JSON:
        return Response(status, headers, encode_status_json(code, text))
    return Response(status, headers, details or encode_status(code, text))


def _paths(config: HTTPProtocol) -> dict[str, Signal]:
    return {
        str(config.traces_url_path): Signal.TRACES,
        str(config.metrics_url_path): Signal.METRICS,
        str(config.logs_url_path): Signal.LOGS,
        "/v1development/profiles": Signal.PROFILES,
    }
