"""Reports what became of a receiver's data: self-metrics under otelcol's names, and the log."""

import logging

from sextant._shared.foundation.errors import flatten, one_sentence
from sextant._systems.collector.component import Consumer, Payload
from sextant._systems.collector.errors import is_unexpected
from sextant._systems.collector.exporterhelper.queue_sender import ITEMS
from sextant._systems.collector.meter import Meter
from sextant._systems.collector.pdata.signal import Signal


class ReceiverCounters:
    """A receiver's counters of items accepted and refused by the pipelines. Use as ``counters.accepted.add(n)``."""

    def __init__(self, meter: Meter, signal: Signal, transport: str, logger: logging.Logger | None = None) -> None:
        self._logger = logger or logging.getLogger("sextant.telemetry")
        items, unit = ITEMS[signal]
        name = "otelcol_receiver"
        self.accepted = meter.counter(
            f"{name}_accepted_{items}",
            f"Number of {items} successfully pushed into the pipeline.",
            unit,
            transport=transport,
        )
        self.refused = meter.counter(
            f"{name}_refused_{items}",
            f"Number of {items} that could not be pushed into the pipeline.",
            unit,
            transport=transport,
        )
        # Upstream counts every failure as refused unless an alpha feature gate is on, and exports this at zero.
        text = f"The number of {items} that failed to be processed by the receiver due to internal errors."
        meter.counter(f"{name}_failed_{items}", text, unit, transport=transport)

    def refuse(self, items: int, error: Exception) -> None:
        """Count items that the pipeline did not take, and log the traceback of an unexpected exception."""
        self.refused.add(items)
        for leaf in filter(is_unexpected, flatten(error)):
            self._logger.error("A component failed unexpectedly", exc_info=leaf, extra={"dropped_items": items})

    async def deliver(self, next_: Consumer, payload: Payload, failure: str) -> Exception | None:
        """Pass a payload on and count it. Whatever the pipeline raises is logged as ``failure``, and returned."""
        items = payload.item_count
        try:
            if items:
                await next_.consume(payload)
        except Exception as error:  # noqa: BLE001 - it costs this payload, never the receiver
            self.refuse(items, error)
            self._logger.warning(failure, extra={"error": one_sentence(error), "items": items})
            return error
        self.accepted.add(items)
        return None
