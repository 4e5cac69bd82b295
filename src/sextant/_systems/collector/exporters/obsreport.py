"""Self-metrics for exporters without a sending queue, under the same names as for those with one."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from sextant._systems.collector.component import Payload, Settings
from sextant._systems.collector.exporterhelper.queue_sender import Counters


class ExportCounters:
    """An exporter's counters of sent and failed items, by signal."""

    def __init__(self, settings: Settings) -> None:
        self._by_signal = {signal: Counters(settings.meter, signal) for signal in settings.signals}

    @contextmanager
    def exporting(self, payload: Payload) -> Iterator[Callable[[int], None]]:
        """Count the payload's items as sent, or as failed if the block raises.

        The block gets a function with which it can report a number of items as left out.
        """
        counters, items = self._by_signal[payload.signal], payload.item_count
        left_out: list[int] = []
        try:
            yield left_out.append
        except Exception:
            counters.failed.add(items)
            raise
        counters.sent.add(items - sum(left_out))
        if any(left_out):
            counters.failed.add(sum(left_out))
