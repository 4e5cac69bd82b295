"""The ``otlp_json_file`` receiver: reads lines as ``file_log`` does, and parses each as an OTLP request."""

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._systems.collector.component import Consumer, Level, Payload, Settings, Signal
from sextant._systems.collector.meter import Instruments
from sextant._systems.collector.pdata.json_lines import payload_of, records_of, signal_of
from sextant._systems.collector.pdata.validation import MalformedError
from sextant._systems.collector.receivers.file_log.config import FileLogConfig
from sextant._systems.collector.receivers.file_log.receiver import FileLog
from sextant._systems.collector.receivers.obsreport import ReceiverCounters
from sextant._systems.collector.slicing import BYTES_AT_ONCE, Sliced


class OTLPJSONFileConfig(FileLogConfig, frozen=True):
    """Configuration of the ``otlp_json_file`` receiver: the files, and how to read them."""

    replay_file: bool = False

    def __post_init__(self) -> None:
        super().__post_init__()
        for key in ("operators", "attributes", "resource", "replay_file"):
            if getattr(self, key):
                raise ValueError(f"'{key}' is not supported")
        if self.retry_on_failure.enabled:
            raise ValueError("'retry_on_failure' is not supported")


class OTLPJSONFile(Sliced):
    """The ``otlp_json_file`` receiver. A line that is malformed or refused does not affect the others."""

    needs = Level.FULL
    mutates = False

    def __init__(self, config: OTLPJSONFileConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        self._next = next_
        self._logger = settings.logger
        self._counters = {signal: ReceiverCounters(settings.meter, signal, "file", settings.logger) for signal in next_}
        # Items are counted here, so the count of lines is discarded.
        self.files = FileLog(config, replace(settings, meter=Instruments().meter()), {Signal.LOGS: self})

    async def start(self, host: Host) -> None:
        await self.files.start(host)

    async def stop(self) -> None:
        await self.files.stop()

    async def consume(self, payload: Payload) -> None:
        for line in records_of(payload):
            text = line.body.string_value or line.body.bytes_value.decode(errors="replace")
            try:
                if not text or (signal := signal_of(text)) not in self._next:
                    continue
                translate = partial(_request, signal, text, line.attributes)
                request = await self._run_stateless(translate, is_long=len(text) > BYTES_AT_ONCE)
            except MalformedError as error:
                self._logger.warning("A line is not an OTLP request", extra={"error": str(error)})
                continue
            await self._counters[signal].deliver(self._next[signal], request, "A line was refused")


def _request(signal: Signal, text: str, attributes: Any) -> Payload:
    """Parse a line, and add its file's ``attributes``."""
    payload = payload_of(signal, text)
    if not attributes or payload.signal not in (Signal.LOGS, Signal.METRICS):
        return payload
    message = payload.editable()
    if payload.signal is Signal.LOGS:
        targets = [one.attributes for r in message.resource_logs for s in r.scope_logs for one in s.log_records]
    else:
        targets = [one.metadata for r in message.resource_metrics for s in r.scope_metrics for one in s.metrics]
    for pairs in with_checkpoints(targets):
        for attribute in attributes:
            same = next((pair for pair in pairs if pair.key == attribute.key), None)
            (pairs.add() if same is None else same).CopyFrom(attribute)
    return payload.replaced(message)
