"""The ``created-timestamp-zero-ingestion`` feature: inserts a zero sample at a counter's created timestamp."""

from collections.abc import Iterable, Sequence
from typing import Final

from sextant.metrics.model.keyed import KeyedSamples, append_keyed
from sextant.metrics.model.storage import Refusal, Sample
from sextant.metrics.remote.fanout import Storage
from sextant.prometheus.model.batch import Batch, Metadata, PreregisteringSink, RefusingSink, TargetSink
from sextant.prometheus.model.histogram import CounterResetHint, Histogram
from sextant.prometheus.model.labels import Labels

_MOST_KNOWN: Final = 1_000_000


class ZeroingStorage:
    """A storage wrapper that inserts a zero sample at each counter's created timestamp.

    The underlying storage rejects a zero that arrives out of order.
    """

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._starts: dict[Labels, int] = {}

    def target(self, labels: Labels) -> TargetSink:
        return _ZeroingTarget(self._storage.target(labels), self)

    def append(self, samples: Sequence[Sample]) -> list[tuple[Sample, Refusal]]:
        ordered = [point for sample in samples for point in (*self._zero_before(sample), sample)]
        given = set(map(id, samples))
        return [refused for refused in self._storage.append(ordered) if id(refused[0]) in given]

    def append_keyed(self, samples: KeyedSamples) -> list[tuple[Sample, Refusal]]:
        return append_keyed(self._storage, samples)  # they have no created timestamps

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        self._storage.set_metadata(metric, metadata)

    def append_zeros(self, samples: Iterable[Sample]) -> None:
        self._storage.append([zero for sample in samples for zero in self._zero_before(sample)])

    def _zero_before(self, sample: Sample) -> list[Sample]:
        labels, start, value = sample.labels, sample.start_time, sample.value
        if not 0 < start < sample.time or self._starts.get(labels) == start:
            return []
        if len(self._starts) >= _MOST_KNOWN:
            self._starts.clear()
        self._starts[labels] = start
        if not isinstance(value, Histogram):
            return [Sample(labels, start, 0.0)]
        empty = Histogram(
            value.schema,
            zero_threshold=value.zero_threshold,
            custom_values=value.custom_values,
            reset_hint=CounterResetHint.RESET,
        )
        return [Sample(labels, start, empty)]


class _ZeroingTarget:
    def __init__(self, target: TargetSink, storage: ZeroingStorage) -> None:
        self._target = target
        self._storage = storage

    def expect(self, series: Sequence[Labels]) -> None:
        if isinstance(self._target, PreregisteringSink):
            self._target.expect(series)

    def write(self, batch: Batch) -> int:
        self._storage.append_zeros(
            Sample(batch.series[at], batch.times.get(at, batch.time), batch.histograms.get(at, 0.0), start)
            for at, start in batch.start_times.items()
        )
        return self._target.write(batch)

    def accepted(self, batch: Batch) -> Batch:
        return self._target.accepted(batch) if isinstance(self._target, RefusingSink) else batch

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        self._target.set_metadata(metric, metadata)

    def close(self) -> None:
        self._target.close()
