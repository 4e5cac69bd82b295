"""Rows in which a metrics server or a collector scrapes, and may send the samples on.

Each row has its own servers, with one target. Both get the same sequence of pages, each at its own pace. A server asks
for a page only when it has finished the one before, so its CPU clock is read at each request. After the last page the
target is down. A server that sends on is timed until it has sent everything, the final staleness markers included.
"""

import asyncio
import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import NamedTuple

from bench.matrix import _exposition
from bench.matrix._outputs import Output, compared, of_exemplars, of_otlp, of_query, of_remote_write
from bench.matrix._remote_write import VERSIONS
from bench.matrix._runner import ENOUGH_SECONDS, IS_SMOKE, Cost, Group, Outcome, settled, sized
from bench.matrix._samples import KINDS, SAMPLED_ROUTE, START, Kind
from bench.matrix._servers import Pair, Sink, api, ask, collectors, metrics_servers, sinks
from bench.matrix._shapes import Shape
from bench.prometheus._servers import SCALE, Server, listening
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.messages import Request, Response
from sextant._systems.collector.pdata.signal import Signal


class Format(NamedTuple):
    protocol: str
    content_type: str
    kinds: Sequence[str]


_TEXT = ("floats", "classic", "summaries", "churn")
_OPENMETRICS = "application/openmetrics-text;version="
FORMATS = {
    "text": Format("PrometheusText0.0.4", "text/plain;version=0.0.4", (*_TEXT, "native-custom")),
    "text-1.0.0": Format("PrometheusText1.0.0", "text/plain;version=1.0.0", ("floats",)),
    "openmetrics": Format("OpenMetricsText1.0.0", f"{_OPENMETRICS}1.0.0", (*_TEXT, "exemplars")),
    "openmetrics-0.0.1": Format("OpenMetricsText0.0.1", f"{_OPENMETRICS}0.0.1", ("floats",)),
    "protobuf": Format(
        "PrometheusProto",
        _exposition.PROTOBUF,
        (*_TEXT, "exemplars", "native", "native-float", "native-exemplars", "native-churn"),
    ),
}
"""``native-custom`` is a classic histogram that the server converts."""
_SERIES = {"counter": 10_000, "summary": 2000, "classic": 1000, "native-custom": 1000}
_NATIVE_SERIES = 2000
_INTERVALS_MS = (200, 1000, 4000)
"""A scrape's timeout is at most its interval. If one times out, the row is repeated with the next interval."""
_WARM_UP = 2
_FEWEST_PAGES = 1 if IS_SMOKE else 6
_NO_RECORDED_VALUE = 1


@dataclass(frozen=True, slots=True)
class Scrape:
    """``sends`` is a version of remote write, ``otlp``, or nothing."""

    format: Format
    kind: Kind
    sends: str = ""
    is_collector: bool = False


def server_groups() -> Iterator[Group]:
    rows = {
        f"scrape-{name}/{kind}": Scrape(format_, KINDS[kind])
        for name, format_ in FORMATS.items()
        for kind in format_.kinds
    }
    for version in VERSIONS:
        for kind in ("floats", "native", "exemplars", "churn"):
            rows[f"forward-{version}/{kind}"] = Scrape(_first_format(kind), KINDS[kind], version)
    yield Group(lambda _: contextlib.nullcontext(_measure), rows)


def collector_groups() -> Iterator[Group]:
    routes = (
        ("scrape-to-otlp", "otlp", (*_TEXT, "native", "exemplars")),
        ("scrape-to-remote-write", "1.0", ("floats", "classic", "native")),
    )
    rows = {
        f"{name}/{kind}": Scrape(_first_format(kind), KINDS[kind], sends, is_collector=True)
        for name, sends, kinds in routes
        for kind in kinds
    }
    yield Group(lambda _: contextlib.nullcontext(_measure), rows)


def _first_format(kind: str) -> Format:
    return next(format_ for format_ in FORMATS.values() if kind in format_.kinds)


class _Target:
    """Serves ours at ``/0`` and the original at ``/1``. ``clocks`` has each one's CPU seconds at each request."""

    def __init__(self, row: Scrape) -> None:
        self.servers: Pair = ()
        self.clocks: tuple[list[float], list[float]] = ([], [])
        self.pages = 0
        """The length of the sequence, once the original has had enough."""
        self.finished = asyncio.Event()
        self._seen: set[int] = set()
        self._content_type = row.format.content_type
        count = _SERIES.get(row.kind.type, _NATIVE_SERIES) // (2 if row.sends else 1)
        self._page = cache(partial(_exposition.page, self._content_type, row.kind, sized(count)))
        self._page(0)  # encoding all labels would take longer than a scrape may

    async def __call__(self, request: Request) -> Response:
        side = int(request.path[1:])
        self._seen.add(side)
        number = len(self.clocks[side])
        if not self.servers or len(self._seen) < 2:
            return Response(503)
        self.clocks[side].append(self.servers[side].own_cpu)
        ours, theirs = self.clocks
        timed = theirs[_WARM_UP:]
        if not self.pages and len(timed) > _FEWEST_PAGES and timed[-1] - timed[0] >= ENOUGH_SECONDS:
            self.pages = max(len(ours), number)
        if not self.pages or number < self.pages:
            return Response(200, [("content-type", self._content_type)], self._page(number))
        if min(len(ours), len(theirs)) > self.pages:
            self.finished.set()
        return Response(503)


