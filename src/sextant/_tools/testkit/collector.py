"""A whole telemetry collector inside a test, with exporters of the type ``sink`` that keep what arrives.

::

    async with collector('''
        receivers: {otlp: {protocols: {grpc: {endpoint: "127.0.0.1:0"}}}}
        exporters: {sink: }
        service: {pipelines: {traces: {receivers: [otlp], exporters: [sink]}}}
    ''') as running:
        host, port = running.address("otlp", "grpc")
        ...
        running.sinks["sink"].payloads
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.registry import Registry
from sextant._systems.collector.component import ALL_SIGNALS, NoConfig, Settings, exporter
from sextant._systems.collector.service import SourceConfig, TelemetryService
from sextant._tools.testkit.telemetry import Sink

QUIET = "yaml:service::telemetry::metrics::level: none"


class SinkExporter(Sink):
    """An exporter component that records what it receives."""

    async def start(self, host: Host) -> None:
        """Do nothing."""

    async def stop(self) -> None:
        """Do nothing."""


class RunningCollector:
    """A running test collector: its service and its sinks."""

    def __init__(self, service: TelemetryService, sinks: dict[str, SinkExporter]) -> None:
        self.service = service
        self.sinks = sinks

    def component(self, kind: str, id_: str) -> object:
        """Return the running component with the id ``id_`` and the ``kind``, such as ``receiver`` or ``exporter``."""
        assert self.service.collector is not None
        members = self.service.collector.pipelines.members
        return next(member.component for node, member in members.items() if (node.kind, node.id) == (kind, id_))

    def address(self, receiver: str, protocol: str) -> tuple[str, int]:
        """Return the host and port on which a receiver serves a protocol."""
        host, port = getattr(self.component("receiver", receiver), protocol).address
        return host, port


@asynccontextmanager
async def collector(*documents: str, is_measured: bool = False, gates: str = "") -> AsyncIterator[RunningCollector]:
    """Run a collector during the block, configured by YAML ``documents`` or URIs such as ``file:/path``.

    The exporter type ``sink`` is available and records what it receives. Self-metrics of the collector are turned off
    unless ``is_measured``. ``gates`` is a list as for ``--feature-gates``.
    """
    sinks: dict[str, SinkExporter] = {}

    def build(config: NoConfig, settings: Settings) -> SinkExporter:
        del config
        return sinks.setdefault(str(settings.id), SinkExporter())

    registry = Registry(BUILTIN_FACTORIES)
    registry.add(exporter("sink", NoConfig, build, ALL_SIGNALS))
    uris = [text if text.startswith("file:") else f"yaml:{text}" for text in documents]
    service = TelemetryService(SourceConfig((*uris, *([] if is_measured else [QUIET])), gates), registry)
    async with running({"telemetry": service}):
        yield RunningCollector(service, sinks)
