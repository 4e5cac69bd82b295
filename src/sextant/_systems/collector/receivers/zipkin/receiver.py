"""The ``zipkin`` receiver. It accepts any path: those that contain ``api/v1/spans`` are v1, all others v2."""

from collections.abc import Mapping
from functools import partial
from typing import Final

from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from sextant._shared.foundation.component import Host
from sextant._shared.wire.http.messages import Response
from sextant._systems.collector.component import Consumer, Payload, Settings, Signal
from sextant._systems.collector.errors import is_retryable
from sextant._systems.collector.net.config import HTTPServerConfig
from sextant._systems.collector.net.servers import HTTPEndpoint, IncomingRequest
from sextant._systems.collector.receivers.obsreport import ReceiverCounters
from sextant._systems.collector.receivers.zipkin.model import SpanError, spans_of_json, spans_of_protobuf
from sextant._systems.collector.receivers.zipkin.translation import traces
from sextant._systems.collector.receivers.zipkin.v1 import traces_of_json, traces_of_thrift
from sextant._systems.collector.slicing import BYTES_AT_ONCE, Sliced

_TRANSPORTS: Final = ("http_v1_thrift", "http_v1_json", "http_v2_json", "http_v2_proto")


class ZipkinConfig(HTTPServerConfig, frozen=True):
    """Configuration of the ``zipkin`` receiver: the HTTP server, and whether string tags are parsed to typed values."""

    endpoint: str = "localhost:9411"
    parse_string_tags: bool = False


class ZipkinReceiver(Sliced):
    """The ``zipkin`` receiver. A request is acknowledged once the pipeline has accepted its spans."""

    def __init__(self, config: ZipkinConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        self._config = config
        self._settings = settings
        self._next = next_[Signal.TRACES]
        self._counters = {
            name: ReceiverCounters(settings.meter, Signal.TRACES, name, settings.logger) for name in _TRANSPORTS
        }
        self._endpoint = HTTPEndpoint(config, settings, self._post)

    async def start(self, host: Host) -> None:
        await self._endpoint.start(host)

    async def stop(self) -> None:
        await self._endpoint.stop()

    async def _post(self, incoming: IncomingRequest) -> Response:
        is_long = len(incoming.body) > BYTES_AT_ONCE
        try:
            transport, message = await self._run_stateless(partial(self._read, incoming), is_long=is_long)
        except SpanError as error:
            return Response(400, [("content-type", "text/plain; charset=utf-8")], f"{error}\n".encode())
        payload = Payload.of(Signal.TRACES, message, incoming.client)
        count, counters = payload.item_count, self._counters[transport]
        try:
            if count:
                await self._next.consume(payload)
        except Exception as error:  # noqa: BLE001 - the sender is told whether to try again
            counters.refuse(count, error)
            if not is_retryable(error):
                return Response(400, [], b'"Bad Request"')
            return Response(500, [], b'"Internal Server Error"')
        counters.accepted.add(count)
        return Response(202)

    def _read(self, incoming: IncomingRequest) -> tuple[str, TracesData]:
        """Decode a request, and return its transport name and its spans.

        Raises:
            SpanError: the request is malformed.

        """
        kind = incoming.request.headers.get("content-type").partition(";")[0].strip()
        parses_tags = self._config.parse_string_tags
        if "api/v1/spans" in incoming.request.path:
            now = round(self._settings.clock.now() * 1e9)
            if kind == "application/x-thrift":
                return "http_v1_thrift", traces_of_thrift(incoming.body, now)
            return "http_v1_json", traces_of_json(incoming.body, now, parses_tags=parses_tags)
        if kind == "application/x-protobuf":
            return "http_v2_proto", traces(spans_of_protobuf(incoming.body), parses_tags=parses_tags)
        return "http_v2_json", traces(spans_of_json(incoming.body), parses_tags=parses_tags)
