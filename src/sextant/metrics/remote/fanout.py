"""Fanout storage: passes every stored sample on to listeners, such as remote write."""

from collections.abc import Hashable, Sequence
from dataclasses import replace
from typing import Protocol, runtime_checkable

import numpy as np

from sextant.metrics.model.keyed import AppendOutcome, KeyedSamples, append_batch, append_keyed
from sextant.metrics.model.storage import Appendable, Refusal, Sample
from sextant.prometheus.model.batch import Batch, Metadata, PreregisteringSink, RefusingSink, Sink, TargetSink
from sextant.prometheus.model.labels import Labels


class Listener(Protocol):
    """A listener that is notified of samples right after they are stored. It must not block."""

    def hear_batch(self, source: Hashable, batch: Batch) -> None:
        """Receive a scrape batch from ``source``, which stays equal for a target when a reload replaces its loop."""
        ...

    def hear_samples(self, samples: Sequence[Sample]) -> None:
        """Receive samples from rules, remote write or OTLP."""
        ...

    def hear_metadata(self, metric: str, metadata: Metadata) -> None: ...


@runtime_checkable
class KeyedListener(Protocol):
    """A listener that also takes received samples as columns."""

    def hear_keyed(self, samples: KeyedSamples) -> None: ...


class Storage(Sink, Appendable, Protocol):
    """A storage that accepts both scrape batches and individual samples."""


class FanoutStorage:
    """A storage wrapper that implements ``Sink`` and ``Appendable``, and notifies listeners of what is stored."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self.listeners: list[Listener] = []

    def target(self, labels: Labels) -> TargetSink:
        return _HeardTarget(self._storage.target(labels), labels, self.listeners)

    def append(self, samples: Sequence[Sample]) -> list[tuple[Sample, Refusal]]:
        refused = self._storage.append(samples)
        if self.listeners and samples:
            gone = {id(sample) for sample, _ in refused}
            taken = [sample for sample in samples if id(sample) not in gone] if gone else samples
            for listener in self.listeners:
                listener.hear_samples(taken)
        return refused

    def append_keyed(self, samples: KeyedSamples) -> list[tuple[Sample, Refusal]]:
        return self.append_batch(samples).refused(samples) if self.listeners else append_keyed(self._storage, samples)

    def append_batch(self, samples: KeyedSamples) -> AppendOutcome:
        outcome = append_batch(self._storage, samples)
        if self.listeners and len(samples.keys) > len(outcome.refusals):
            taken = replace(samples, exemplars=outcome.new_exemplars)
            if outcome.refusals:
                taken = taken.subset(np.delete(np.arange(len(samples.keys)), list(outcome.refusals)))
            for listener in self.listeners:
                if isinstance(listener, KeyedListener):
                    listener.hear_keyed(taken)
                else:
                    listener.hear_samples(taken.decoded())
        return outcome

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        self._storage.set_metadata(metric, metadata)
        for listener in self.listeners:
            listener.hear_metadata(metric, metadata)


class _HeardTarget:
    def __init__(self, target: TargetSink, labels: Labels, listeners: Sequence[Listener]) -> None:
        self._target = target
        self._refusing = target if isinstance(target, RefusingSink) else None
        self._labels = labels
        self._listeners = listeners

    def expect(self, series: Sequence[Labels]) -> None:
        if isinstance(self._target, PreregisteringSink):
            self._target.expect(series)

    def write(self, batch: Batch) -> int:
        new = self._target.write(batch)
        if self._listeners and self._refusing is not None:
            # A receiver would refuse the same samples, and with them the whole request.
            batch = self._refusing.accepted(batch)
        for listener in self._listeners:
            listener.hear_batch(self._labels, batch)
        return new

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        self._target.set_metadata(metric, metadata)
        for listener in self._listeners:
            listener.hear_metadata(metric, metadata)

    def close(self) -> None:
        self._target.close()