def _config(row: Scrape, address: str, side: int, interval_ms: int, sink: Sink) -> JSONObject:
    job = {
        "job_name": "shop",
        "scrape_interval": f"{round(interval_ms * max(SCALE, 1))}ms",
        "metrics_path": f"/{side}",
        "scrape_protocols": [row.format.protocol],
        "scrape_native_histograms": row.kind.type.startswith("native"),
        "convert_classic_histograms_to_nhcb": row.kind.type == "native-custom",
        "static_configs": [{"targets": [address]}],
    }
    config: JSONObject = {"scrape_configs": [job]}
    if row.is_collector:
        exporter = "otlp_http" if row.sends == "otlp" else "prometheusremotewrite"
        settings = {} if row.sends == "otlp" else {"disable_scope_info": True}  # the scope's version names the build
        return {
            "receivers": {"prometheus": {"config": config, "discovery_reload_on_startup": True}},
            "exporters": {exporter: {"endpoint": sink.url, **settings}},
            "service": {"pipelines": {"metrics": {"receivers": ["prometheus"], "exporters": [exporter]}}},
        }
    if row.sends:
        everything = {"send_exemplars": True, "send_native_histograms": True}
        queue = {"queue_config": {"batch_send_deadline": "200ms"}}
        config["remote_write"] = [{"url": sink.url, "protobuf_message": VERSIONS[row.sends], **everything, **queue}]
    return config


async def _measure(row: Scrape, shape: Shape) -> Outcome:
    row = replace(row, kind=row.kind.shaped(shape))
    for interval_ms in _INTERVALS_MS:
        cost, outputs = await _attempt(row, interval_ms)
        arrived = [sum(len(points) for key, points in output.items() if "page" in key) for output in outputs]
        if min(arrived) >= _WARM_UP + cost.steps:
            return cost, compared(outputs)
    return cost, f"of {_WARM_UP + cost.steps} pages, ours has {arrived[0]} and the original {arrived[1]}"


async def _attempt(row: Scrape, interval_ms: int) -> tuple[Cost, list[Output]]:
    target = _Target(row)
    async with listening(target) as address, sinks() as ends:
        configs = [_config(row, address, side, interval_ms, sink) for side, sink in enumerate(ends)]
        async with collectors(configs) if row.is_collector else metrics_servers(configs) as servers:
            target.servers = servers
            await target.finished.wait()
            final = [clock[target.pages] for clock in target.clocks]
            if row.sends:
                await settled(servers, 2.5 * interval_ms / 1000)
                final = [server.own_cpu for server in servers]
            seconds = [end - clock[_WARM_UP] for end, clock in zip(final, target.clocks, strict=True)]
            cost = Cost(seconds, [server.peak_mib for server in servers], target.pages - _WARM_UP)
            if not row.sends:
                return cost, [await _stored(server, target.pages) for server in servers]
    return cost, [_sent(row, sink) for sink in ends]


def _timeless(output: Output) -> Output:
    return {key: [value for _, value in points] for key, points in output.items()}


async def _stored(server: Server, pages: int) -> Output:
    sampled = f'{{http_route="{SAMPLED_ROUTE}"}}'
    history = await ask(server.client, api("query", query=f"{sampled}[1h]"))
    counts = await ask(server.client, api("query", query="sum_over_time(scrape_samples_post_metric_relabeling[1h])"))
    exemplars = await ask(server.client, api("query_exemplars", query=sampled, start=START + pages - 1))
    return _timeless(of_query(history) | of_query(counts)) | of_exemplars(exemplars)


def _sent(row: Scrape, sink: Sink) -> Output:
    if row.sends != "otlp":
        return _timeless(of_remote_write(row.sends, sink.bodies, SAMPLED_ROUTE))
    found = {}
    for key, points in of_otlp(Signal.METRICS, sink.bodies, ("version",), SAMPLED_ROUTE).items():
        points.sort(key=lambda point: point.pop("time_unix_nano"))
        if recorded := [point for point in points if point.get("flags") != _NO_RECORDED_VALUE]:
            found[key] = recorded
    return found
