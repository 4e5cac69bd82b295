"""Scrape results as columnar batches, and the sinks (appenders) that take them. Times are Unix milliseconds."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Protocol, runtime_checkable

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels


@dataclass(frozen=True, slots=True)
class Exemplar:
    """An exemplar: a labelled observation, usually with a trace ID, attached to a sample."""

    labels: Labels
    value: float
    time: int


@dataclass(frozen=True, slots=True)
class Metadata:
    """Metric metadata: type, help text and unit."""

    type: str = "unknown"
    help: str = ""
    unit: str = ""


class ExplicitTimes(Mapping[int, int]):
    """Explicit timestamps by series index, as two parallel arrays. ``places`` is in ascending order."""

    def __init__(self, places: NDArray[np.int64], times: NDArray[np.int64]) -> None:
        self.places = places
        self.times = times

    @classmethod
    def of(cls, times: Mapping[int, int]) -> ExplicitTimes:
        if isinstance(times, ExplicitTimes):
            return times
        places = sorted(times)
        return cls(np.array(places, np.int64), np.array([times[place] for place in places], np.int64))

    def among(self, taken: NDArray[np.int64]) -> ExplicitTimes:
        """Return the timestamps of the series at the ascending indexes ``taken``, by their index in ``taken``."""
        is_taken = np.isin(self.places, taken)
        return ExplicitTimes(np.searchsorted(taken, self.places[is_taken]), self.times[is_taken])

    @cached_property
    def _by_place(self) -> dict[int, int]:
        return dict(zip(self.places.tolist(), self.times.tolist(), strict=True))

    def __getitem__(self, place: int) -> int:
        return self._by_place[place]

    def __iter__(self) -> Iterator[int]:
        return iter(self._by_place)

    def __len__(self) -> int:
        return len(self.places)


@dataclass(frozen=True, slots=True)
class Batch:
    """The samples of one scrape after relabeling, including ``up`` and the ``scrape_*`` series.

    While a target exposes the same series, ``series`` is the **same object** in every batch, so a sink can validate its
    cached lookups with ``is``. It has no duplicates.
    """

    time: int
    series: Sequence[Labels]
    values: NDArray[np.float64]
    """One value per series. It is ignored for series that have an entry in ``histograms``."""
    vanished: Sequence[Labels] = ()
    """Series of the previous batch that disappeared. Each gets a stale marker at ``time``."""
    histograms: Mapping[int, Histogram] = field(default_factory=dict)
    """Native histograms by series index."""
    times: Mapping[int, int] = field(default_factory=dict)
    """Explicit timestamps by series index, if the target exposed them and ``honor_timestamps`` is on."""
    start_times: Mapping[int, int] = field(default_factory=dict)
    exemplars: Mapping[int, Sequence[Exemplar]] = field(default_factory=dict)

    def subset(self, kept: Sequence[int], vanished: Sequence[Labels]) -> Batch:
        """Return a batch of the series at the ascending indexes ``kept``, with stale markers for ``vanished``."""
        places = np.array(kept, np.int64)
        return Batch(
            self.time,
            tuple(self.series[place] for place in kept),
            self.values[places],
            vanished,
            histograms=_among(self.histograms, places),
            times=ExplicitTimes.of(self.times).among(places),
            start_times=_among(self.start_times, places),
            exemplars=_among(self.exemplars, places),
        )


def _among[T](by_place: Mapping[int, T], taken: NDArray[np.int64]) -> Mapping[int, T]:
    """Select as ``ExplicitTimes.among`` does. A mapping that consists of columns has such a method itself."""
    if hasattr(by_place, "among"):
        columns: Mapping[int, T] = by_place.among(taken)
        return columns
    return {new: by_place[old] for new, old in enumerate(taken.tolist()) if old in by_place} if by_place else {}


class TargetSink(Protocol):
    """The appender for one target. It receives batches in time order, on the event loop's thread."""

    def write(self, batch: Batch) -> int:
        """Append a batch and return the number of new series.

        Raises:
            OSError: nothing was appended; the scrape counts as failed.

        """
        ...

    def set_metadata(self, metric: str, metadata: Metadata) -> None: ...

    def close(self) -> None:
        """Release the sink once the target is no longer scraped. The last batch has already marked its series stale."""
        ...


@runtime_checkable
class PreregisteringSink(Protocol):
    """A per-target appender that can create new series in chunks before their samples arrive.

    This keeps a large first scrape from blocking the event loop.
    """

    def expect(self, series: Sequence[Labels]) -> None:
        """Create series ahead of the next batch, which will contain the same label objects.

        Raises:
            OSError: the sink would reject them.

        """
        ...


@runtime_checkable
class RefusingSink(Protocol):
    """A per-target appender that may store only a part of a batch, such as the samples that are in order."""

    def accepted(self, batch: Batch) -> Batch:
        """Return ``batch``, which was the last to be written, without the samples that were refused."""
        ...


class Sink(Protocol):
    """The destination of scrapes (Prometheus' ``Appendable``): a TSDB or a Collector pipeline."""

    def target(self, labels: Labels) -> TargetSink:
        """Return the appender for the target with these labels."""
        ...


class SeriesTuple(tuple[Labels, ...]):  # noqa: SLOT001 - a tuple's subclass cannot have slots
    """Series with the ``id`` of each label set, so that two scrapes are compared without visiting their series."""

    ids: NDArray[np.uintp]

    @classmethod
    def of(cls, series: Iterable[Labels], ids: NDArray[np.uintp]) -> SeriesTuple:
        made = cls(series)
        made.ids = ids
        return made

    def __reduce__(self) -> tuple[type, tuple[object]]:
        return tuple, (tuple(self),)  # copies of the label sets have other identities


def identities(series: Sequence[Labels | None]) -> NDArray[np.uintp]:
    """Return the ``id`` of each label set."""
    return series.ids if isinstance(series, SeriesTuple) else np.fromiter(map(id, series), np.uintp, len(series))


def concatenated(first: Sequence[Labels], second: Sequence[Labels]) -> Sequence[Labels]:
    """Return the series of ``first`` followed by those of ``second``."""
    if not second:
        return first
    return SeriesTuple.of([*first, *second], np.concatenate((identities(first), identities(second))))


def indexes_in(known: Sequence[Labels], series: Sequence[Labels]) -> NDArray[np.intp]:
    """Return the index in ``known`` of each of ``series``, or -1. Label sets are compared by identity."""
    if not known or not series:
        return np.full(len(series), -1, np.intp)
    known_ids, ids = identities(known), identities(series)
    order = known_ids.argsort()
    indexes = order.take(known_ids[order].searchsorted(ids), mode="clip")
    return np.where(known_ids[indexes] == ids, indexes, -1)
