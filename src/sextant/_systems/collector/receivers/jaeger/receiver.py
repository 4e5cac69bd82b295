"""The ``jaeger`` receiver: Jaeger's collector API over gRPC and HTTP, and its agent API over UDP."""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.wire.grpc.calls import UnaryCall
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._shared.wire.grpc.server import Services
from sextant._shared.wire.http.messages import Response
from sextant._systems.collector.component import Consumer, Payload, Settings, Signal
from sextant._systems.collector.errors import PermanentError, is_retryable, is_unexpected
from sextant._systems.collector.net.servers import GRPCEndpoint, HTTPEndpoint, IncomingRequest
from sextant._systems.collector.net.status import grpc_error
from sextant._systems.collector.pdata.payload import Client
from sextant._systems.collector.receivers.jaeger.config import JaegerConfig, UDPProtocol
from sextant._systems.collector.receivers.jaeger.model import JaegerSpan, spans_of_protobuf, spans_of_thrift
from sextant._systems.collector.receivers.jaeger.translation import traces
from sextant._systems.collector.receivers.obsreport import ReceiverCounters
from sextant._systems.collector.receivers.sockets.datagrams import DatagramServer
from sextant._systems.collector.receivers.thrift import BinaryReader, CompactReader, Fields, ThriftError
from sextant._systems.collector.slicing import BYTES_AT_ONCE, Sliced

METHOD: Final = "/jaeger.api_v2.CollectorService/PostSpans"
_THRIFT_TYPES: Final = ("application/x-thrift", "application/vnd.apache.thrift.binary")
_READERS: Final[Mapping[str, type[BinaryReader | CompactReader]]] = {
    "thrift_compact": CompactReader,
    "thrift_binary": BinaryReader,
}
_TRANSPORTS: Final = {
    "grpc": "grpc",
    "thrift_http": "http",
    "thrift_compact": "udp_thrift_compact",
    "thrift_binary": "udp_thrift_binary",
}


