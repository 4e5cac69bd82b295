"""The batch of received samples, as columns. Its labels need not be decoded again for each sample."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Protocol, runtime_checkable

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.model.storage import Appendable, Refusal, Sample
from sextant.prometheus._columns.columns import NO_EXEMPLARS, NO_HISTOGRAMS, ExemplarColumns, HistogramColumns
from sextant.prometheus._columns.keys import decode_key, encode_key
from sextant.prometheus.model.batch import Metadata
from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import Labels


@dataclass(frozen=True, slots=True)
class KeyedSamples:
    """Samples as parallel arrays, whose series are given by keys: by default, their labels as in remote write 1.0.

    Each series has exactly one key, so a storage can cache its lookups and need not call ``labels_of`` again. The key
    is repeated for each sample of its series.
    """

    keys: Sequence[bytes]
    times: NDArray[np.int64]
    values: NDArray[np.float64]
    labels_of: Callable[[bytes], Labels] = decode_key
    holds_labels: bool = False
    """Whether the caller keeps the label objects, so that a storage can share them at no cost."""
    histograms: HistogramColumns = field(default_factory=lambda: NO_HISTOGRAMS)
    """Valid native histograms. ``values`` is ignored at their places."""
    exemplars: ExemplarColumns = field(default_factory=lambda: NO_EXEMPLARS)
    start_times: NDArray[np.int64] | None = None
    """The start timestamp of each sample. 0 means unknown."""
    metadata: Mapping[str, Metadata] = field(default_factory=dict)
    """Metadata by metric family, which the receiver passes to ``Appendable.set_metadata``."""

    @classmethod
    def of(cls, samples: Sequence[Sample]) -> "KeyedSamples":
        histograms = {at: sample.value for at, sample in enumerate(samples) if isinstance(sample.value, Histogram)}
        return cls(
            [encode_key(sample.labels) for sample in samples],
            np.array([sample.time for sample in samples], np.int64),
            np.array([0.0 if at in histograms else sample.value for at, sample in enumerate(samples)], np.float64),
            histograms=HistogramColumns.of(histograms),
            exemplars=ExemplarColumns.of({at: sample.exemplars for at, sample in enumerate(samples)}),
            start_times=np.array([sample.start_time for sample in samples], np.int64),
        )

    def encoded_labels(self, places: Iterable[int]) -> list[bytes]:
        """Return the labels of some samples as in remote write 1.0, whatever their keys are."""
        keys = [self.keys[place] for place in places]
        if self.labels_of is decode_key:
            return keys
        encoded = {key: encode_key(self.labels_of(key)) for key in keys}
        return [encoded[key] for key in keys]

    def sample(self, place: int) -> Sample:
        return Sample(
            self.labels_of(self.keys[place]),
            int(self.times[place]),
            self.histograms[place] if place in self.histograms else float(self.values[place]),
            0 if self.start_times is None else int(self.start_times[place]),
            tuple(self.exemplars[place]) if place in self.exemplars else (),
        )

    def subset(self, kept: NDArray[np.intp]) -> "KeyedSamples":
        """Return the samples at the indexes ``kept``, in that order."""
        return replace(
            self,
            keys=[self.keys[place] for place in kept.tolist()],
            times=self.times[kept],
            values=self.values[kept],
            histograms=self.histograms.among(kept),
            exemplars=self.exemplars.among(kept),
            start_times=None if self.start_times is None else self.start_times[kept],
        )

    def decoded(self) -> list[Sample]:
        return [self.sample(place) for place in range(len(self.keys))]


@runtime_checkable
class KeyedAppendable(Protocol):
    """A storage with a fast path for ``KeyedSamples``."""

    def append_keyed(self, samples: KeyedSamples) -> list[tuple[Sample, Refusal]]:
        """Append samples as ``Appendable.append`` does. If ``labels_of`` raises an exception, nothing is appended."""
        ...


def append_keyed(storage: Appendable, samples: KeyedSamples) -> list[tuple[Sample, Refusal]]:
    """Append samples to any storage, by its fast path if it has one, and return the rejected ones."""
    if isinstance(storage, KeyedAppendable):
        return storage.append_keyed(samples)
    return storage.append(samples.decoded())


@dataclass(frozen=True, slots=True)
class AppendOutcome:
    """What a storage made of a batch."""

    refusals: Mapping[int, Refusal]
    """Why samples were rejected, by their index."""
    new_exemplars: ExemplarColumns
    """The exemplars that were neither rejected nor stored before."""
    late_exemplars: Sequence[int] = ()
    """The sample index of each exemplar that was rejected as out of order."""

    def refused(self, samples: KeyedSamples) -> list[tuple[Sample, Refusal]]:
        return [(samples.sample(place), reason) for place, reason in self.refusals.items()]


@runtime_checkable
class BatchAppendable(Protocol):
    """A storage that takes ``KeyedSamples`` and answers without an object for each rejected sample."""

    def append_batch(self, samples: KeyedSamples) -> AppendOutcome:
        """Append samples as ``KeyedAppendable.append_keyed`` does."""
        ...


def append_batch(storage: Appendable, samples: KeyedSamples) -> AppendOutcome:
    """Append a batch to any storage, as columns if it takes them."""
    if isinstance(storage, BatchAppendable):
        return storage.append_batch(samples)
    decoded = samples.decoded()
    refused = storage.append(decoded)
    places = {id(sample): place for place, sample in enumerate(decoded)}
    # A storage that rewrites samples returns other objects. Those are counted as the first samples of the batch.
    refusals = {places.get(id(sample), number): reason for number, (sample, reason) in enumerate(refused)}
    return AppendOutcome(refusals, samples.exemplars)
