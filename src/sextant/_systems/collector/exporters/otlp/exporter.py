"""A client of OTLP's gRPC services; its name in the Collector is ``otlp_grpc``, formerly ``otlp``."""

import re
from collections import deque
from dataclasses import replace
from typing import Final
from urllib.parse import urlsplit

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.wire.grpc.client import GrpcChannel
from sextant._shared.wire.grpc.framing import GrpcError
from sextant._shared.wire.limits import ClientLimits
from sextant._systems.collector.component import Duration, Payload, Settings, Signal
from sextant._systems.collector.exporterhelper.config import QueueConfig, RetryConfig, check_timeout
from sextant._systems.collector.exporterhelper.exporter import SendingExporter
from sextant._systems.collector.net.certificates import renewed_tls
from sextant._systems.collector.net.client_auth import ClientAuth
from sextant._systems.collector.net.config import GRPCClientConfig
from sextant._systems.collector.net.dns_resolver import addresses
from sextant._systems.collector.net.responses import error_of_grpc, tell_partial_success

METHODS: Final = {
    Signal.TRACES: "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
    Signal.METRICS: "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
    Signal.LOGS: "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
    Signal.PROFILES: "/opentelemetry.proto.collector.profiles.v1development.ProfilesService/Export",
}
_PACKED: Final = {"gzip": b"gzip", "snappy": b"snappy", "zstd": b"zstd"}
_SHORTEST_IDLE_PING_SECONDS = 10.0
"""grpc-go pings no more often, whatever is configured, and servers' policies count on that."""
_RESOLVE_SECONDS: Final = 30
USER_AGENT: Final = "sextant-otelcol"


class OTLPExporterConfig(GRPCClientConfig, frozen=True):
    """Configuration of the OTLP/gRPC exporter."""

    timeout: Duration = Duration(5)
    sending_queue: QueueConfig | None = QueueConfig()
    retry_on_failure: RetryConfig = RetryConfig()

    def __post_init__(self) -> None:
        check_timeout(self.timeout)
        if not re.sub(r"^(https?|dns)://+", "", self.endpoint):
            raise ValueError('requires a non-empty "endpoint"')
        if self.compression not in (*_PACKED, "none", ""):
            raise ValueError(f'unsupported compression type "{self.compression}" (valid values: {[*_PACKED, "none"]})')


class OTLPClient:
    """The OTLP/gRPC client. It forwards the encoded requests without re-encoding them."""

    def __init__(self, config: OTLPExporterConfig, settings: Settings) -> None:
        self._config = config
        self._settings = settings
        self._channels: deque[GrpcChannel] = deque()
        self._tls = config.tls.made()
        self._retired: list[GrpcChannel] = []
        self._auth = ClientAuth(None, settings)

    async def start(self, host: Host) -> None:
        config = self._config
        self._auth = ClientAuth(config.auth, self._settings)
        target, self._tls = config.target, renewed_tls(config.tls, host)
        self._channels.append(self._channel(target, [target]))
        if config.endpoint.startswith("dns:") and config.balancer_name == "round_robin":
            host.spawn(self._follow_addresses(target), name="resolver")

    async def _follow_addresses(self, target: str) -> None:
        """Re-resolve the target's host name and keep one gRPC channel per address.

        Each channel falls back on the other addresses.
        """
        url = urlsplit(target)
        known: list[str] = []
        async for attempt in every(
            _RESOLVE_SECONDS,
            "resolution of the endpoint",
            self._settings.clock,
            self._settings.logger,
            first_after=0,
            complaint=f"failed to resolve {url.hostname}",
        ):
            with attempt:
                while self._retired:
                    await self._retired.pop().close()
                found = [
                    f"{url.scheme}://{address}" for address in await addresses(url.hostname or "", url.port or 443)
                ]
                if found != known:
                    known, self._retired = found, list(self._channels)
                    self._channels = deque(self._channel(target, found[n:] + found[:n]) for n in range(len(found)))

    def _channel(self, target: str, places: list[str]) -> GrpcChannel:
        """Return a gRPC channel that dials the addresses in ``places``, with ``target`` as the expected server name."""
        config, url = self._config, urlsplit(target)
        tls = replace(self._tls, server_name=config.tls.server_name_override or url.hostname)
        limits = ClientLimits()
        ping_seconds: float | None = None
        if config.keepalive is not None:
            ping_seconds = config.keepalive.time
            if config.keepalive.permit_without_stream:
                ping_seconds = max(config.keepalive.time, _SHORTEST_IDLE_PING_SECONDS)
            h2 = replace(limits.h2, pings_without_streams=config.keepalive.permit_without_stream)
            if config.keepalive.timeout > 0:
                h2 = replace(h2, keepalive_timeout_seconds=config.keepalive.timeout)
            limits = replace(limits, h2=h2)
        return GrpcChannel(
            places,
            tls if url.scheme == "https" else None,
            limits=limits,
            clock=self._settings.clock,
            authority=config.authority or url.netloc,
            metadata=[(name.lower(), str(value)) for name, value in config.headers.items()],
            keepalive_seconds=ping_seconds,
            compression=_PACKED.get(config.compression, b""),
            user_agent=config.user_agent or USER_AGENT,
        )

    async def stop(self) -> None:
        for channel in (*self._channels, *self._retired):
            await channel.close()

    async def push(self, payload: Payload) -> None:
        metadata = await self._auth.apply([], payload.client)
        self._channels.rotate()
        try:
            reply = await self._channels[0].unary(
                METHODS[payload.signal],
                payload.data,
                timeout_seconds=self._config.timeout or None,
                metadata=metadata,
                wait_for_ready=self._config.wait_for_ready,
            )
        except GrpcError as error:
            raise error_of_grpc(error) from error
        tell_partial_success(payload.signal, reply, self._settings.logger)


def build(config: OTLPExporterConfig, settings: Settings) -> SendingExporter:
    client = OTLPClient(config, settings)
    return SendingExporter(client, settings, config.sending_queue, config.retry_on_failure, config.timeout)
