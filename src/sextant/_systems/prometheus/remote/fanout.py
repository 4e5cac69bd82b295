"""Fanout storage: passes every stored sample on to listeners, such as remote write."""

from collections.abc import Callable, Hashable, Sequence
from dataclasses import replace
from typing import Protocol, runtime_checkable

import numpy as np

from sextant._shared.promlib.model.batch import Batch, Metadata, PreregisteringSink, RefusingSink, Sink, TargetSink
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.keyed import Appendable, AppendOutcome, KeyedSamples
from sextant._systems.prometheus.model.storage import Sample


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


@runtime_checkable
class AddingStorage(Protocol):
    """A storage that adds samples of its own to those that it is given."""

    def added(self) -> Sequence[Sample]:
        """Return the samples that the last write or append has added, and that listeners are to get."""
        ...


class FanoutStorage(Appendable):
    """A storage wrapper that implements ``Sink`` and ``Appendable``, and notifies listeners of what is stored."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._added: Callable[[], Sequence[Sample]] = storage.added if isinstance(storage, AddingStorage) else tuple
        self.listeners: list[Listener] = []

    def target(self, labels: Labels) -> TargetSink:
        return _HeardTarget(self._storage.target(labels), labels, self.listeners, self._added)

    def append_batch(self, samples: KeyedSamples) -> AppendOutcome:
        outcome = self._storage.append_batch(samples)
        if self.listeners and len(samples.keys) > len(outcome.refusals):
            taken = replace(samples, exemplars=outcome.new_exemplars)
            if outcome.refusals:
                taken = taken.subset(np.delete(np.arange(len(samples.keys)), list(outcome.refusals)))
            added = self._added()
            for listener in self.listeners:
                if isinstance(listener, KeyedListener) and not added:
                    listener.hear_keyed(taken)
                else:
                    listener.hear_samples([*added, *taken.decoded()])
        return outcome

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        self._storage.set_metadata(metric, metadata)
        for listener in self.listeners:
            listener.hear_metadata(metric, metadata)


class _HeardTarget:
    def __init__(
        self, target: TargetSink, labels: Labels, listeners: Sequence[Listener], added: Callable[[], Sequence[Sample]]
    ) -> None:
        self._target = target
        self._refusing = target if isinstance(target, RefusingSink) else None
        self._labels = labels
        self._listeners = listeners
        self._added = added

    def expect(self, series: Sequence[Labels]) -> None:
        if isinstance(self._target, PreregisteringSink):
            self._target.expect(series)

    def write(self, batch: Batch) -> int:
        new = self._target.write(batch)
        if self._listeners and self._refusing is not None:
            # A receiver would refuse the same samples, and with them the whole request.
            batch = self._refusing.accepted(batch)
        for listener in self._listeners:
            if added := self._added():  # from the same source, so that they are sent before the scrape
                listener.hear_batch(self._labels, _batch_of(added, batch.time))
            listener.hear_batch(self._labels, batch)
        return new

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        self._target.set_metadata(metric, metadata)
        for listener in self._listeners:
            listener.hear_metadata(metric, metadata)

    def close(self) -> None:
        self._target.close()


def _batch_of(samples: Sequence[Sample], time: int) -> Batch:
    """Return samples of different series as a scrape at ``time`` with explicit timestamps."""
    return Batch(
        time,
        tuple(sample.labels for sample in samples),
        np.array([0.0 if isinstance(sample.value, Histogram) else sample.value for sample in samples]),
        histograms={at: sample.value for at, sample in enumerate(samples) if isinstance(sample.value, Histogram)},
        times={at: sample.time for at, sample in enumerate(samples)},
    )
