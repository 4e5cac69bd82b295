"""The ``created-timestamp-zero-ingestion`` feature: inserts a zero sample at a counter's created timestamp."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.columns.columns import (
    HistogramColumns,
)
from sextant._shared.promlib.model.batch import Batch, Metadata, PreregisteringSink, RefusingSink, TargetSink
from sextant._shared.promlib.model.histogram import CounterResetHint, Histogram
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.keyed import Appendable, AppendOutcome, KeyedSamples
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.remote.fanout import Storage

_MOST_KNOWN: Final = 1_000_000


class ZeroingStorage(Appendable):
    """A storage wrapper that inserts a zero sample at each counter's created timestamp.

    The underlying storage rejects a zero that arrives out of order. As in Prometheus, a stored zero is passed on to
    remote write only if it is later than the server's start, ``started_at``: a receiver may have later samples of an
    older counter, and would refuse the whole request.
    """

    def __init__(self, storage: Storage) -> None:
        self.started_at = 0
        self._storage = storage
        self._added: list[Sample] = []
        self._starts: dict[Labels | bytes, int] = {}
        """The last start timestamp of each series, by its labels or its key."""

    def target(self, labels: Labels) -> TargetSink:
        return _ZeroingTarget(self._storage.target(labels), self)

    def append_batch(self, samples: KeyedSamples) -> AppendOutcome:
        self._added = []
        if samples.start_times is None:
            return self._storage.append_batch(samples)
        rows = enumerate(zip(samples.keys, samples.start_times.tolist(), samples.times.tolist(), strict=True))
        started = [place for place, (key, start, time) in rows if 0 < start < time and self._is_new(key, start)]
        if not started:
            return self._storage.append_batch(samples)
        extended, origins = _with_zeros(samples, np.array(started), samples.start_times[started])
        outcome = self._storage.append_batch(extended)
        zeros = np.flatnonzero((origins < 0) & (extended.times > self.started_at)).tolist()
        stored = (extended.sample(place) for place in zeros if place not in outcome.refusals)
        self._added = [Sample(zero.labels, zero.time, zero.value) for zero in stored]
        return AppendOutcome(
            {origins.item(place): reason for place, reason in outcome.refusals.items() if origins[place] >= 0},
            outcome.new_exemplars.moved(origins),
            [origins.item(place) for place in outcome.late_exemplars],
        )

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        self._storage.set_metadata(metric, metadata)

    def append_zeros(self, samples: Iterable[Sample]) -> None:
        zeros = [zero for sample in samples for zero in self._zero_before(sample)]
        refused = {id(zero) for zero, _ in self._storage.append(zeros)}
        self._added = [zero for zero in zeros if id(zero) not in refused and zero.time > self.started_at]

    def added(self) -> Sequence[Sample]:
        return self._added

    def has_seen(self, series: Labels, start: int) -> bool:
        return self._starts.get(series) == start

    def _is_new(self, series: Labels | bytes, start: int) -> bool:
        """Remember a series' start timestamp, and return whether it has changed."""
        if self._starts.get(series) == start:
            return False
        if len(self._starts) >= _MOST_KNOWN:
            self._starts.clear()
        self._starts[series] = start
        return True

    def _zero_before(self, sample: Sample) -> list[Sample]:
        labels, start, value = sample.labels, sample.start_time, sample.value
        if not (0 < start < sample.time and self._is_new(labels, start)):
            return []
        return [Sample(labels, start, _emptied(value) if isinstance(value, Histogram) else 0.0)]


def _emptied(histogram: Histogram) -> Histogram:
    return Histogram(
        histogram.schema,
        zero_threshold=histogram.zero_threshold,
        custom_values=histogram.custom_values,
        reset_hint=CounterResetHint.RESET,
    )


def _with_zeros(
    samples: KeyedSamples, started: NDArray[np.intp], starts: NDArray[np.int64]
) -> tuple[KeyedSamples, NDArray[np.intp]]:
    """Insert a zero before each sample at ``started``. Also return each sample's former index, or -1 for a zero."""
    origins = np.insert(np.arange(len(samples.keys)), started, started)
    extended = samples.subset(origins)
    zeros = started + np.arange(len(started))
    extended.times[zeros] = starts
    extended.values[zeros] = 0.0
    origins[zeros] = -1
    new_places = np.flatnonzero(origins >= 0)
    empty = HistogramColumns.of(
        {zeros.item(at): _emptied(one) for at, one in samples.histograms.among(started).items()}
    )
    histograms = HistogramColumns.joined([empty, samples.histograms.moved(new_places)])
    return replace(extended, histograms=histograms, exemplars=samples.exemplars.moved(new_places)), origins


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
            if not self._storage.has_seen(batch.series[at], start)
        )
        return self._target.write(batch)

    def accepted(self, batch: Batch) -> Batch:
        return self._target.accepted(batch) if isinstance(self._target, RefusingSink) else batch

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        self._target.set_metadata(metric, metadata)

    def close(self) -> None:
        self._target.close()
