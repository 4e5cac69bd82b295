"""The factory of the connector ``otlp_json``."""

from typing import Any

from sextant._shared.foundation.component import Host
from sextant._systems.collector.component import (
    Consumer,
    Level,
    NoConfig,
    Payload,
    Settings,
    Signal,
    Stability,
    connector,
)
from sextant._systems.collector.isolation import Faults
from sextant._systems.collector.ottl.values import get_value, to_text
from sextant._systems.collector.pdata.batches import merged
from sextant._systems.collector.pdata.json_lines import payload_of, records_of, signal_of
from sextant._systems.collector.pdata.validation import MalformedError
from sextant._systems.collector.slicing import BYTES_AT_ONCE, Sliced


class OTLPJSON(Sliced):
    """The ``otlp_json`` connector for one signal."""

    needs = Level.FULL
    mutates = False

    def __init__(self, _source: Signal, target: Signal, _config: NoConfig, settings: Settings, next_: Consumer) -> None:
        self._target = target
        self._logger = settings.logger
        self._next = next_

    async def start(self, host: Host) -> None:
        """Do nothing."""

    async def stop(self) -> None:
        """Do nothing."""

    async def consume(self, payload: Payload) -> None:
        requests, problems = [], []

        def read(record: Any) -> None:
            text = to_text(get_value(record.body))
            try:
                if signal_of(text) is self._target:
                    requests.append(payload_of(self._target, text))
            except MalformedError as error:
                problems.append(str(error))

        with Faults(self._logger) as faults:
            await self._run_stateless(
                lambda: faults.each(read, records_of(payload)), is_long=payload.size > BYTES_AT_ONCE
            )
        if problems:
            self._logger.warning("Invalid otlp payload", extra={"error": problems[0], "dropped_items": len(problems)})
        if requests:
            await self._next.consume(merged(requests, payload.client))


FACTORY = connector("otlp_json", NoConfig, OTLPJSON, {(Signal.LOGS, signal): Stability.ALPHA for signal in Signal})
