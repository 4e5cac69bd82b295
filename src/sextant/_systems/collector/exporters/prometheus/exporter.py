"""The ``prometheus`` exporter: accumulates the latest metric values and serves them at ``/metrics``."""

import asyncio
import re
from functools import partial
from typing import Final

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.timeslices import LONG_SLICE_SECONDS, run_in_slices, with_checkpoints
from sextant._shared.promlib.otlp.page import PageFamily
from sextant._shared.promlib.otlp.protobuf_page import encode_family
from sextant._shared.promlib.otlp.text_page import TextPage
from sextant._shared.wire.http.messages import Headers, Response
from sextant._shared.wire.proto.codec import encode_varint
from sextant._systems.collector.component import Payload, Settings
from sextant._systems.collector.exporterhelper.config import RetryConfig
from sextant._systems.collector.exporterhelper.exporter import SendingExporter
from sextant._systems.collector.exporters.prometheus.accumulator import Accumulator, Latest
from sextant._systems.collector.exporters.prometheus.config import PrometheusExporterConfig
from sextant._systems.collector.exporters.prometheus.families import Families, sorted_rows
from sextant._systems.collector.isolation import Faults
from sextant._systems.collector.net.compression import compress_off_loop
from sextant._systems.collector.net.servers import HTTPEndpoint, IncomingRequest
from sextant._systems.collector.slicing import Sliced

_PROTOBUF: Final = "application/vnd.google.protobuf"
_OPENMETRICS: Final = "application/openmetrics-text"
_QUALITY: Final = re.compile(r"q=([0-9.]+)$")
_SERIES_AT_ONCE: Final = 100
_NOT_FOUND: Final = b"404 page not found\n"


class MetricsPage(Sliced):
    """Serves the accumulated metrics for scraping. It takes the place of the client in a ``SendingExporter``."""

    def __init__(self, config: PrometheusExporterConfig, settings: Settings) -> None:
        if not config.endpoint.strip():
            raise ValueError("expecting a non-blank address to run the Prometheus metrics handler")
        self._clock = settings.clock
        self._logger = settings.logger
        self._has_openmetrics = config.enable_open_metrics
        self._accumulator = Accumulator(config.metric_expiration, config.resource_labels)
        self._families = Families(config, settings.logger)
        self._rendering = asyncio.Lock()
        self._endpoint = HTTPEndpoint(config, settings, self._answer)

    async def start(self, host: Host) -> None:
        await self._endpoint.start(host)

    async def stop(self) -> None:
        await self._endpoint.stop()

    async def push(self, payload: Payload) -> int:
        with Faults(self._logger) as faults:
            await self._run_stateful(partial(self._accumulate, payload, faults), is_long=self._is_long(payload))
        return faults.count

    def _accumulate(self, payload: Payload, faults: Faults) -> None:
        now = self._clock.monotonic()
        for part in payload.parts:
            self._accumulator.add_request(part, now, faults.each)
        self._accumulator.expire(now)

    async def _answer(self, incoming: IncomingRequest) -> Response:
        if incoming.request.path != "/metrics":
            return Response(404, [("content-type", "text/plain; charset=utf-8")], _NOT_FOUND)
        media_type, escaping = self._form(incoming.request.headers.get("accept"))
        async with self._rendering:
            body = await self._page(media_type, escaping)
        headers = [("content-type", f"{media_type}; escaping={escaping}")]
        if _accepts_gzip(incoming.request.headers):
            headers.append(("content-encoding", "gzip"))
            body = await compress_off_loop("gzip", body)
        return Response(200, headers, body)

    async def _page(self, media_type: str, escaping: str) -> bytes:
        """Render the series as they are between two payloads. Later ones are accumulated meanwhile."""
        async with self._in_turn():
            now = self._clock.monotonic()
            series = self._accumulator.latest(now)
        render = partial(self._render, series, now, media_type, escaping)
        if len(series) <= _SERIES_AT_ONCE:
            return render()
        return await run_in_slices(render, is_repeatable=False, seconds=LONG_SLICE_SECONDS)

    def _render(self, series: list[Latest], now: float, media_type: str, escaping: str) -> bytes:
        families = self._families.gathered(series, now)
        if media_type.startswith(_PROTOBUF):
            return b"".join(_delimited(family) for family in with_checkpoints(families))
        page = TextPage(is_openmetrics=media_type.startswith(_OPENMETRICS), is_utf8=escaping == "allow-utf-8")
        for family in with_checkpoints(families):
            page.add(family, sorted_rows(family))
        return page.finish()

    def _form(self, accept: str) -> tuple[str, str]:
        """Choose the response's media type and name escaping scheme from the request's ``Accept`` header."""
        for wanted in sorted(accept.split(","), key=_weight, reverse=True):
            media_type, *parameters = (part.strip() for part in wanted.split(";"))
            given = dict(part.split("=", 1) for part in parameters if "=" in part)
            escaping = "allow-utf-8" if given.get("escaping") == "allow-utf-8" else "underscores"
            if (
                media_type == _PROTOBUF
                and given.get("proto") == "io.prometheus.client.MetricFamily"
                and given.get("encoding") == "delimited"
            ):
                return f"{_PROTOBUF}; proto=io.prometheus.client.MetricFamily; encoding=delimited", escaping
            if media_type == "text/plain" and given.get("version", "0.0.4") in ("0.0.4", "1.0.0"):
                return f"text/plain; version={given.get('version', '0.0.4')}; charset=utf-8", escaping
            version = given.get("version", "0.0.1")
            if media_type == _OPENMETRICS and self._has_openmetrics and version in ("0.0.1", "1.0.0"):
                return f"{_OPENMETRICS}; version={version}; charset=utf-8", escaping
        return "text/plain; version=0.0.4; charset=utf-8", "underscores"


def _weight(accepted: str) -> float:
    found = _QUALITY.search(accepted.strip())
    try:
        return float(found[1]) if found else 1.0
    except ValueError:
        return 0.0


def _accepts_gzip(headers: Headers) -> bool:
    return any(part.partition(";")[0].strip() == "gzip" for part in headers.get("accept-encoding").split(","))


def _delimited(family: PageFamily) -> bytes:
    data = encode_family(family, sorted_rows(family))
    return encode_varint(len(data)) + data


def build(config: PrometheusExporterConfig, settings: Settings) -> SendingExporter:
    """Build the ``prometheus`` exporter, without retries or a timeout."""
    page = MetricsPage(config, settings)
    return SendingExporter(page, settings, config.sending_queue, RetryConfig(enabled=False), 0)
