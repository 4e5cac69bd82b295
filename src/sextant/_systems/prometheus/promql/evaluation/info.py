"""The ``info`` function, which adds labels from info metrics such as ``target_info`` to series."""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

import numpy as np

from sextant._shared.promlib.model.labels import NAME, Labels, Matcher, MatchOp, labels_of
from sextant._systems.prometheus.promql.evaluation.selectors import Lookup
from sextant._systems.prometheus.promql.evaluation.vector_matching import labels_text, metric_name
from sextant._systems.prometheus.promql.syntax.errors import QueryError
from sextant._systems.prometheus.promql.values.frames import Floats, Frame, drops_of, empty_frame
from sextant._systems.prometheus.promql.values.grouping import RESERVED

IDENTIFYING: Final = ("instance", "job")
_DEFAULT: Final = Matcher(NAME, MatchOp.EQUAL, "target_info")
type _Identity = tuple[str, ...]


@dataclass(frozen=True, slots=True)
class InfoSelector:
    """The second argument of ``info``: the info metrics and the labels to take from them."""

    names: tuple[Matcher, ...]
    labels: tuple[Matcher, ...]

    @classmethod
    def of(cls, matchers: Iterable[Matcher] | None) -> InfoSelector:
        all_matchers = tuple(matchers or ())
        names = tuple(matcher for matcher in all_matchers if matcher.name == NAME)
        if not names:
            names = (_DEFAULT,)
        elif all(matcher.op in (MatchOp.NOT_EQUAL, MatchOp.NOT_REGEX) for matcher in names):
            names = (Matcher(NAME, MatchOp.REGEX, ".+_info"), *names)
        return cls(names, tuple(matcher for matcher in all_matchers if matcher.name != NAME))

    @property
    def label_names(self) -> frozenset[str]:
        return frozenset(matcher.name for matcher in self.labels)

    @property
    def may_be_missing(self) -> bool:
        """Whether series without a matching info series are kept."""
        return all(matcher.matches("") for matcher in self.labels)


def enriched(frame: Frame, selector: InfoSelector, select: Callable[[tuple[Matcher, ...]], Lookup]) -> Frame:
    """Evaluate ``info``: add the labels of matching info metrics to the series of ``frame``.

    ``select`` evaluates an instant selector, and is used to fetch the info series. Series that are info metrics
    themselves are unchanged.

    Raises:
        QueryError: info series conflict at the same step.

    """
    is_info = [all(matcher.matches(metric_name(labels)) for matcher in selector.names) for labels in frame.labels]
    identities = [_identity(labels) for labels in frame.labels]
    needed_identities = {
        identity for identity, skip in zip(identities, is_info, strict=True) if not skip and any(identity)
    }
    info_series = _InfoSeries()
    for matchers in _identity_matchers(needed_identities):
        info_series.add(select((*matchers, *selector.labels, *selector.names)))
    result = _FrameBuilder(frame)
    for row, labels in enumerate(frame.labels):
        columns = np.flatnonzero(frame.present[row]).tolist()
        if is_info[row]:
            result.add(row, columns, labels)
            continue
        for infos, steps in info_series.split(identities[row], columns):
            if infos or selector.may_be_missing:
                result.add(row, steps, _with_infos(labels, infos, selector.label_names))
    return result.frame()


def _identity(labels: Labels) -> _Identity:
    values = dict(labels)
    return tuple(values.get(name, "") for name in IDENTIFYING)


def _identity_matchers(needed_identities: set[_Identity]) -> list[tuple[Matcher, ...]]:
    """Return the matcher sets that select the info series for the identifying label values in ``needed_identities``.

    There is one set for each combination of present and absent identifying labels.
    """
    by_pattern: defaultdict[tuple[bool, ...], list[_Identity]] = defaultdict(list)
    for identity in sorted(needed_identities):
        by_pattern[tuple(map(bool, identity))].append(identity)
    matcher_sets: list[tuple[Matcher, ...]] = []
    for identities in by_pattern.values():
        columns = zip(IDENTIFYING, zip(*identities, strict=True), strict=True)
        matcher_sets.append(tuple(_any_of(name, sorted(set(values))) for name, values in columns))
    return matcher_sets


