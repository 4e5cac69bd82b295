"""The ``redis`` receiver: sends ``INFO`` over a new connection at each interval."""

import asyncio
from collections.abc import Mapping
from typing import Final, Literal

import msgspec
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData

from sextant._shared.wire.dialer import open_stream
from sextant._systems.collector.component import Consumer, Duration, Payload, Secret, Settings, Signal
from sextant._systems.collector.net.config import ClientTLSConfig
from sextant._systems.collector.net.listeners import host_and_port
from sextant._systems.collector.receivers.redis.metrics import CATALOG, record
from sextant._systems.collector.receivers.scraping.builder import MetricsRecorder
from sextant._systems.collector.receivers.scraping.controller import Controller, ScrapeError
from sextant._systems.collector.receivers.scraping.settings import (
    AttributeSettings,
    IntervalConfig,
    MetricSettings,
    check_measures,
)

_MAX_REPLY_BYTES: Final = 4 << 20


class RedisConfig(IntervalConfig, frozen=True):
    """Configuration of the ``redis`` receiver."""

    collection_interval: Duration = Duration(10)
    timeout: Duration = Duration(10)
    endpoint: str = ""
    transport: Literal["tcp", "unix"] = "tcp"
    username: str = ""
    password: Secret = Secret("")
    tls: ClientTLSConfig = ClientTLSConfig(insecure=True)
    metrics: dict[str, MetricSettings] = msgspec.field(default_factory=dict)
    resource_attributes: dict[str, AttributeSettings] = msgspec.field(default_factory=dict)

    def __post_init__(self) -> None:
        super().__post_init__()
        check_measures([CATALOG], self.metrics, self.resource_attributes)
        if self.transport == "tcp" or not self.endpoint:
            host_and_port(self.endpoint)


class Redis(Controller):
    """The ``redis`` receiver. Counters start when the server did."""

    def __init__(self, config: RedisConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        super().__init__(config, settings, next_[Signal.METRICS], self._measure)
        self._config = config
        self._address = host_and_port(config.endpoint) if config.transport == "tcp" else None
        self._run_id: str | None = None
        self._started = 0

    async def _measure(self) -> Payload:
        lines = (await self._info()).splitlines()
        fields = dict(line.partition(":")[::2] for line in lines if not line.startswith("#"))
        now, message = int(self._settings.clock.now() * 1e9), MetricsData()
        if self._run_id != (run_id := fields.get("run_id", "")):
            self._started, self._run_id = now - int(fields.get("uptime_in_seconds", 0)) * 10**9, run_id
        metrics = MetricsRecorder(CATALOG, self._config.metrics, self._config.resource_attributes)
        for field, text in fields.items():
            try:
                record(metrics, field, text)
            except ValueError as error:
                self._settings.logger.warning(
                    "Failed to parse a field of INFO", extra={"key": field, "error": str(error)}
                )
        host, port = self._address or (self._config.endpoint, "")
        about = {
            "redis.version": fields.get("redis_version", "unknown"),
            "server.address": host,
            "server.port": str(port),
        }
        metrics.emit(message, now, self._started, about)
        return Payload.of(Signal.METRICS, message)

    async def _info(self) -> str:
        config, tls = self._config, self._config.tls
        if self._address is None:
            reader, writer = await asyncio.open_unix_connection(config.endpoint)
        else:
            context = None if tls.insecure and not (tls.ca_file or tls.ca_pem) else tls.made().context(())
            reader, writer = await open_stream(*self._address, context=context, server_name=tls.server_name_override)
        try:
            if config.password:
                await _call(reader, writer, "AUTH", *filter(None, [config.username]), str(config.password))
            return await _call(reader, writer, "INFO", "all")
        except EOFError as error:
            raise ScrapeError("Redis closed the connection") from error
        finally:
            writer.transport.abort()


async def _call(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *words: str) -> str:
    """Send a command in RESP 2, and return its reply, which must be a simple or a bulk string."""
    encoded = [word.encode() for word in words]
    writer.write(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in encoded))
    line = (await reader.readline()).decode(errors="replace").strip()
    if line.startswith("+"):
        return line[1:]
    if line.startswith("$") and line[1:].isdigit() and int(line[1:]) <= _MAX_REPLY_BYTES:
        return (await reader.readexactly(int(line[1:]) + 2)).decode(errors="replace")
    raise ScrapeError(f"Redis answered {words[0]} with {line[:200]!r}")
