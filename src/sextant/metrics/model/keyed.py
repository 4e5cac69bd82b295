"""The storage's fast path for received samples, whose labels need not be decoded again for each sample."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol, runtime_checkable

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.model.storage import Appendable, Refusal, Sample
from sextant.prometheus.model.labels import Labels


@dataclass(frozen=True, slots=True)
class KeyedSamples:
    """Float samples as parallel arrays, whose series are given by keys, such as their encoded labels.

    Each series has exactly one key, so a storage can cache its lookups and need not call ``labels_of`` again.
    """

    keys: Sequence[bytes]
    times: NDArray[np.int64]
    values: NDArray[np.float64]
    labels_of: Callable[[bytes], Labels]
    holds_labels: bool = False
    """Whether the caller keeps the label objects, so that a storage can share them at no cost."""

    def sample(self, place: int) -> Sample:
        return Sample(self.labels_of(self.keys[place]), int(self.times[place]), float(self.values[place]))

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
