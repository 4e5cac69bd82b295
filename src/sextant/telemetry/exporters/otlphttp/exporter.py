"""A client of OTLP over HTTP; its name in the Collector is ``otlp_http``, formerly ``otlphttp``."""

from typing import Final, Literal
from urllib.parse import urlsplit

from sextant.foundation.component import Host
from sextant.telemetry.component import Duration, Payload, Settings, Signal
from sextant.telemetry.errors import RefusedError
from sextant.telemetry.interfaces import ClientAuthenticator
from sextant.telemetry.net.answers import error_of_http, tell_partial_success
from sextant.telemetry.net.compression import compress
from sextant.telemetry.net.config import HTTPClientConfig
from sextant.telemetry.pdata.otlp_json import to_json
from sextant.telemetry.sending.config import QueueConfig, RetryConfig, check_timeout
from sextant.telemetry.sending.exporter import SendingExporter
from sextant.wire.http.client import HttpClient
from sextant.wire.http.messages import TransportError
from sextant.wire.limits import ClientLimits

_TYPES: Final = {"proto": "application/x-protobuf", "json": "application/json"}
_REPLY_BYTES: Final = 1 << 20


class OTLPHTTPExporterConfig(HTTPClientConfig, frozen=True):
    """Where to send, and how. Signals may have endpoints of their own, which are whole URLs."""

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
        """Return where a signal is sent, "" if nowhere."""
        own = {
            Signal.TRACES: self.traces_endpoint,
            Signal.METRICS: self.metrics_endpoint,
            Signal.LOGS: self.logs_endpoint,
        }[signal]
        return own or (f"{self.endpoint.rstrip('/')}/v1/{signal}" if self.endpoint else "")


class OTLPHTTPClient:
    """Sends requests as the bytes they arrived as, or as JSON."""

    def __init__(self, config: OTLPHTTPExporterConfig, settings: Settings) -> None:
        self._config = config
        self._settings = settings
        self._urls = {signal: config.url(signal) for signal in settings.signals}
        for signal, url in self._urls.items():
            if not url:
                raise ValueError(f"either endpoint or {signal}_endpoint must be specified")
        self._clients: dict[str, HttpClient] = {}
        self._authentication: ClientAuthenticator | None = None
        packing = "" if config.compression == "none" else config.compression
        self._packing = packing
        self._headers = [
            ("content-type", _TYPES[config.encoding]),
            ("user-agent", "sextant-otelcol"),
            *([("content-encoding", packing)] if packing else []),
            *((name.lower(), str(value)) for name, value in config.headers.items()),
        ]

    async def start(self, host: Host) -> None:
        config = self._config
        if config.auth is not None and config.auth.authenticator:
            extensions = self._settings.extensions
            self._authentication = extensions.get(config.auth.authenticator, ClientAuthenticator)  # type: ignore[type-abstract]
        limits = ClientLimits(response_bytes=_REPLY_BYTES, idle_seconds=config.idle_conn_timeout or 90.0)
        for url in self._urls.values():
            parts = urlsplit(url)
            origin = f"{parts.scheme}://{parts.netloc}"
            if origin not in self._clients:
                tls = config.tls.made() if parts.scheme == "https" else None
                http2: Literal["auto"] | bool = "auto" if config.force_attempt_http2 else False
                self._clients[origin] = HttpClient(
                    origin, tls, limits=limits, clock=host.clock, http2=http2, proxy=config.proxy(origin)
                )

    async def stop(self) -> None:
        for client in self._clients.values():
            await client.close()

    async def push(self, payload: Payload) -> None:
        url = self._urls[payload.signal]
        parts = urlsplit(url)
        body = payload.data if self._config.encoding == "proto" else to_json(payload.message())
        if self._packing:
            body = compress(self._packing, body, self._config.compression_params.level)
        headers = self._headers
        if self._authentication is not None:
            headers = [*headers, *await self._authentication.credentials()]
        target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        try:
            client = self._clients[f"{parts.scheme}://{parts.netloc}"]
            reply = await client.request("POST", target, headers=headers, body=body)
        except TransportError as error:
            raise RefusedError(f"failed to make an HTTP request: {error}") from error
        if not 200 <= reply.status <= 299:
            raise error_of_http(url, reply, self._settings.clock)
        if reply.headers.get("content-type").startswith(_TYPES["proto"]):
            tell_partial_success(payload.signal, reply.body, self._settings.logger)


def build(config: OTLPHTTPExporterConfig, settings: Settings) -> SendingExporter:
    client = OTLPHTTPClient(config, settings)
    return SendingExporter(client, settings, config.sending_queue, config.retry_on_failure, config.timeout)
