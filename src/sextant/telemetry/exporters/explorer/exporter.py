"""The ``explorer`` exporter: writes payloads to the store, and serves the web UI."""

import asyncio
from pathlib import Path
from typing import Final

from sextant.foundation.component import Host
from sextant.telemetry.component import Level, Payload, RefusedError, Settings, Signal
from sextant.telemetry.exporters.explorer.config import ExplorerConfig
from sextant.telemetry.exporters.explorer.router import ExplorerRouter
from sextant.telemetry.exporters.explorer.rows import log_rows, span_rows
from sextant.telemetry.exporters.explorer.store import Store, StoreError
from sextant.telemetry.isolation import Faults
from sextant.telemetry.net.servers import HTTPEndpoint
from sextant.telemetry.pdata.payload import MESSAGE_TYPES

_EXPIRY_SECONDS: Final = 60


class Explorer:
    """The ``explorer`` exporter. It acknowledges a payload once it is stored and searchable."""

    needs = Level.RAW
    mutates = False

    def __init__(self, config: ExplorerConfig, settings: Settings) -> None:
        self._retention = config.retention
        self._clock = settings.clock
        self._logger = settings.logger
        self._store = Store(Path(config.directory).expanduser(), config.max_size_mib << 20, settings.logger)
        self._writing = asyncio.Lock()
        self.http = HTTPEndpoint(config, settings, ExplorerRouter(self._store, settings.clock, config.endpoint).answer)

    async def start(self, host: Host) -> None:
        await self._expire()
        await self.http.start(host)
        host.spawn(self._keep_expiring(host), name="retention")

    async def stop(self) -> None:
        await self.http.stop()
        async with self._writing:
            await asyncio.to_thread(self._store.close)

    async def consume(self, payload: Payload) -> None:
        data = payload.data
        try:
            async with self._writing:
                await asyncio.to_thread(self._write, payload.signal, data, round(self._clock.now() * 1e9))
        except StoreError as error:
            raise RefusedError(str(error)) from error

    def _write(self, signal: Signal, data: bytes, received: int) -> None:
        message = MESSAGE_TYPES[signal].FromString(data)
        with Faults(self._logger) as faults:
            if signal is Signal.TRACES:
                self._store.add("spans", span_rows(message, received, faults.results))
            else:
                self._store.add("logs", log_rows(message, received, faults.results))

    async def _expire(self) -> None:
        await asyncio.to_thread(self._store.expire, round(max(self._clock.now() - self._retention, 0) * 1e9))

    async def _keep_expiring(self, host: Host) -> None:
        while True:
            await self._clock.sleep(_EXPIRY_SECONDS)
            try:
                await self._expire()
            except StoreError as error:
                host.logger.warning("expired telemetry cannot be deleted: %s", error)
