"""The batch of received samples, as columns. Its labels need not be decoded again for each sample."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Protocol, runtime_checkable

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.model.storage import Appendable, Refusal, Sample
from sextant.prometheus._columns.columns import NO_EXEMPLARS, NO_HISTOGRAMS, ExemplarColumns, HistogramColumns
from sextant.prometheus._columns.keys import decode_key
from sextant.prometheus.model.batch import Metadata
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

    def sample(self, place: int) -> Sample:
        return Sample(
            self.labels_of(self.keys[place]),
            int(self.times[place]),
            self.histograms[place] if place in self.histograms else float(self.values[place]),
            0 if self.start_times is None else int(self.start_times[place]),
            tuple(self.exemplars[place]) if place in self.exemplars else (),
        )

    def subset(self, kept: NDArray[np.intp]) -> "KeyedSamples":
        """Return the samples at the ascending indexes ``kept``."""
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
