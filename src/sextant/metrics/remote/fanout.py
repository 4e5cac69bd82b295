"""A storage whose samples are also heard by others: remote write follows all that is stored."""

from collections.abc import Hashable, Sequence
from typing import Protocol

from sextant.metrics.model.storage import Appendable, Refusal, Sample
from sextant.prometheus.model.batch import Batch, ForewarnedSink, Metadata, Sink, TargetSink
from sextant.prometheus.model.labels import Labels


class Listener(Protocol):
    """Hears of samples right after they were stored; it must not wait."""

    def hear_batch(self, source: Hashable, batch: Batch) -> None:
        """Hear of a scrape of ``source``."""
        ...

    def hear_samples(self, samples: Sequence[Sample]) -> None:
        """Hear of samples of rules, of remote write or of OTLP."""
        ...

    def hear_metadata(self, metric: str, metadata: Metadata) -> None: ...


class Storage(Sink, Appendable, Protocol):
    """What takes in all samples."""


class HeardStorage:
    """Implements ``scrape.batch.Sink`` and ``model.storage.Appendable`` on a storage, and tells listeners."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self.listeners: list[Listener] = []

    def target(self, labels: Labels) -> TargetSink:
        return _HeardTarget(self._storage.target(labels), self.listeners)

    def append(self, samples: Sequence[Sample]) -> list[tuple[Sample, Refusal]]:
        refused = self._storage.append(samples)
        if self.listeners and samples:
            gone = {id(sample) for sample, _ in refused}
            taken = [sample for sample in samples if id(sample) not in gone] if gone else samples
            for listener in self.listeners:
                listener.hear_samples(taken)
        return refused

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        self._storage.set_metadata(metric, metadata)
        for listener in self.listeners:
            listener.hear_metadata(metric, metadata)


class _HeardTarget:
    def __init__(self, target: TargetSink, listeners: Sequence[Listener]) -> None:
        self._target = target
        self._listeners = listeners

    def expect(self, series: Sequence[Labels]) -> None:
        if isinstance(self._target, ForewarnedSink):
            self._target.expect(series)

    def write(self, batch: Batch) -> int:
        new = self._target.write(batch)
        for listener in self._listeners:
            listener.hear_batch(self, batch)
        return new

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        self._target.set_metadata(metric, metadata)
        for listener in self._listeners:
            listener.hear_metadata(metric, metadata)

    def close(self) -> None:
        self._target.close()
