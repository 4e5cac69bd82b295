"""Rows that send OTLP through the collector: its transports, processors, connectors and Prometheus exporters.

The rows of one component share two collectors, in which each row has its own receiver and pipeline. Exporters have
no queue. After the timed requests, the numbers of exported items are compared, and all output of one more request.
"""

import contextlib
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from bench.collector.telemetry import sink_at
from bench.matrix import _otlp
from bench.matrix import _outputs as outputs
from bench.matrix._components import CONNECTORS, PROCESSORS, Use, routing_table
from bench.matrix._exposition import PROTOBUF
from bench.matrix._otlp import CONTENT_TYPES, METRIC_INPUTS, METRIC_TYPES, signal_of
from bench.matrix._remote_write import VERSIONS
from bench.matrix._runner import Group, Measure, Outcome, settled, sized, timed
from bench.matrix._servers import Pair, Sink, ask, collectors, free_address, sinks
from bench.matrix._shapes import Shape
from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.registry import Registry
from sextant._shared.wire.grpc.client import GrpcChannel
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.collector.catalog import Catalog
from sextant._systems.collector.component import CONNECTOR, PROCESSOR
from sextant._systems.collector.exporters.otlp.exporter import METHODS
from sextant._systems.collector.pdata.shallow import count_items
from sextant._systems.collector.pdata.signal import Signal
from sextant._tools.testkit.ports import free_port

_WARM_UP = 2
_NO_QUEUE = {"sending_queue": {"enabled": False}, "timeout": "120s"}
_WRITE_2_GATE = "--feature-gates=exporter.prometheusremotewritexporter.enableSendingRW2"


@dataclass(frozen=True, slots=True)
class Flow:
    """A row's input, and its way through a collector.

    ``receives`` is ``proto``, ``json`` or ``grpc``. ``sends`` is one of those, ``uncompressed``, a version of remote
    write, or ``page`` for the Prometheus exporter, which is scraped after each request.
    """

    input: str
    signals: tuple[Signal, Signal]
    component: str = ""
    use: Use = field(default_factory=Use)
    receives: str = "proto"
    sends: str = "proto"

    def body(self, step: int, shape: Shape) -> bytes:
        if self.component == "otlp_json":
            return _otlp.in_log_record(_otlp.request(self.input, "json", sized(500), step, shape))
        encoding = "json" if self.receives == "json" else "proto"
        return _otlp.request(self.input, encoding, sized(500), step, shape, is_delta=self.use.is_delta)


@dataclass(frozen=True, slots=True)
class _Ends:
    """Where one collector receives a row's input, and where the output goes. ``port`` is for gRPC or the page."""

    sink: Sink
    receiver: str = field(default_factory=free_address)
    port: int = field(default_factory=free_port)


def groups() -> Iterator[Group]:
    inputs = ("traces", "logs", *METRIC_TYPES, "sum-exemplars")
    transports = (
        _direct("otlp-http", inputs)
        | _direct("otlp-uncompressed", inputs, sends="uncompressed")
        | _direct("otlp-grpc", inputs, "grpc", "grpc")
        | _direct("otlp-json-in", inputs, "json")
        | _direct("otlp-json-out", inputs, sends="json")
    )
    yield Group(_start, transports)
    catalog = Catalog(Registry(BUILTIN_FACTORIES))
    for kind, uses in ((PROCESSOR, PROCESSORS), (CONNECTOR, CONNECTORS)):
        for factory in catalog.all(kind):
            pairs = [one if kind == CONNECTOR else (one, one) for one in factory.signals]
            yield Group(_start, dict(_through(factory.type, pairs, uses)))
    yield Group(_start, _direct("prometheus-exporter", list(METRIC_INPUTS), sends="page"))
    for version in VERSIONS:
        yield Group(_start, _direct(f"remote-write-{version}", list(METRIC_INPUTS), sends=version))


def _direct(name: str, inputs: Sequence[str], receives: str = "proto", sends: str = "proto") -> dict[str, Flow]:
    return {
        f"{name}/{one}": Flow(one, (signal_of(one), signal_of(one)), receives=receives, sends=sends) for one in inputs
    }


def _through(type_: str, pairs: Sequence[tuple[Signal, Signal]], uses: Mapping[str, Use]) -> Iterator[tuple[str, Flow]]:
    """Yield a component's rows. Profiles have none: they are behind a feature gate, and their format still changes."""
    for name, use in uses.items():
        for pair in pairs if name.partition("/")[0] == type_ else ():
            signal = pair[1] if type_ == "otlp_json" else pair[0]
            if signal is not Signal.PROFILES and use.only in {"", signal.value}:
                for input_ in use.metrics if signal is Signal.METRICS else [signal.value]:
                    yield f"{name}/{input_}", Flow(input_, pair, type_, use)


def _exporter(flow: Flow, ends: _Ends) -> tuple[str, JSONObject]:
    address, url = f"127.0.0.1:{ends.port}", ends.sink.url
    match flow.sends:
        case "grpc":
            return "otlp_grpc", {"endpoint": address, "tls": {"insecure": True}, **_NO_QUEUE}
        case "uncompressed":
            return "otlp_http", {"endpoint": url, "compression": "none", **_NO_QUEUE}
        case "page":
            return "prometheus", {"endpoint": address, "enable_open_metrics": True}
        case version if version in VERSIONS:
            settings = {"protobuf_message": VERSIONS[version], "remote_write_queue": {"enabled": False}}
            return "prometheusremotewrite", {"endpoint": url, **settings}
        case encoding:
            return "otlp_http", {"endpoint": url, "encoding": encoding, **_NO_QUEUE}