def _any_of(name: str, values: list[str]) -> Matcher:
    if len(values) == 1:
        return Matcher(name, MatchOp.EQUAL, values[0])
    return Matcher(name, MatchOp.REGEX, "|".join(map(re.escape, values)))


class _InfoSeries:
    """Info series by identifying labels. Among several of one metric, the one with the newest sample wins."""

    def __init__(self) -> None:
        self._series: defaultdict[_Identity, list[tuple[Labels, Floats, Floats]]] = defaultdict(list)

    def add(self, lookup: Lookup) -> None:
        is_histogram = lookup.frame.is_histogram
        for row, labels in enumerate(lookup.frame.labels):
            if is_histogram[row].any():
                raise QueryError(f"this should be an info metric, with float samples: {labels_text(labels)}")
            self._series[_identity(labels)].append((labels, lookup.frame.present[row], lookup.times[row]))

    def split(self, identity: _Identity, columns: list[int]) -> Iterable[tuple[tuple[Labels, ...], list[int]]]:
        """Group the step indexes ``columns`` by the info series that apply at them.

        ``identity`` holds the values of the identifying labels to look up. Return pairs of the info series' label sets
        and their steps.
        """
        steps_by_infos: defaultdict[tuple[Labels, ...], list[int]] = defaultdict(list)
        series = self._series.get(identity, []) if any(identity) else []
        for column in columns:
            steps_by_infos[self._newest_at(series, column)].append(column)
        return steps_by_infos.items()

    def _newest_at(self, series: list[tuple[Labels, Floats, Floats]], column: int) -> tuple[Labels, ...]:
        newest: dict[str, tuple[int, Labels]] = {}
        for labels, present, times in series:
            if not present[column]:
                continue
            name, time = metric_name(labels), int(times[column])
            previous = newest.get(name)
            if previous is not None and previous[0] == time:
                existing = f"existing {labels_text(previous[1])} @ {time}, new {labels_text(labels)} @ {time}"
                raise QueryError(f"found duplicate series for info metric: {existing}")
            if previous is None or previous[0] < time:
                newest[name] = (time, labels)
        return tuple(labels for _, labels in newest.values())


def _with_infos(labels: Labels, infos: tuple[Labels, ...], names: frozenset[str]) -> Labels:
    series_labels = dict(labels)
    added: dict[str, str] = {}
    for info in infos:
        for name, value in info:
            if name in RESERVED or (names and name not in names):
                continue
            if added.get(name, value) != value:
                raise QueryError(f"conflicting label: {name}")
            if name not in series_labels:
                added[name] = value
    return labels_of({**series_labels, **added}) if added else labels


class _FrameBuilder:
    """Builds a frame in which one output series may receive samples from several input series."""

    def __init__(self, source: Frame) -> None:
        self._source = source
        self._rows: dict[Labels, int] = {}
        self._cells: list[tuple[int, int, list[int]]] = []

    def add(self, row: int, columns: list[int], labels: Labels) -> None:
        self._cells.append((self._rows.setdefault(labels, len(self._rows)), row, columns))

    def frame(self) -> Frame:
        source = self._source
        if not self._rows:
            return empty_frame(source.values.shape[1])
        shape = (len(self._rows), source.values.shape[1])
        sources, present = np.zeros(shape, np.intp), np.zeros(shape, dtype=np.bool_)
        drops = np.zeros(len(self._rows), dtype=np.bool_)
        for target, row, columns in self._cells:
            if present[target, columns].any():
                raise QueryError("vector cannot contain metrics with the same labelset")
            present[target, columns] = True
            sources[target, columns] = row
            drops[target] |= drops_of(source)[row]
        cells = sources, np.arange(shape[1])
        histograms = None if source.histograms is None else source.histograms[cells]
        return Frame(list(self._rows), source.values[cells], present, histograms, drops)
