"""The metric readers for the collector's self-metrics: Prometheus endpoints and periodic OTLP export."""

import logging
from collections.abc import Sequence

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.exposition import loop_delay_lines, periodic_task_lines
from sextant._shared.wire.http.dispatch import plain
from sextant._shared.wire.http.messages import Reply, Request, Response
from sextant._shared.wire.http.server import HttpServer
from sextant._systems.collector.component import Settings
from sextant._systems.collector.config import MetricsConfig, PeriodicReader, PrometheusReader
from sextant._systems.collector.meter import Instruments
from sextant._systems.collector.net.listeners import ReloadableListener
from sextant._systems.collector.reload_state import ReloadState
from sextant._systems.collector.self_telemetry.exposition import exposition
from sextant._systems.collector.self_telemetry.periodic_reader import PeriodicExportingReader

logger = logging.getLogger("sextant.telemetry")


class MetricReaders:
    """Runs a Prometheus endpoint or a periodic exporter for each entry of ``service::telemetry::metrics::readers``."""

    def __init__(self, instruments: Instruments, about: dict[str, str], host: Host, settings: Settings) -> None:
        self._settings = settings
        self._instruments = instruments
        self._about = about
        self._host = host
        self._kept = ReloadState()
        self._running: dict[PrometheusReader, tuple[HttpServer, ReloadableListener]] = {}
        self._reporters: list[tuple[PeriodicReader, PeriodicExportingReader]] = []

    @property
    def addresses(self) -> list[tuple[str, int] | str]:
        return [address for server, _ in self._running.values() for address in server.addresses]

    async def apply(self, config: MetricsConfig) -> None:
        """Start and stop readers to match ``config``.

        Raises:
            OSError: an address cannot be bound; the other readers keep running.

        """
        wanted = [
            reader.pull.exporter.prometheus
            for reader in (config.readers if config.is_on else [])
            if reader.pull is not None and reader.pull.exporter.prometheus is not None
        ]
        for reader in wanted:
            if reader not in self._running:
                self._running[reader] = await self._serve(reader)
        for reader in [reader for reader in self._running if reader not in wanted]:
            await self._end(reader)
        await self._report(
            [reader.periodic for reader in config.readers if config.is_on and reader.periodic is not None]
        )

    async def _report(self, wanted: Sequence[PeriodicReader]) -> None:
        """Start and stop periodic readers to match ``wanted``."""
        for reader, reporter in list(self._reporters):
            if reader not in wanted:
                self._reporters.remove((reader, reporter))
                await reporter.stop()
        known = [reader for reader, _ in self._reporters]
        for reader in wanted:
            if reader not in known:
                reporter = PeriodicExportingReader(reader, self._settings, self._instruments, self._about)
                await reporter.start(self._host)
                self._reporters.append((reader, reporter))

    async def stop(self) -> None:
        await self._report([])
        for reader in list(self._running):
            await self._end(reader)

    async def _serve(self, reader: PrometheusReader) -> tuple[HttpServer, ReloadableListener]:
        async def handle(request: Request) -> Reply:
            if request.path != "/metrics":
                return plain(404, "404 page not found")
            text = exposition(self._instruments, reader, self._about)
            text += "".join(f"{line}\n" for line in (*loop_delay_lines(), *periodic_task_lines()))
            return Response(200, [("content-type", "text/plain; version=0.0.4; charset=utf-8")], text.encode())

        host = "127.0.0.1" if reader.host == "localhost" else reader.host
        listener = ReloadableListener(self._kept, f"{host}:{reader.port}", "measurements")
        server = HttpServer(handle, [await listener.open()], clock=self._host.clock)
        await server.start(self._host)
        return server, listener

    async def _end(self, reader: PrometheusReader) -> None:
        server, listener = self._running.pop(reader)
        await server.stop()
        listener.close()
