"""The ``explorer`` exporter: writes payloads to the store, and serves the web UI."""

import asyncio
from pathlib import Path
from typing import Any, Final

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._systems.collector import pod_output
from sextant._systems.collector.component import Level, Payload, RefusedError, Settings, Signal
from sextant._systems.collector.exporters.explorer.config import ExplorerConfig
from sextant._systems.collector.exporters.explorer.output_store import OutputStore
from sextant._systems.collector.exporters.explorer.private_socket import PrivateSocket
from sextant._systems.collector.exporters.explorer.retention import Retention
from sextant._systems.collector.exporters.explorer.router import ExplorerRouter, PrivateRouter
from sextant._systems.collector.exporters.explorer.rows import log_rows, span_rows
from sextant._systems.collector.exporters.explorer.store import Database, Store, StoreError
from sextant._systems.collector.isolation import Faults
from sextant._systems.collector.net.servers import HTTPEndpoint
from sextant._systems.collector.pdata.payload import MESSAGE_TYPES

_EXPIRY_SECONDS: Final = 60


class Explorer:
    """The ``explorer`` exporter. It acknowledges a payload once it is stored and searchable.

    Pods' output has a database of its own, which only ``private_socket`` serves. Each of the two databases has half of
    the size limit, and may use what the other leaves of its half. Without ``share_size``, each has the whole.
    """

    needs = Level.RAW
    mutates = False

    def __init__(self, config: ExplorerConfig, settings: Settings) -> None:
        self._retention = Retention(config.retention, settings.clock)
        self._clock = settings.clock
        self._logger = settings.logger
        self._max_bytes = config.max_size_mib << 20
        self._shares_size = config.share_size
        directory = Path(config.directory).expanduser()
        self._store = Store(directory, self._max_bytes, settings.logger)
        self._output = OutputStore(directory, settings.logger)
        private = PrivateRouter(self._store, self._output, settings.clock)
        self._socket = PrivateSocket(Path(config.private_socket), private) if config.private_socket else None
        self._writing = asyncio.Lock()
        router = ExplorerRouter(
            self._store,
            settings.clock,
            config.endpoint,
            shows_injected=config.show_injected,
            hides_java_agents=config.hide_java_agents,
        )
        self.http = HTTPEndpoint(config, settings, router.answer)

    async def start(self, host: Host) -> None:
        await asyncio.to_thread(self._expire_spans_and_logs)
        await self.http.start(host)
        if self._socket is not None:
            try:
                await self._socket.start(host)
            except OSError as error:  # as on a full disk, which must not stop the collector
                self._logger.warning("pods' output cannot be searched until a restart: private_socket: %s", error)
        host.spawn(self._keep_expiring(), name="retention")

    async def stop(self) -> None:
        await self.http.stop()
        if self._socket is not None:
            await self._socket.stop()
        async with self._writing:
            await asyncio.to_thread(self._store.close)
            await asyncio.to_thread(self._output.close)

    async def consume(self, payload: Payload) -> None:
        data, received = payload.data, round(self._clock.now() * 1e9)
        try:
            async with self._writing:
                if payload.client is pod_output.READER:
                    await asyncio.to_thread(self._write_output, data, received)
                else:
                    await asyncio.to_thread(self._write, payload.signal, data, received)
        except StoreError as error:
            raise RefusedError(str(error)) from error

    def _write(self, signal: Signal, data: bytes, received: int) -> None:
        message = MESSAGE_TYPES[signal].FromString(data)
        with Faults(self._logger) as faults:
            if signal is Signal.TRACES:
                self._store.add("spans", span_rows(message, received, faults.results))
            else:
                if pod_output.SCOPE.encode() in data:
                    self._drop_unproven_output(message)
                self._store.add("logs", log_rows(message, received, faults.results))
        self._rebalance()

    def _drop_unproven_output(self, message: Any) -> None:
        """Remove what is marked as pods' output: it is either forged, or too confidential for the open endpoint."""
        for scope in (scope for group in message.resource_logs for scope in group.scope_logs):
            if scope.scope.name == pod_output.SCOPE:
                self._logger.warning("pods' output is dropped unless it comes from pod_logs, unbatched")
                scope.ClearField("log_records")

    def _write_output(self, data: bytes, received: int) -> None:
        self._output.add(
            MESSAGE_TYPES[Signal.LOGS].FromString(data).resource_logs, received, self._left_by(self._store)
        )
        self._rebalance()

    def _rebalance(self) -> None:
        """Take back the space that one database has borrowed. A failure must not make the sender repeat its data."""
        self._store.max_bytes = self._left_by(self._output)
        if self._shares_size and self._store.size + self._output.size > self._max_bytes:
            try:
                self._store.expire(0)
                self._expire_output(0)
            except StoreError as error:
                self._logger.warning("the size limit is exceeded: %s", error)

    def _left_by(self, other: Database) -> int:
        if not self._shares_size:
            return self._max_bytes
        return self._max_bytes - min(other.size, self._max_bytes // 2)

    def _expire(self) -> None:
        self._expire_spans_and_logs()
        self._expire_output(self._retention.oldest_kept(self._output, {"lines": "time"}))

    def _expire_spans_and_logs(self) -> None:
        self._store.expire(self._retention.oldest_kept(self._store, {"spans": "received", "logs": "received"}))

    def _expire_output(self, before: int) -> None:
        self._output.expire(before, self._left_by(self._store))
        self._store.max_bytes = self._left_by(self._output)

    async def _expire_in_turn(self) -> None:
        async with self._writing:
            await asyncio.to_thread(self._expire)

    async def _keep_expiring(self) -> None:
        """Expire regularly. The first time can take seconds after a long stop, so ``start`` does not wait for it."""
        async for attempt in every(
            _EXPIRY_SECONDS,
            "explorer retention",
            self._clock,
            self._logger,
            first_after=0,
            complaint="expired telemetry cannot be deleted",
        ):
            with attempt:
                await asyncio.shield(self._expire_in_turn())  # its thread keeps the lock for which ``stop`` waits
