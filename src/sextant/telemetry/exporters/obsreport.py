"""Self-metrics for exporters without a sending queue, under the same names as for those with one."""

from collections.abc import Iterator
from contextlib import contextmanager

from sextant.telemetry.component import Payload, Settings
from sextant.telemetry.exporterhelper.queue_sender import Counters


class ExportCounters:
    """An exporter's counters of sent and failed items, by signal."""

    def __init__(self, settings: Settings) -> None:
        self._by_signal = {signal: Counters(settings.meter, signal) for signal in settings.signals}

    @contextmanager
    def exporting(self, payload: Payload) -> Iterator[None]:
        """Count the payload's items as sent, or as failed if the block raises."""
        counters, items = self._by_signal[payload.signal], payload.item_count
        try:
            yield
        except Exception:
            counters.failed.add(items)
            raise
        counters.sent.add(items)
