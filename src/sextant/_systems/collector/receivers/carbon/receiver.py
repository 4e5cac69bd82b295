"""The ``carbon`` receiver: reads lines from TCP connections or datagrams."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, Final

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.formats.lines import LineTooLongError, read_lines
from sextant._systems.collector.component import Consumer, Settings, Signal
from sextant._systems.collector.pdata.builders import MetricsBuilder
from sextant._systems.collector.receivers.carbon.config import CarbonConfig
from sextant._systems.collector.receivers.carbon.lines import LineParser
from sextant._systems.collector.receivers.obsreport import ReceiverCounters
from sextant._systems.collector.receivers.sockets.datagrams import DatagramServer
from sextant._systems.collector.receivers.sockets.streams import ConnectionAddresses, StreamServer

_LONGEST_LINE: Final = 1 << 16
_WAITING_DATAGRAMS: Final = 1000


class Carbon:
    """The ``carbon`` receiver. A malformed line is counted as refused and does not affect the others."""

    def __init__(self, config: CarbonConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        self._idle_timeout = config.tcp_idle_timeout or CarbonConfig().tcp_idle_timeout
        self._settings = settings
        self._next = next_[Signal.METRICS]
        self._parser = LineParser(config.parser.config)
        self._counters = ReceiverCounters(settings.meter, Signal.METRICS, config.transport, settings.logger)
        self._datagrams: asyncio.Queue[bytes] = asyncio.Queue(_WAITING_DATAGRAMS)
        self.server: DatagramServer | StreamServer
        if config.transport == "tcp":
            self.server = StreamServer(settings, config.endpoint, self._serve)
        else:
            self.server = DatagramServer(settings, config.endpoint, self._receive)

    async def start(self, host: Host) -> None:
        await self.server.start()
        if isinstance(self.server, DatagramServer):
            host.spawn(self._deliver_datagrams(), name="datagrams")

    async def stop(self) -> None:
        if isinstance(self.server, StreamServer):
            await self.server.stop()
        else:
            self.server.stop()
            await self._datagrams.join()

    def _receive(self, data: bytes, _address: Any) -> None:
        if self._datagrams.full():
            self._counters.refused.add(len(data.splitlines()))
        else:
            self._datagrams.put_nowait(data)

    async def _deliver_datagrams(self) -> None:
        while True:
            await self._deliver((await self._datagrams.get()).split(b"\n"))
            self._datagrams.task_done()

    async def _serve(self, reader: asyncio.StreamReader, _ends: ConnectionAddresses) -> None:
        try:
            async for lines in read_lines(
                lambda: asyncio.wait_for(reader.read(_LONGEST_LINE), self._idle_timeout), _LONGEST_LINE
            ):
                await self._deliver(lines)
        except LineTooLongError:
            self._settings.logger.warning("A line has more than %d bytes; its connection is closed", _LONGEST_LINE)

    async def _deliver(self, lines: Sequence[bytes]) -> None:
        batch = MetricsBuilder(now=self._settings.clock.now())
        for line in filter(bytes.strip, lines):
            try:
                self._parser.add(line.decode(errors="replace"), batch)
            except ValueError as error:
                self._counters.refused.add(1)
                self._settings.logger.debug("invalid carbon metric %r: %s", line[:200], error)
        await self._counters.deliver(self._next, batch.payload(), "Metrics were refused")
