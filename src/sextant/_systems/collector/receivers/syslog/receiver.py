"""The receiver ``syslog``."""

import asyncio
from collections import deque
from collections.abc import Mapping
from typing import Any, Final

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.errors import one_sentence
from sextant._systems.collector.component import Consumer, Settings, Signal
from sextant._systems.collector.receivers.sockets.datagrams import DatagramServer
from sextant._systems.collector.receivers.sockets.streams import ConnectionAddresses, StreamServer
from sextant._systems.collector.receivers.stanza.emitter import LogEmitter
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.expressions import Stamp
from sextant._systems.collector.receivers.stanza.splitter import Splitter
from sextant._systems.collector.receivers.syslog.config import SyslogConfig
from sextant._systems.collector.receivers.syslog.framing import Framing

MAX_WAITING: Final = 100_000
"""Maximum number of queued datagrams. Further ones are dropped."""
_AT_ONCE: Final = 1000
_PAUSE: Final = 0.1
"""Seconds between flushes of the operators' buffers."""
_PRINTABLE: Final = 32


class SyslogReceiver:
    """The ``syslog`` receiver. TCP streams get backpressure from the pipeline."""

    def __init__(self, config: SyslogConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        self._config = config
        self._settings = settings
        self._pipeline = config.pipeline(settings.logger)
        self._sender = LogEmitter(next_[Signal.LOGS], settings, config.retry_on_failure)
        self._stamp = Stamp(config.attributes, config.resource, settings.logger)
        self._tasks = TaskSet(self._on_failure)
        self._waiting: deque[Entry] = deque()
        self._arrived = asyncio.Event()
        self.streams: StreamServer | None = None
        self.datagrams: DatagramServer | None = None
        if config.tcp is not None:
            if config.udp is not None:
                settings.logger.warning("'udp' has no effect beside 'tcp': give it a receiver of its own")
            tls = config.tcp.tls.made() if config.tcp.tls is not None else None
            self.streams = StreamServer(
                settings, config.tcp.listen_address, self._serve, tls, limit=config.tcp.max_connections
            )
        elif config.udp is not None:
            self._udp_splitter = config.udp.splitter()
            self.datagrams = DatagramServer(settings, config.udp.listen_address, self._receive)

    async def start(self, host: Host) -> None:
        del host
        if self.streams is not None:
            await self.streams.start()
        if self.datagrams is not None:
            await self.datagrams.start()
            self._tasks.spawn(self._pass_on(), name=f"{self._settings.id} datagrams")
        self._tasks.spawn(self._flush_on(), name=f"{self._settings.id} held back")

    async def stop(self) -> None:
        self._sender.is_ending = True
        if self.streams is not None:
            await self.streams.stop()
        if self.datagrams is not None:
            self.datagrams.stop()
        await self._tasks.cancel()
        while self._waiting:
            await self._send_waiting()
        await self._sender.send(self._pipeline.flush(self._now(), is_end=True))

    async def _flush_on(self) -> None:
        async for attempt in every(_PAUSE, "syslog flush", self._settings.clock, self._settings.logger):
            with attempt:
                await self._sender.send(self._pipeline.flush(self._now()))

    # streams

    async def _serve(self, reader: asyncio.StreamReader, ends: ConnectionAddresses) -> None:
        config = self._config.tcp
        assert config is not None, "streams are served for TCP only"
        splitter = config.splitter(self._config.non_transparent_framing_trailer)
        framing = Framing(splitter, config.max_log_size, counts_octets=self._config.enable_octet_counting)
        attributes = _about("IP.TCP", ends) if config.add_attributes else {}
        while True:
            async with timeout(self._settings.clock, config.connection_idle_timeout or None):
                data = await reader.read(config.max_log_size)
            try:
                messages = [framing.end()] if not data else list(framing.feed(data))
            except ValueError as error:
                self._settings.logger.error("Scanner error: %s", error)  # noqa: TRY400 - the sender's fault
                return
            entries = self._entries(splitter, messages, attributes)
            await self._sender.send(self._pipeline.run(entries, self._now()))
            if not data:
                return

    # datagrams

    def _receive(self, data: bytes, address: Any) -> None:
        config = self._config.udp
        assert config is not None, "datagrams are received for UDP only"
        assert self.datagrams is not None, "it has received one"
        while data and data[-1] < _PRINTABLE:
            data = data[:-1]
        attributes = (
            _about("IP.UDP", ConnectionAddresses(address[:2], self.datagrams.address)) if config.add_attributes else {}
        )
        has_pattern = config.multiline.pattern() is not None and not config.one_log_per_packet
        pieces = list(self._udp_splitter.split(data)) if has_pattern else []
        messages = [data[piece.begin : piece.end] for piece in pieces]
        messages.append(data[pieces[-1].next if pieces else 0 :])
        for entry in self._entries(self._udp_splitter, messages, attributes):
            if len(self._waiting) >= MAX_WAITING:
                self._settings.logger.warning("datagrams come faster than they are passed on: some are lost")
                return
            self._waiting.append(entry)
        self._arrived.set()

    async def _pass_on(self) -> None:
        while True:
            await self._arrived.wait()
            self._arrived.clear()
            while self._waiting:
                await self._send_waiting()

    async def _send_waiting(self) -> None:
        entries = [self._waiting.popleft() for _ in range(min(_AT_ONCE, len(self._waiting)))]
        await self._sender.send(self._pipeline.run(entries, self._now()))

    # both

    def _entries(self, splitter: Splitter, messages: list[bytes], attributes: dict[str, str]) -> list[Entry]:
        now, body = self._now(), splitter.decoder.body
        return self._stamp.apply([Entry(body(data), attributes.copy(), None, 0, now) for data in messages if data])

    def _now(self) -> int:
        return int(self._settings.clock.now() * 1e9)

    def _on_failure(self, error: BaseException) -> None:
        self._settings.logger.error("%s", one_sentence(error), exc_info=error)


def _about(transport: str, ends: ConnectionAddresses) -> dict[str, str]:
    return {
        "net.transport": transport,
        "net.peer.ip": ends.peer[0],
        "net.peer.port": str(ends.peer[1]),
        "net.host.ip": ends.own[0],
        "net.host.port": str(ends.own[1]),
    }
