"""A client of OTLP over HTTP; its name in the Collector is ``otlp_http``, formerly ``otlphttp``."""

from typing import Final, Literal
from urllib.parse import urlsplit

from sextant._shared.foundation.component import Host
from sextant._systems.collector.component import Duration, Payload, Settings, Signal
from sextant._systems.collector.exporterhelper.config import QueueConfig, RetryConfig, check_timeout
from sextant._systems.collector.exporterhelper.exporter import SendingExporter
from sextant._systems.collector.isolation import encoded
from sextant._systems.collector.net.compression import compress_off_loop
from sextant._systems.collector.net.config import HTTPClientConfig
from sextant._systems.collector.net.http_client import PostClient
from sextant._systems.collector.net.responses import error_of_http, tell_partial_success
from sextant._systems.collector.pdata.otlp_json import to_json

_TYPES: Final = {"proto": "application/x-protobuf", "json": "application/json"}


class OTLPHTTPExporterConfig(HTTPClientConfig, frozen=True):
    """Configuration of the OTLP/HTTP exporter. Per-signal endpoints are complete URLs."""

    timeout: Duration = Duration(30)
    sending_queue: QueueConfig | None = QueueConfig()
    retry_on_failure: RetryConfig = RetryConfig()
    encoding: Literal["proto", "json"] = "proto"
    traces_endpoint: str = ""
    metrics_endpoint: str = ""
    logs_endpoint: str = ""
    profiles_endpoint: str = ""

    def __post_init__(self) -> None:
        check_timeout(self.timeout)
        given = [self.endpoint, self.traces_endpoint, self.metrics_endpoint, self.logs_endpoint, self.profiles_endpoint]
        if not any(given):
            raise ValueError("at least one endpoint must be specified")
        for url in filter(None, given):
            if urlsplit(url).scheme not in ("http", "https") or not urlsplit(url).hostname:
                raise ValueError(f'endpoint must be a valid URL, found "{url}"')

    def url(self, signal: Signal) -> str:
        """Return the URL that a signal is exported to, or "" if none is configured."""
        own = {
            Signal.TRACES: self.traces_endpoint,
            Signal.METRICS: self.metrics_endpoint,
            Signal.LOGS: self.logs_endpoint,
            Signal.PROFILES: self.profiles_endpoint,
        }[signal]
        version = "v1development" if signal is Signal.PROFILES else "v1"
        return own or (f"{self.endpoint.rstrip('/')}/{version}/{signal}" if self.endpoint else "")


class OTLPHTTPClient:
    """The OTLP/HTTP client. It forwards the encoded requests unchanged, or converts them to JSON."""

    def __init__(self, config: OTLPHTTPExporterConfig, settings: Settings) -> None:
        self._config = config
        self._settings = settings
        self._urls = {signal: config.url(signal) for signal in settings.signals}
        for signal, url in self._urls.items():
            if not url:
                raise ValueError(f"either endpoint or {signal}_endpoint must be specified")
        self._posters: dict[Signal, PostClient] = {}
        self._packing = "" if config.compression == "none" else config.compression
        self._headers = [("content-type", _TYPES[config.encoding])]
        if self._packing:
            self._headers.append(("content-encoding", self._packing))

    async def start(self, host: Host) -> None:
        self._posters = {
            signal: PostClient(url, self._config, self._settings, host) for signal, url in self._urls.items()
        }

    async def stop(self) -> None:
        for poster in self._posters.values():
            await poster.close()

    def _body(self, payload: Payload) -> bytes:
        return payload.data if self._config.encoding == "proto" else to_json(payload.message())

    async def push(self, payload: Payload) -> int:
        poster = self._posters[payload.signal]
        body, left_out = await encoded(self._body, payload, self._settings.logger)
        if self._packing:
            body = await compress_off_loop(self._packing, body, self._config.compression_params.level)
        reply = await poster.post(self._headers, body, payload.client)
        if not 200 <= reply.status <= 299:
            raise error_of_http(poster.url, reply, self._settings.clock)
        kind = reply.headers.get("content-type").partition(";")[0]
        if kind in _TYPES.values():
            tell_partial_success(payload.signal, reply.body, self._settings.logger, is_json=kind == _TYPES["json"])
        return left_out


def build(config: OTLPHTTPExporterConfig, settings: Settings) -> SendingExporter:
    client = OTLPHTTPClient(config, settings)
    return SendingExporter(client, settings, config.sending_queue, config.retry_on_failure, config.timeout)