class JaegerReceiver(Sliced):
    """The ``jaeger`` receiver. gRPC and HTTP requests are acknowledged once the pipeline has accepted the spans."""

    def __init__(self, config: JaegerConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        self._settings = settings
        self._next = next_[Signal.TRACES]
        self._counters = {
            name: ReceiverCounters(settings.meter, Signal.TRACES, transport, settings.logger)
            for name, transport in _TRANSPORTS.items()
        }
        protocols = config.protocols
        self._servers: list[GRPCEndpoint | HTTPEndpoint] = []
        if protocols.grpc is not None:
            self._grpc = GRPCEndpoint(protocols.grpc, settings, self._register)
            self._servers.append(self._grpc)
        if protocols.thrift_http is not None:
            self._servers.append(HTTPEndpoint(protocols.thrift_http, settings, self._post))
        self._agents = [
            Agent(self, name, protocol, settings)
            for name, protocol in (
                ("thrift_compact", protocols.thrift_compact),
                ("thrift_binary", protocols.thrift_binary),
            )
            if protocol is not None
        ]

    async def start(self, host: Host) -> None:
        try:
            for agent in self._agents:
                await agent.start()
            for server in self._servers:
                await server.start(host)
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        for server in self._servers:
            await server.stop()
        for agent in self._agents:
            await agent.stop()

    async def consume(self, protocol: str, spans: Iterable[JaegerSpan], client: Client) -> None:
        """Translate Jaeger spans to OTLP and send them to the pipeline.

        Raises:
            ValueError: they are malformed.
            Exception: the pipeline refused them.

        """
        await self._forward(protocol, Payload.of(Signal.TRACES, traces(spans), client))

    async def _take(
        self, protocol: str, read: Callable[[bytes], Iterable[JaegerSpan]], data: bytes, client: Client
    ) -> None:
        if len(data) <= BYTES_AT_ONCE or self._may_run_user_code():
            await self.consume(protocol, read(data), client)
            return
        message = await self._run_stateless(lambda: traces(read(data)), is_long=True)
        await self._forward(protocol, Payload.of(Signal.TRACES, message, client))

    async def _forward(self, protocol: str, payload: Payload) -> None:
        count, counters = payload.item_count, self._counters[protocol]
        if not count:
            return
        try:
            await self._next.consume(payload)
        except Exception as error:
            counters.refuse(count, error)
            if is_unexpected(error) and not is_retryable(error):
                raise PermanentError(one_sentence(error)) from error
            raise
        counters.accepted.add(count)

    def _register(self, services: Services) -> None:
        async def post_spans(data: bytes, call: UnaryCall) -> bytes:
            client = await self._grpc.client(call)
            try:
                await self._take("grpc", spans_of_protobuf, data, client)
            except ValueError as error:
                raise GrpcError(Status.INTERNAL, f"grpc: error unmarshalling request: {error}") from error
            except Exception as error:
                raise grpc_error(error) from error
            return b""

        services.unary(METHOD, post_spans)

    async def _post(self, incoming: IncomingRequest) -> Response:
        request = incoming.request
        if request.path != "/api/traces" or request.method != "POST":
            return _text(404, "404 page not found")
        kind = request.headers.get("content-type").partition(";")[0].strip().lower()
        if not kind:
            return _text(400, "Cannot parse content type: mime: no media type")
        if kind not in _THRIFT_TYPES:
            return _text(400, f"Unsupported content type: {kind}")
        try:
            await self._take("thrift_http", _spans_of_binary, incoming.body, incoming.client)
        except ThriftError as error:
            return _text(400, f"Unable to process request body: {error}")
        except Exception as error:  # noqa: BLE001 - the sender is told of it
            return _text(500 if is_retryable(error) else 400, f"Cannot submit Jaeger batch: {one_sentence(error)}")
        return Response(202)


def _spans_of_binary(data: bytes) -> Iterable[JaegerSpan]:
    return spans_of_thrift(BinaryReader(data).struct())


def _text(status: int, text: str) -> Response:
    return Response(status, [("content-type", "text/plain; charset=utf-8")], f"{text}\n".encode())


class Agent:
    """A Jaeger agent endpoint for one Thrift encoding over UDP. Datagrams are dropped when its queue is full."""

    def __init__(self, receiver: JaegerReceiver, name: str, config: UDPProtocol, settings: Settings) -> None:
        self._receiver = receiver
        self._name = name
        self._config = config
        self._settings = settings
        self._waiting: deque[tuple[bytes, str]] = deque()
        self._arrived = asyncio.Event()
        self._tasks = TaskSet(self._on_failure)
        self._datagrams = DatagramServer(
            settings, config.endpoint, self._receive, buffer_bytes=config.socket_buffer_size
        )

    async def start(self) -> None:
        await self._datagrams.start()
        self._tasks.spawn(self._pass_on(), name=f"{self._settings.id} {self._name}")

    async def stop(self) -> None:
        self._datagrams.stop()
        await self._tasks.cancel()
        await self._pass_waiting()

    def _receive(self, data: bytes, address: Any) -> None:
        if len(self._waiting) >= self._config.queue_size or len(data) > self._config.max_packet_size:
            self._settings.logger.debug("a datagram of %d bytes is lost", len(data))
            return
        self._waiting.append((data, f"{address[0]}:{address[1]}"))
        self._arrived.set()

    async def _pass_on(self) -> None:
        while True:
            await self._arrived.wait()
            self._arrived.clear()
            await self._pass_waiting()

    async def _pass_waiting(self) -> None:
        while self._waiting:
            data, address = self._waiting.popleft()
            try:
                spans = spans_of_thrift(_batch(_READERS[self._name](data)))
                await self._receiver.consume(self._name, spans, Client(address))
            except Exception as error:  # noqa: BLE001 - nobody waits for an answer
                self._settings.logger.error("Processor failed: %s", one_sentence(error))  # noqa: TRY400

    def _on_failure(self, error: BaseException) -> None:
        self._settings.logger.error("%s", one_sentence(error), exc_info=error)


def _batch(reader: BinaryReader | CompactReader) -> Fields:
    """Decode an ``emitBatch`` call and return its batch.

    Raises:
        ThriftError: the call is malformed, or another one.

    """
    method, arguments = reader.call()
    if method != "emitBatch":
        raise ThriftError(f"unsupported operation: {method}")
    batch = arguments.get(1)
    return batch if isinstance(batch, dict) else {}