def _config(flows: Sequence[Flow], all_ends: Sequence[_Ends]) -> JSONObject:
    sections: dict[str, dict[str, Any]] = defaultdict(dict)
    pipelines = {}
    for number, (flow, ends) in enumerate(zip(flows, all_ends, strict=True)):
        type_, settings = _exporter(flow, ends)
        receiver, component, exporter = (f"{name}/{number}" for name in ("otlp", flow.component, type_))
        protocol = "grpc" if flow.receives == "grpc" else "http"
        sections["receivers"][receiver] = {"protocols": {protocol: {"endpoint": ends.receiver}}}
        sections["exporters"][exporter] = settings
        first, second = f"{flow.signals[0]}/{number}", f"{flow.signals[1]}/after-{number}"
        pipelines[first] = {"receivers": [receiver], "exporters": [exporter]}
        if flow.component in CONNECTORS:
            is_routing = flow.component == "routing"
            sections["connectors"][component] = (
                routing_table(flow.signals[0], second) if is_routing else flow.use.config
            )
            pipelines[first]["exporters"] = [component]
            pipelines[second] = {"receivers": [component], "exporters": [exporter]}
        elif flow.component:
            sections["processors"][component] = flow.use.config
            pipelines[first]["processors"] = [component]
    return {**sections, "service": {"pipelines": pipelines}}


@contextlib.asynccontextmanager
async def _start(flows: Sequence[Flow]) -> AsyncIterator[Measure]:
    async with contextlib.AsyncExitStack() as stack:
        sides = [[_Ends(sink) for _ in flows] for sink in await stack.enter_async_context(sinks())]
        for side in sides:
            for flow, ends in zip(flows, side, strict=True):
                if flow.sends == "grpc":
                    grpc_sink = await stack.enter_async_context(sink_at(ends.port, flow.signals[1]))
                    grpc_sink.kept = ends.sink.bodies
        flags = [_WRITE_2_GATE] if flows[0].sends == "2.0" else []
        async with collectors([_config(flows, side) for side in sides], *flags) as servers:
            yield lambda flow, shape: _measure(servers, flow, shape, [side[flows.index(flow)] for side in sides])


class _Client:
    """Sends a row's requests to one collector, and reads what has come out."""

    def __init__(self, flow: Flow, ends: _Ends) -> None:
        self._flow, self._bodies = flow, ends.sink.bodies
        self._channel, self._http = GrpcChannel(ends.receiver), HttpClient(f"http://{ends.receiver}")
        self._page = HttpClient(f"http://127.0.0.1:{ends.port}")
        self._accepted = "application/openmetrics-text;version=1.0.0" if "exemplars" in flow.input else "text/plain"
        if flow.input.startswith("exponential"):
            self._accepted = PROTOBUF
        self._bodies.clear()

    async def aclose(self) -> None:
        for connection in (self._channel, self._http, self._page):
            await connection.close()

    async def send(self, body: bytes) -> None:
        flow = self._flow
        if flow.receives == "grpc":
            await self._channel.unary(METHODS[flow.signals[0]], body)
        else:
            await ask(self._http, f"/v1/{flow.signals[0]}", body, {"content-type": CONTENT_TYPES[flow.receives]})
        if flow.sends == "page":
            self._bodies[:] = [await ask(self._page, "/metrics", headers={"accept": self._accepted})]

    def take_count(self) -> int | None:
        """Forget the output so far. Return its number of items, where that is determined and quick to find."""
        flow, count = self._flow, None
        if flow.sends in {"proto", "uncompressed", "grpc"} and not flow.use.is_periodic:
            count = sum(count_items(flow.signals[1], body) for body in self._bodies)
        self._bodies.clear()
        return count

    def output(self) -> outputs.Output:
        flow = self._flow
        if flow.sends in VERSIONS:
            return outputs.of_remote_write(flow.sends, self._bodies)
        if flow.sends == "page":
            return (outputs.of_protobuf_page if self._accepted == PROTOBUF else outputs.of_text_page)(self._bodies[0])
        found = outputs.of_otlp(flow.signals[1], self._bodies, flow.use.ignored)
        return {key: items[-1:] for key, items in found.items()} if flow.use.is_periodic else found


async def _measure(servers: Pair, flow: Flow, shape: Shape, ends: Sequence[_Ends]) -> Outcome:
    ours, theirs = (_Client(flow, one) for one in ends)

    async def step(number: int) -> None:
        body = flow.body(number, shape)
        await ours.send(body)
        await theirs.send(body)

    async with contextlib.aclosing(ours), contextlib.aclosing(theirs):
        cost = await timed(servers, step, _WARM_UP, flow.use.delay)
        counts = [{"exported items": client.take_count()} for client in (ours, theirs)]
        await step(_WARM_UP + cost.steps)
        await settled(servers, flow.use.delay)
    return cost, outputs.compared([ours.output(), theirs.output()]) or outputs.difference(*counts)
