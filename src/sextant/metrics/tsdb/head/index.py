"""The head's series index, which maps labels to references assigned in order of arrival."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.tsdb.core.postings import MatcherCache, ShapeView, label_names, label_values, select
from sextant.metrics.tsdb.core.shapes import Ids, Refs, Shape, grown
from sextant.metrics.tsdb.core.symbols import Symbols
from sextant.prometheus.model.labels import NAME, Labels, Matcher, MatchOp

UNKNOWN: Final = -1


@dataclass(frozen=True, slots=True)
class NewSeries:
    """A record of series added to the head's index, from which another index can replay the addition."""

    first_text: int
    texts: Sequence[str]
    """The new symbols, with IDs from ``first_text`` on."""
    tables: Sequence[tuple[tuple[int, ...], Ids, Refs]]
    """The new series, grouped by label names.

    Each group has the name symbols, the value symbols (a row per series), and the series references.
    """


class HeadIndex:
    """An append-only series index. One thread writes; others may read."""

    def __init__(self) -> None:
        self.symbols = Symbols()
        self.count = 0
        self._shapes: list[Shape] = []
        self._by_names: dict[tuple[str, ...], int] = {}
        self._by_metric: dict[str, list[Shape]] = {}
        self._shape_of: Refs = np.zeros(64, np.int32)
        self._row_of: Refs = np.zeros(64, np.int32)
        self._labels: list[Labels | None] = []
        self._verdicts = MatcherCache(self.symbols)

    def find(self, series: Sequence[Labels]) -> Refs:
        """Return the reference of each series, or ``UNKNOWN`` if it is not in the index."""
        found: Refs = np.full(len(series), UNKNOWN, np.int32)
        for names, (places, values) in _by_names(series).items():
            number = self._by_names.get(names)
            if number is None:
                continue
            ids = map(self.symbols.find, values)
            known = np.array([-1 if text is None else text for text in ids], np.int64).reshape(len(places), len(names))
            at = np.flatnonzero((known >= 0).all(axis=1))
            shape = self._shapes[number]
            rows = shape.find(known[at].astype(np.uint32))
            refs = shape.view()[1]
            is_found = rows >= 0
            found[np.array(places)[at[is_found]]] = refs[rows[is_found]]
        return found

    def resolve(self, series: Sequence[Labels], *, keeps_objects: bool = False) -> tuple[Refs, NewSeries | None]:
        """Return the references of distinct series, creating new ones as needed, and a record of those added.

        ``keeps_objects`` keeps the label objects, so that queries need not rebuild them. That costs memory unless the
        caller holds them anyway.
        """
        known_texts = len(self.symbols)
        tables = []
        for names, (places, values) in _by_names(series).items():
            rows = np.array(self.symbols.add(values), np.uint32).reshape(len(places), len(names))
            tables.append((names, np.array(places, np.intp), rows))
        known = self.count
        refs, addition = self._settle(tables, series if keeps_objects else [None] * len(series), known_texts)
        if keeps_objects:  # the caller's replace equal ones, such as those of the scrape loop before a reload
            for place in np.flatnonzero(refs < known).tolist():
                self._labels[refs[place]] = series[place]
        return refs, addition

    def adopt(self, other: "HeadIndex", refs: Refs, series: Sequence[Labels]) -> tuple[Refs, NewSeries | None]:
        """Find or create the series that have the references ``refs`` in the index ``other``.

        ``series`` holds their labels. Return their references in this index, and a record of those added, or None if
        none is new. This is much faster than looking them up by their labels.
        """
        known_texts = len(self.symbols)
        tables = []
        for names, places, rows in other.rows(refs):
            # from the numbers of the other's texts to ours
            ours = np.zeros(len(other.symbols), np.uint32)
            ours[rows] = 1
            used = np.flatnonzero(ours)
            ours[used] = self.symbols.add([other.symbols.text(number) for number in used.tolist()])
            tables.append((tuple(map(other.symbols.text, names)), places, ours[rows]))
        return self._settle(tables, series, known_texts)

    def _settle(
        self,
        tables: Sequence[tuple[tuple[str, ...], NDArray[np.intp], Ids]],
        objects: Sequence[Labels | None],
        known_texts: int,
    ) -> tuple[Refs, NewSeries | None]:
        """Find or create series, and return their references and a record of those added, or None if none is new.

        Each of ``tables`` has label names, indexes into ``objects``, and label value symbols. ``objects`` has the label
        object to keep for each series. ``known_texts`` is the size of the symbol table before these series' symbols
        were added.
        """
        found: Refs = np.full(len(objects), UNKNOWN, np.int32)
        for names, places, rows in tables:
            number = self._by_names.get(names)
            if number is not None:
                at = self._shapes[number].find(rows)
                found[places[at >= 0]] = self._shapes[number].view()[1][at[at >= 0]]
        missing = np.flatnonzero(found == UNKNOWN)
        if not len(missing):
            return found, None
        first = self.count
        found[missing] = np.arange(first, first + len(missing), dtype=np.int32)
        self._reserve(first + len(missing))
        self._labels.extend(objects if len(missing) == len(objects) else [objects[at] for at in missing.tolist()])
        added = []
        for names, places, rows in tables:
            is_new = found[places] >= first
            if is_new.any():
                new = rows[is_new], found[places[is_new]]
                added.append((tuple(self.symbols.add(names)), *new))
                self._add_rows(names, *new)
        self.count = first + len(missing)
        return found, NewSeries(known_texts, self.symbols.since(known_texts), added)

    def repeat(self, addition: NewSeries) -> None:
        """Replay a record of series added to another index. Series from earlier records that were lost stay missing."""
        self.symbols.skip(addition.first_text - len(self.symbols))
        for text in addition.texts:
            self.symbols.add([text])
        self.skip_to(max((int(refs.max()) + 1 for _, _, refs in addition.tables), default=0))
        hashes = self.symbols.hashes()
        for name_ids, rows, refs in addition.tables:
            is_known = (hashes[rows] != 0).all(axis=1)
            if hashes[list(name_ids)].all():
                self._add_rows(tuple(map(self.symbols.text, name_ids)), rows[is_known], refs[is_known])

    def skip_to(self, count: int) -> None:
        """Reserve the series references below ``count``, for series whose labels were lost to WAL corruption."""
        self._reserve(count)
        self._labels.extend([None] * (count - self.count))
        self.count = max(self.count, count)

    def _reserve(self, size: int) -> None:
        if size > len(self._shape_of):
            self._shape_of = grown(self._shape_of, max(size, 2 * len(self._shape_of)))
            self._row_of = grown(self._row_of, max(size, 2 * len(self._row_of)))

    def _add_rows(self, names: tuple[str, ...], rows: Ids, refs: Refs) -> None:
        number = self._by_names.get(names)
        if number is None:
            number = len(self._shapes)
            self._shapes.append(Shape(names, tuple(self.symbols.add(names))))
            self._by_names[names] = number
        shape = self._shapes[number]
        # readers learn of a series from its shape: that comes last
        self._shape_of[refs] = number
        self._row_of[refs] = np.arange(shape.count, shape.count + len(rows), dtype=np.int32)
        shape.add(rows, refs)
        if NAME in names:
            for metric in np.unique(rows[:, names.index(NAME)]).tolist():
                shapes = self._by_metric.setdefault(self.symbols.text(metric), [])
                if shape not in shapes:
                    shapes.append(shape)

    def select(self, matchers: Sequence[Matcher]) -> Refs:
        """Return the sorted references of the series that satisfy all label matchers."""
        return select(self._candidates(matchers), self._verdicts, matchers)

    def shapes(self) -> Sequence[ShapeView]:
        return list(self._shapes)

    def label_names(self, matchers: Sequence[Matcher]) -> set[str]:
        return label_names(self._candidates(matchers), self._verdicts, matchers)

    def label_values(self, name: str, matchers: Sequence[Matcher]) -> set[str]:
        numbers = label_values(self._candidates(matchers), self._verdicts, name, matchers)
        return set(map(self.symbols.text, numbers.tolist()))

    def _candidates(self, matchers: Sequence[Matcher]) -> Iterable[ShapeView]:
        for matcher in matchers:
            if matcher.name == NAME and matcher.op is MatchOp.EQUAL and matcher.value:
                return list(self._by_metric.get(matcher.value, ()))
        return list(self._shapes)

    def labels(self, refs: Refs) -> list[Labels]:
        known = self._labels
        return [known[ref] or self._build(ref) for ref in refs.tolist()]

    def _build(self, ref: int) -> Labels:
        shape = self._shapes[self._shape_of[ref]]
        text = self.symbols.text
        values = shape.row(int(self._row_of[ref])).tolist()
        return tuple(zip(shape.names, map(text, values), strict=True))

    def rows(self, refs: Refs) -> Iterator[tuple[tuple[int, ...], NDArray[np.intp], Ids]]:
        """Yield the labels of the series ``refs`` as symbol IDs, grouped by label names.

        Each group has the IDs of the names, the indexes of its series in ``refs``, and the IDs of the values with a row
        per series.
        """
        numbers = self._shape_of[refs]
        for number in np.unique(numbers).tolist():
            places = np.flatnonzero(numbers == number)
            shape = self._shapes[number]
            yield shape.name_ids, places, shape.view()[0][self._row_of[refs[places]]]


def _by_names(series: Sequence[Labels]) -> dict[tuple[str, ...], tuple[list[int], list[str]]]:
    """Group series by label names, giving their indexes and their concatenated values."""
    groups: dict[tuple[str, ...], tuple[list[int], list[str]]] = {}
    for place, labels in enumerate(series):
        names, values = zip(*labels, strict=True) if labels else ((), ())
        group = groups.get(names)
        if group is None:
            groups[names] = [place], list(values)
        else:
            group[0].append(place)
            group[1].extend(values)
    return groups
