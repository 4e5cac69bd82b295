"""The write interface of a storage, ``Appendable``, and the batch of samples that it takes.

A batch holds columns, and names each sample's series by a key. A storage can thus look a known series up without
decoding its labels.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Protocol

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.columns.columns import NO_EXEMPLARS, NO_HISTOGRAMS, ExemplarColumns, HistogramColumns
from sextant._shared.promlib.columns.keys import decode_key, encode_key
from sextant._shared.promlib.model.batch import Metadata
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.label_keys import sort_key
from sextant._systems.prometheus.model.storage import Refusal, Sample


def local_key(labels: Labels) -> bytes:
    """Return a key for labels that this process has made. It differs from every key of remote write."""
    return b"(" + sort_key(labels).encode(errors="surrogatepass")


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
    """Native histograms. ``values`` is ignored at their places."""
    exemplars: ExemplarColumns = field(default_factory=lambda: NO_EXEMPLARS)
    start_times: NDArray[np.int64] | None = None
    """The start timestamp of each sample. 0 means unknown."""
    metadata: Mapping[str, Metadata] = field(default_factory=dict)
    """Metadata by metric family, which the receiver passes to ``Appendable.set_metadata``."""
    needs_validation: bool = False
    """Whether some ``histograms`` may be invalid. The decoders of requests leave invalid ones out."""

    @classmethod
    def of(cls, samples: Sequence[Sample]) -> KeyedSamples:
        """Return valid samples as a remote write request would bring them."""
        return cls._with_keys(samples, [encode_key(sample.labels) for sample in samples], decode_key)

    @classmethod
    def of_objects(cls, samples: Sequence[Sample]) -> KeyedSamples:
        """Return samples that were made in this process, such as alerts, and that nothing has validated."""
        keys = {labels: local_key(labels) for labels in {sample.labels for sample in samples}}
        by_key = {key: labels for labels, key in keys.items()}
        batch = cls._with_keys(samples, [keys[sample.labels] for sample in samples], by_key.__getitem__)
        return replace(batch, needs_validation=True) if batch.histograms else batch

    @classmethod
    def _with_keys(
        cls, samples: Sequence[Sample], keys: list[bytes], labels_of: Callable[[bytes], Labels]
    ) -> KeyedSamples:
        exemplars = {at: sample.exemplars for at, sample in enumerate(samples) if sample.exemplars}
        histograms = {at: sample.value for at, sample in enumerate(samples) if isinstance(sample.value, Histogram)}
        return cls(
            keys,
            np.array([sample.time for sample in samples], np.int64),
            np.array([0.0 if at in histograms else sample.value for at, sample in enumerate(samples)], np.float64),
            labels_of,
            histograms=HistogramColumns.of(histograms),
            exemplars=ExemplarColumns.of(exemplars),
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

    def subset(self, kept: NDArray[np.intp]) -> KeyedSamples:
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


class Appendable(Protocol):
    """The write interface for rules, remote write and OTLP, used on the event loop's thread.

    A storage implements ``append_batch`` and inherits ``append``.
    Scrapes write through ``promlib.model.batch.Sink``.
    """

    def append_batch(self, samples: KeyedSamples) -> AppendOutcome:
        """Append samples of any series, and tell which were rejected. An exact duplicate is not an error.

        If ``samples.labels_of`` raises an exception, nothing is appended.

        Raises:
            OSError: the WAL write failed; nothing was appended.

        """
        ...

    def append(self, samples: Sequence[Sample]) -> list[tuple[Sample, Refusal]]:
        """Append ``Sample`` objects as one batch, and return the rejected ones with the reason."""
        if not samples:
            return []
        outcome = self.append_batch(KeyedSamples.of_objects(samples))
        return [(samples[place], reason) for place, reason in sorted(outcome.refusals.items())]

    def set_metadata(self, metric: str, metadata: Metadata) -> None: ...
