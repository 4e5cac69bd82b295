"""Additional outputs for the collector's own logs: files and OTLP."""

import logging
import sys
from collections import deque
from collections.abc import Mapping
from contextlib import AsyncExitStack
from typing import Final

from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord, LogsData, SeverityNumber

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.logs import JSONFormatter, TextFormatter, extra_fields
from sextant._systems.collector.component import Payload, Settings, Signal
from sextant._systems.collector.config import LogProcessing, LogsConfig
from sextant._systems.collector.self_telemetry.declarative import client_of

_LOGGER: Final = logging.getLogger("sextant.telemetry")
_UNEXPORTED_LOGGER: Final = logging.getLogger("sextant")
_SEVERITIES: Final = {"WARNING": "WARN", "CRITICAL": "FATAL"}


async def log_outputs(config: LogsConfig, about: Mapping[str, str], settings: Settings, host: Host) -> AsyncExitStack:
    """Send the collector's own logs to the outputs in ``config``, until the returned exit stack is closed.

    ``about`` holds the collector's resource attributes.
    """
    async with AsyncExitStack() as stack:
        handlers: list[logging.Handler] = []
        for path in set(config.output_paths) - {"stderr"}:
            handler = logging.StreamHandler(sys.stdout) if path == "stdout" else logging.FileHandler(path)
            handler.setFormatter(JSONFormatter() if config.encoding == "json" else TextFormatter())
            stack.callback(handler.close)
            handlers.append(handler)
        for processor in config.processors:
            sender = _Sender(processor.batch or processor.simple or LogProcessing(), about, settings)
            await sender.start(host)
            stack.push_async_callback(sender.stop)
            handlers.append(sender)
        for log_handler in handlers:
            _LOGGER.addHandler(log_handler)
            stack.callback(_LOGGER.removeHandler, log_handler)
        return stack.pop_all()


class _Sender(logging.Handler):
    """Exports log records on a best-effort basis.

    Logging never blocks, and the oldest records are dropped on overflow.
    """

    def __init__(self, config: LogProcessing, about: Mapping[str, str], settings: Settings) -> None:
        super().__init__()
        self._config = config
        self._about = about
        self._clock = settings.clock
        self._client = client_of(config.exporter, Signal.LOGS, settings)
        self._waiting: deque[LogRecord] = deque(maxlen=config.max_queue_size)
        self._tasks = TaskSet(_tell)

    async def start(self, host: Host) -> None:
        await self._client.start(host)
        self._tasks.spawn(self._run(), name="own log")

    async def stop(self) -> None:
        await self._tasks.cancel()
        await self._send()
        await self._client.stop()

    def emit(self, record: logging.LogRecord) -> None:
        severity = _SEVERITIES.get(record.levelname, record.levelname)
        encoded = LogRecord(time_unix_nano=round(record.created * 1e9), severity_text=severity)
        encoded.severity_number = getattr(SeverityNumber, f"SEVERITY_NUMBER_{severity}", encoded.severity_number)
        encoded.body.string_value = _text(record.getMessage())
        for key, value in {"logger": record.name, **extra_fields(record)}.items():
            encoded.attributes.add(key=key).value.string_value = _text(value)
        self._waiting.append(encoded)

    async def _run(self) -> None:
        async for attempt in every(
            self._config.schedule_delay / 1000, "export of own logs", self._clock, _UNEXPORTED_LOGGER
        ):
            with attempt:
                await self._send()

    async def _send(self) -> None:
        records = [self._waiting.popleft() for _ in range(len(self._waiting))]
        size = self._config.max_export_batch_size
        for first in range(0, len(records), size):
            message = LogsData()
            group = message.resource_logs.add()
            for key, value in self._about.items():
                group.resource.attributes.add(key=key).value.string_value = value
            group.scope_logs.add(log_records=records[first : first + size])
            try:
                async with timeout(self._clock, self._config.export_timeout / 1000):
                    await self._client.push(Payload.of(Signal.LOGS, message))
            except (SextantError, OSError) as error:
                _tell(error)


def _text(value: object) -> str:
    return str(value).encode(errors="replace").decode()


def _tell(error: BaseException) -> None:
    """Log a warning through a logger that is not exported, so that one failure cannot cause another."""
    _UNEXPORTED_LOGGER.warning("the collector's log was not sent: %s", one_sentence(error))
