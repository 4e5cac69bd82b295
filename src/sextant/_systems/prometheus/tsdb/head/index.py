"""The head's series index, which maps labels to references assigned in order of arrival."""

from array import array
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final, cast

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.labels import NAME, Labels, Matcher, MatchOp
from sextant._systems.prometheus.model.label_keys import by_names
from sextant._systems.prometheus.tsdb.core.postings import (
    MatcherCache,
    ShapeView,
    label_names,
    label_values,
    metric_name,
    select,
)
from sextant._systems.prometheus.tsdb.core.regex_matcher import alternatives, prefix
from sextant._systems.prometheus.tsdb.core.shapes import Ids, Refs, Shape, grown, label_sets
from sextant._systems.prometheus.tsdb.core.symbols import Symbols, text_set

UNKNOWN: Final = -1
_FEW_CHANGES: Final = 128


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


def _is_cheap(matcher: Matcher) -> bool:
    """Whether a matcher amounts to literals or a prefix, so that it may run on the event loop."""
    return matcher.op in (MatchOp.EQUAL, MatchOp.NOT_EQUAL) or bool(
        alternatives(matcher.value) or prefix(matcher.value)
    )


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
        self._metric_of: Ids = np.zeros(64, np.uint32)
        self._changes: defaultdict[int | None, array[int]] = defaultdict(lambda: array("i"))
        """The references of the series that were added or touched, in that order, by the symbol of their metric."""
        self._labels: list[Labels | None] = []
        self._verdicts = MatcherCache(self.symbols)

    def find(self, series: Sequence[Labels]) -> Refs:
        """Return the reference of each series, or ``UNKNOWN`` if it is not in the index."""
        series_refs: Refs = np.full(len(series), UNKNOWN, np.int32)
        for names, (indexes, values) in by_names(series).items():
            shape_index = self._by_names.get(names)
            if shape_index is None:
                continue
            ids = map(self.symbols.find, values)
            value_ids = np.array([-1 if symbol_id is None else symbol_id for symbol_id in ids], np.int64).reshape(
                len(indexes), len(names)
            )
            candidates = np.flatnonzero((value_ids >= 0).all(axis=1))
            shape = self._shapes[shape_index]
            rows = shape.find(value_ids[candidates].astype(np.uint32))
            refs = shape.view()[1]
            is_found = rows >= 0
            series_refs[np.array(indexes)[candidates[is_found]]] = refs[rows[is_found]]
        return series_refs

    def resolve(self, series: Sequence[Labels], *, keeps_objects: bool = False) -> tuple[Refs, NewSeries | None]:
        """Return the references of distinct series, creating new ones as needed, and a record of those added.

        ``keeps_objects`` keeps the label objects, so that queries need not rebuild them. That costs memory unless the
        caller holds them anyway.
        """
        old_symbol_count = len(self.symbols)
        tables = []
        for names, (indexes, values) in by_names(series).items():
            rows = np.array(self.symbols.add(values), np.uint32).reshape(len(indexes), len(names))
            tables.append((names, np.array(indexes, np.intp), rows))
        old_count = self.count
        refs, addition = self._find_or_create(
            tables, series if keeps_objects else [None] * len(series), old_symbol_count
        )
        if keeps_objects:  # replace equal label objects, such as those of the scrape loop before a reload
            known = np.flatnonzero(refs < old_count)
            for index, ref in zip(known.tolist(), refs[known].tolist(), strict=True):
                self._labels[ref] = series[index]
        return refs, addition

    def adopt(self, other: HeadIndex, refs: Refs, series: Sequence[Labels]) -> tuple[Refs, NewSeries | None]:
        """Find or create the series that have the references ``refs`` in the index ``other``.

        ``series`` holds their labels. Return their references in this index, and a record of those added, or None if
        none is new. This is much faster than looking them up by their labels.
        """
        old_symbol_count = len(self.symbols)
        tables = []
        for names, indexes, rows in other.rows(refs):
            # Maps the other index's symbol IDs to this one's.
            id_map = np.zeros(len(other.symbols), np.uint32)
            id_map[rows] = 1
            used_ids = np.flatnonzero(id_map)
            id_map[used_ids] = self.symbols.add([other.symbols.text(symbol_id) for symbol_id in used_ids.tolist()])
            tables.append((tuple(map(other.symbols.text, names)), indexes, id_map[rows]))
        return self._find_or_create(tables, series, old_symbol_count)

    def _find_or_create(
        self,
        tables: Sequence[tuple[tuple[str, ...], NDArray[np.intp], Ids]],
        label_objects: Sequence[Labels | None],
        old_symbol_count: int,
    ) -> tuple[Refs, NewSeries | None]:
        """Find or create series, and return their references and a record of those added, or None if none is new.

        Each of ``tables`` has label names, indexes into ``label_objects``, and label value symbols. ``label_objects``
        has the label object to keep for each series. ``old_symbol_count`` is the size of the symbol table before these
        series' symbols were added.
        """
        refs: Refs = np.full(len(label_objects), UNKNOWN, np.int32)
        for names, indexes, rows in tables:
            shape_index = self._by_names.get(names)
            if shape_index is not None:
                row_indexes = self._shapes[shape_index].find(rows)
                refs[indexes[row_indexes >= 0]] = self._shapes[shape_index].view()[1][row_indexes[row_indexes >= 0]]
        missing = np.flatnonzero(refs == UNKNOWN)
        if not len(missing):
            return refs, None
        first_new_ref = self.count
        refs[missing] = np.arange(first_new_ref, first_new_ref + len(missing), dtype=np.int32)
        self._reserve(first_new_ref + len(missing))
        self._labels.extend(
            label_objects
            if len(missing) == len(label_objects)
            else [label_objects[index] for index in missing.tolist()]
        )
        added = []
        for names, indexes, rows in tables:
            is_new = refs[indexes] >= first_new_ref
            if is_new.any():
                new_rows = rows[is_new], refs[indexes[is_new]]
                added.append((tuple(self.symbols.add(names)), *new_rows))
                self._add_rows(names, *new_rows)
        self.count = first_new_ref + len(missing)
        return refs, NewSeries(old_symbol_count, self.symbols.since(old_symbol_count), added)

    def repeat(self, addition: NewSeries) -> None:
        """Replay a record of series added to another index. Series from earlier records that were lost stay missing."""
        self.symbols.skip(addition.first_text - len(self.symbols))
        self.symbols.add(addition.texts)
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
            self._metric_of = grown(self._metric_of, len(self._row_of))

    def _add_rows(self, names: tuple[str, ...], rows: Ids, refs: Refs) -> None:
        shape_index = self._by_names.get(names)
        if shape_index is None:
            shape_index = len(self._shapes)
            self._shapes.append(Shape(names, tuple(self.symbols.add(names))))
            self._by_names[names] = shape_index
        shape = self._shapes[shape_index]
        # Readers discover a series through its shape, so it is added there last.
        self._shape_of[refs] = shape_index
        self._row_of[refs] = np.arange(shape.count, shape.count + len(rows), dtype=np.int32)
        shape.add(rows, refs)
        if NAME in names:
            self._metric_of[refs] = metrics = rows[:, names.index(NAME)]
            for metric in set(metrics.tolist()):
                shapes = self._by_metric.setdefault(self.symbols.text(metric), [])
                if shape not in shapes:
                    shapes.append(shape)
            self.touch(refs)

    def touch(self, refs: Refs) -> None:
        """Note a change of some series, which raises the version of their metrics."""
        for metric, ref in zip(self._metric_of[refs].tolist(), refs.tolist(), strict=True):
            self._changes[metric].append(ref)

    def version_of(self, metric: str) -> int:
        """Return a number that grows after a series of the metric has been added or touched."""
        return len(self._changes.get(self.symbols.find(metric), ()))

    def is_unaffected(self, matchers: Sequence[Matcher], version: int) -> bool:
        """Whether the cheap matchers rule out the few series that have changed since their metric had ``version``."""
        changes = self._changes.get(self.symbols.find(metric_name(matchers)), ())
        if len(changes) - version > _FEW_CHANGES:
            return False
        cheap = [matcher for matcher in matchers if matcher.name != NAME and _is_cheap(matcher)]
        for ref in set(changes[version:]):
            shape = self._shapes[self._shape_of.item(ref)]
            names, row = shape.names, shape.row(self._row_of.item(ref))
            for matcher in reversed(cheap):  # selectors usually end with their most specific label
                value = self.symbols.text(row.item(names.index(matcher.name))) if matcher.name in names else ""
                if not matcher.matches(value):
                    break
            else:
                return False
        return True

    def select(self, matchers: Sequence[Matcher]) -> Refs:
        """Return the sorted references of the series that satisfy all label matchers."""
        return select(self._candidates(matchers), self._verdicts, matchers)

    def shapes(self) -> Sequence[ShapeView]:
        return list(self._shapes)

    def label_names(self, matchers: Sequence[Matcher]) -> set[str]:
        return label_names(self._candidates(matchers), self._verdicts, matchers)

    def label_values(self, name: str, matchers: Sequence[Matcher]) -> set[str]:
        symbol_ids = label_values(self._candidates(matchers), self._verdicts, name, matchers)
        return text_set(self.symbols, symbol_ids)

    def _candidates(self, matchers: Sequence[Matcher]) -> Iterable[ShapeView]:
        metric = metric_name(matchers)
        return list(self._by_metric.get(metric, ()) if metric else self._shapes)

    def labels(self, refs: Refs) -> list[Labels]:
        kept = [self._labels[ref] for ref in refs.tolist()]
        if all(kept):
            return cast("list[Labels]", kept)
        missing = refs[[index for index, labels in enumerate(kept) if labels is None]]
        built = iter(label_sets(self.rows(missing), len(missing), self.symbols) if len(missing) else ())
        return [next(built) if labels is None else labels for labels in kept]

    def rows(self, refs: Refs) -> Iterator[tuple[tuple[int, ...], NDArray[np.intp], Ids]]:
        """Yield the labels of the series ``refs`` as symbol IDs, grouped by label names.

        Each group has the IDs of the names, the indexes of its series in ``refs``, and the IDs of the values with a row
        per series.
        """
        shape_indexes = self._shape_of[refs]
        for shape_index in np.bincount(shape_indexes).nonzero()[0].tolist():
            indexes = np.flatnonzero(shape_indexes == shape_index)
            shape = self._shapes[shape_index]
            yield shape.name_ids, indexes, shape.view()[0][self._row_of[refs[indexes]]]
