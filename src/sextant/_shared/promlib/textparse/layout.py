"""Converts samples in line order to columns with one entry per series."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain

import numpy as np

from sextant._shared.promlib.columns.columns import ExemplarColumns, HistogramColumns
from sextant._shared.promlib.columns.errors import HistogramError
from sextant._shared.promlib.columns.histogram_builder import HistogramBuilder
from sextant._shared.promlib.columns.packed import exemplar_time
from sextant._shared.promlib.model.batch import Exemplar, ExplicitTimes, Metadata
from sextant._shared.promlib.model.labels import Labels
from sextant._shared.promlib.textparse.classic import Entry, Grouping, Part, Relations
from sextant._shared.promlib.textparse.columns import Columns, ExpositionError, Floats, Integers, Selection
from sextant._shared.promlib.textparse.decoding.custom_buckets import from_samples
from sextant._shared.promlib.textparse.numbers import Numbers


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
    exemplar_columns: list[ExemplarColumns] = field(default_factory=list)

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

    def all_exemplars(self) -> ExemplarColumns:
        objects = ExemplarColumns.of({place: (exemplar,) for place, exemplar in self.exemplars.items()})
        return ExemplarColumns.joined([objects, *self.exemplar_columns])

    def all_values(self) -> Floats:
        return self.values[0] if len(self.values) == 1 else np.concatenate([np.zeros(0), *self.values])

    def all_times(self) -> ExplicitTimes:
        none = np.zeros(0, np.int64)
        return ExplicitTimes(np.concatenate([none, *self.stamped]), np.concatenate([none, *self.times]))


@dataclass(slots=True)
class Layout:
    """The cached mapping from a scrape's sample lines to output series.

    It is reused while the target exposes the same series in the same order. Histograms that are converted from classic
    ones count as further samples, after the last line.
    """

    selection: Selection
    relations: Relations | None
    series: Sequence[Labels]
    """The selected series, followed by the histograms converted from classic ones."""
    places: Mapping[int, int] | None
    """Maps a sample's index to its index in ``series``. None if they are the same."""
    _births: ExplicitTimes | None = field(default=None, init=False, compare=False)
    """``relations.births`` as arrays."""
    _owners: Integers | None = field(default=None, init=False, compare=False)
    """For each line, the sample index of the converted histogram of which it is a part, or -1."""

    @classmethod
    def of(cls, entries: Sequence[Entry], samples: Samples, *, is_grouped: bool) -> Layout:
        relations = Relations.of(entries) if is_grouped else None
        if relations is not None:
            entries = [entry.labels if isinstance(entry, Part) else entry for entry in entries]
            entries += [histogram.labels for histogram in relations.histograms]
        selection = Selection.of(entries, last_counts=samples.all_times().__contains__)  # type: ignore[arg-type]  # no parts are left
        return cls(selection, relations, selection.series, selection.places())

    @property
    def kept(self) -> int:
        return self.selection.kept

    def columns(self, samples: Samples, grouping: Grouping | None = None) -> Columns:
        columns = Columns(self.series, samples.all_values(), samples.count, self.kept, metadata=samples.metadata)
        if samples.stamped:
            columns.times = samples.all_times()
        if samples.exemplars or samples.exemplar_columns:
            columns.exemplars = samples.all_exemplars()
        relations, taken = self.relations, self.selection.taken
        if relations is not None and relations.births:
            columns.start_times = self._start_times(relations, columns.values)
        if relations is None or not relations.converted_groups:
            return columns.among(taken, self.series)
        self._add_histograms(relations, grouping or Grouping(), columns)
        return _without_inconsistent(columns.among(taken, self.series))

    def _start_times(self, relations: Relations, values: Floats) -> ExplicitTimes:
        """Return the start timestamps from ``_created`` samples, except where those are no time."""
        if self._births is None:
            self._births = ExplicitTimes.of(relations.births)
        seconds = values[self._births.times]
        is_time = abs(seconds) < 2.0**63 / 1000
        return ExplicitTimes(self._births.places[is_time], (seconds[is_time] * 1000).astype(np.int64))

    def _add_histograms(self, relations: Relations, grouping: Grouping, columns: Columns) -> None:
        """Append the converted histograms to the samples of all lines. An inconsistent one is packed as b""."""
        lines, values = len(columns.values), columns.values.astype("<f8").tobytes()
        builder = HistogramBuilder(max_buckets=grouping.bucket_limit)
        try:
            packed = [from_samples(builder, histogram, values) for histogram in relations.histograms]
        except HistogramError as error:
            raise ExpositionError(str(error)) from error
        columns.histograms = HistogramColumns(np.arange(lines, lines + len(packed)), packed)
        columns.values = np.concatenate((columns.values, np.zeros(len(packed))))
        columns.scraped += relations.converted_groups - (0 if grouping.keep_classic else relations.converted_lines)
        if columns.times or columns.start_times or columns.exemplars:
            if self._owners is None:
                self._owners = _owners_of(relations, lines)
            columns.times = _with_inherited_times(columns.times, self._owners)
            columns.start_times = _with_inherited_times(columns.start_times, self._owners)
            columns.exemplars = _with_inherited_exemplars(ExemplarColumns.of(columns.exemplars), self._owners)


def _owners_of(relations: Relations, lines: int) -> Integers:
    places = [histogram.places for histogram in relations.histograms]
    owners = np.full(lines, -1, np.int64)
    owners[list(chain.from_iterable(places))] = np.arange(lines, lines + len(places)).repeat(list(map(len, places)))
    return owners


def _with_inherited_times(times: Mapping[int, int], owners: Integers) -> Mapping[int, int]:
    """Give each converted histogram the time of its first line that has one."""
    if not times:
        return times
    own = ExplicitTimes.of(times)
    heirs, firsts = np.unique(owners[own.places], return_index=True)
    is_heir = heirs >= 0
    return ExplicitTimes(np.append(own.places, heirs[is_heir]), np.append(own.times, own.times[firsts[is_heir]]))


def _with_inherited_exemplars(own: ExemplarColumns, owners: Integers) -> ExemplarColumns:
    """Give each converted histogram those exemplars of its lines that have timestamps."""
    is_stamped = np.fromiter(map(exemplar_time, own.packed), np.int64) != 0
    return ExemplarColumns.joined(
        [own, ExemplarColumns.in_order(np.where(is_stamped, owners[own.places], -1), own.packed)]
    )


def _without_inconsistent(columns: Columns) -> Columns:
    """Counts that contradict each other are no histogram: such a series has no sample this time."""
    histograms = HistogramColumns.of(columns.histograms)
    if all(histograms.packed):
        return columns
    places = histograms.places[[not packed for packed in histograms.packed]]
    columns.scraped -= len(places)
    columns.kept -= len(places)
    return columns.without(places)
