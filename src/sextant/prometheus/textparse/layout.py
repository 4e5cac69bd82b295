"""Converts samples in line order to columns with one entry per series."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TypeVar

import numpy as np

from sextant.prometheus.model.batch import Exemplar, ExplicitTimes, Metadata, concatenated
from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import Labels
from sextant.prometheus.textparse.classic import Entry, Part, Relations
from sextant.prometheus.textparse.columns import Columns, Floats, Integers, Selection
from sextant.prometheus.textparse.numbers import Numbers

T = TypeVar("T")


@dataclass(slots=True)
class Samples:
    """The values, timestamps and exemplars of one scrape, by sample index."""

    count: int = 0
    values: list[Floats] = field(default_factory=list)
    stamped: list[Integers] = field(default_factory=list)
    times: list[Integers] = field(default_factory=list)
    """The explicit timestamps, in Unix milliseconds, of the samples whose indexes are in ``stamped``."""
    exemplars: dict[int, Exemplar] = field(default_factory=dict)
    metadata: dict[str, Metadata] = field(default_factory=dict)

    def add(self, numbers: Numbers, milliseconds: float) -> None:
        """Append parsed values and timestamps.

        ``milliseconds`` is the factor that converts the timestamps to milliseconds.
        """
        if numbers.stamped is not None and numbers.times is not None:
            self.stamped.append(numbers.stamped + self.count)
            self.times.append((numbers.times * milliseconds).astype(np.int64))
        self.values.append(numbers.values)
        self.count += len(numbers.values)

    def add_exemplars(self, exemplars: Mapping[int, Exemplar]) -> None:
        """Add the exemplars of the samples that will be appended next, keyed by index among those samples."""
        self.exemplars.update((place + self.count, exemplar) for place, exemplar in exemplars.items())

    def all_values(self) -> Floats:
        return self.values[0] if len(self.values) == 1 else np.concatenate([np.zeros(0), *self.values])

    def all_times(self) -> ExplicitTimes:
        none = np.zeros(0, np.int64)
        return ExplicitTimes(np.concatenate([none, *self.stamped]), np.concatenate([none, *self.times]))


@dataclass(slots=True)
class Layout:
    """The cached mapping from a scrape's sample lines to output series.

    It is reused while the target exposes the same series in the same order.
    """

    selection: Selection
    relations: Relations | None
    series: Sequence[Labels]
    """The selected series, followed by the histograms converted from classic ones."""
    places: Mapping[int, int] | None
    """Maps a sample's index to its index in ``series``. None if they are the same."""

    @classmethod
    def of(cls, entries: Sequence[Entry], samples: Samples, *, is_grouped: bool) -> "Layout":
        labels = [entry.labels if isinstance(entry, Part) else entry for entry in entries] if is_grouped else entries
        selection = Selection.of(labels, last_counts=samples.all_times().__contains__)  # type: ignore[arg-type]  # without groups there are no parts
        relations = Relations.of(entries) if is_grouped else None
        made = tuple(histogram.labels for histogram in relations.histograms) if relations is not None else ()
        return cls(selection, relations, concatenated(selection.series, made), selection.places())

    @property
    def kept(self) -> int:
        return self.selection.kept + len(self.series) - len(self.selection.series)

    def columns(self, samples: Samples) -> Columns:
        values = samples.all_values()
        columns = Columns(
            series=self.series,
            values=self.selection.take(values),
            scraped=samples.count,
            kept=self.kept,
            metadata=samples.metadata,
        )
        if samples.stamped:
            times, taken = samples.all_times(), self.selection.taken
            columns.times = times if taken is None else times.among(taken)
        if samples.exemplars:
            columns.exemplars = self._by_series({place: (found,) for place, found in samples.exemplars.items()})
        if self.relations is not None:
            self._relate(self.relations, values, columns)
        return columns

    def _by_series(self, by_place: Mapping[int, T]) -> Mapping[int, T]:
        places = self.places
        if places is None:
            return by_place
        return {places[place]: item for place, item in by_place.items() if place in places}

    def _relate(self, relations: Relations, values: Floats, columns: Columns) -> None:
        """Add start timestamps from ``_created`` samples, and converted classic histograms, to ``columns``."""
        if relations.births:
            born = {place: int(values[birth] * 1000) for place, birth in relations.births.items()}
            columns.start_times = self._by_series(born)
        if not relations.histograms:
            return
        first = len(self.selection.series)
        converted = [histogram.convert(values) for histogram in relations.histograms]
        histograms: dict[int, Histogram] = {first + place: found for place, found in enumerate(converted) if found}
        if len(histograms) < len(converted):
            # counts that contradict each other are no histogram: such a series has no sample this time
            found = [place for place, histogram in enumerate(converted) if histogram is not None]
            columns.series = (*self.selection.series, *(self.series[first + place] for place in found))
            histograms = {first + index: histograms[first + place] for index, place in enumerate(found)}
        columns.histograms = histograms
        columns.values = np.concatenate([columns.values, np.zeros(len(histograms))])
