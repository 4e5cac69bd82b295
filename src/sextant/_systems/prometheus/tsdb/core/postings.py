"""Selection of series by label matchers, shared by heads and blocks."""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, Protocol

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.labels import NAME, Matcher, MatchOp
from sextant._systems.prometheus.model.arrays import sorted_unique
from sextant._systems.prometheus.tsdb.core.cache import GenerationalCache
from sextant._systems.prometheus.tsdb.core.regex_matcher import alternatives, prefix
from sextant._systems.prometheus.tsdb.core.shapes import Ids, Refs
from sextant._systems.prometheus.tsdb.core.symbols import SymbolTable

MAX_VERDICTS: Final = 64
"""Maximum number of matchers whose regular expression results are cached."""

_UNKNOWN: Final = 0
_YES: Final = 1
_NO: Final = 2


class ShapeView(Protocol):
    """The read interface of a *shape*, the index table of all series with the same label names, for label matching."""

    @property
    def names(self) -> tuple[str, ...]: ...

    def view(self) -> tuple[Ids, Refs]: ...


class MatcherCache:
    """A cache of which symbols a regular expression matches.

    It is safe for threads without a lock: a race can only lose verdicts, which are then decided again.
    """

    def __init__(self, symbols: SymbolTable) -> None:
        self._symbols = symbols
        self._verdicts_by_matcher = GenerationalCache[NDArray[np.uint8]](MAX_VERDICTS // 2)

    def column(self, matcher: Matcher, column: Ids) -> NDArray[np.bool_]:
        """Return a mask of the symbols in ``column`` that satisfy ``matcher``."""
        if matcher.op in (MatchOp.EQUAL, MatchOp.NOT_EQUAL):
            return _equals_any(column, [matcher.value], self._symbols, is_wanted=matcher.op is MatchOp.EQUAL)
        literals = alternatives(matcher.value)
        if literals is not None:
            return _equals_any(column, literals, self._symbols, is_wanted=matcher.op is MatchOp.REGEX)
        verdicts = self._verdicts(matcher)
        known = verdicts.take(column)
        if np.count_nonzero(known) < len(known):
            is_undecided = np.zeros(len(verdicts), np.bool_)
            is_undecided[column[known == _UNKNOWN]] = True
            matches = _predicate(matcher)
            for symbol_id in np.flatnonzero(is_undecided).tolist():
                verdicts[symbol_id] = _YES if matches(self._symbols.text(symbol_id)) else _NO
            known = verdicts.take(column)
        result: NDArray[np.bool_] = known == _YES
        return result

    def _verdicts(self, matcher: Matcher) -> NDArray[np.uint8]:
        """Return the cached result of a matcher for each symbol ID: ``_YES``, ``_NO`` or ``_UNKNOWN``."""
        verdicts = self._verdicts_by_matcher.get(matcher)
        count = len(self._symbols)
        if verdicts is None:
            verdicts = np.zeros(count, np.uint8)
        elif len(verdicts) < count:
            verdicts = np.concatenate((verdicts, np.zeros(count - len(verdicts), np.uint8)))
        self._verdicts_by_matcher.put(matcher, verdicts, 1)
        return verdicts


def _predicate(matcher: Matcher) -> Callable[[str], bool]:
    prefix_match = prefix(matcher.value)
    if prefix_match is None:
        return matcher.matches
    literal_prefix, min_length = prefix_match
    is_wanted = matcher.op is MatchOp.REGEX
    return lambda text: (len(text) >= min_length and text.startswith(literal_prefix)) == is_wanted


def _equals_any(column: Ids, texts: Iterable[str], symbols: SymbolTable, *, is_wanted: bool) -> NDArray[np.bool_]:
    """Return a mask of the symbols in ``column`` that are one of ``texts``, inverted unless ``is_wanted``."""
    symbol_ids = [symbol_id for symbol_id in map(symbols.find, texts) if symbol_id is not None]
    mask: NDArray[np.bool_]
    if len(symbol_ids) == 1:
        mask = column == symbol_ids[0] if is_wanted else column != symbol_ids[0]
    elif len(symbol_ids) < 8:
        mask = np.zeros(len(column), np.bool_)
        for symbol_id in symbol_ids:
            mask |= column == symbol_id
        mask = mask if is_wanted else ~mask
    else:
        mask = np.isin(column, np.array(symbol_ids, np.uint32), invert=not is_wanted)
    return mask


def metric_name(matchers: Sequence[Matcher]) -> str:
    """Return the only metric name that the matchers allow, or "" if they do not state one."""
    return next((matcher.value for matcher in matchers if matcher.name == NAME and matcher.op is MatchOp.EQUAL), "")


def select(shapes: Iterable[ShapeView], verdicts: MatcherCache, matchers: Sequence[Matcher]) -> Refs:
    """Return the sorted references of the series that satisfy all label matchers.

    ``shapes`` are the index tables, one per set of label names. ``verdicts`` caches regular expression results.
    """
    matchers = sorted(matchers, key=_cost)
    refs_by_shape = [refs for shape in shapes if len(refs := _matching_refs(shape, verdicts, matchers))]
    if not refs_by_shape:
        return np.zeros(0, np.int32)
    return np.sort(np.concatenate(refs_by_shape)) if len(refs_by_shape) > 1 else np.sort(refs_by_shape[0])


def label_names(shapes: Iterable[ShapeView], verdicts: MatcherCache, matchers: Sequence[Matcher]) -> set[str]:
    """Return the label names of the series that satisfy all label matchers.

    ``shapes`` are the index tables, one per set of label names. ``verdicts`` caches regular expression results.
    """
    names: set[str] = set()
    matchers = sorted(matchers, key=_cost)
    for shape in shapes:
        if len(_matching_rows(shape, verdicts, matchers)):
            names.update(shape.names)
    return names


def label_values(
    shapes: Iterable[ShapeView], verdicts: MatcherCache, name: str, matchers: Sequence[Matcher]
) -> NDArray[np.uint32]:
    """Return the symbol IDs of the values of label ``name`` in the series that satisfy all label matchers.

    ``shapes`` are the index tables, one per set of label names. ``verdicts`` caches regular expression results.
    """
    value_ids = [np.zeros(0, np.uint32)]
    matchers = sorted(matchers, key=_cost)
    for shape in shapes:
        if name in shape.names:
            rows = _matching_rows(shape, verdicts, matchers)
            value_ids.append(sorted_unique([shape.view()[0][rows, shape.names.index(name)]]))
    return sorted_unique(value_ids)


def _matching_refs(shape: ShapeView, verdicts: MatcherCache, matchers: Sequence[Matcher]) -> Refs:
    rows = _matching_rows(shape, verdicts, matchers)  # first, as the shape may grow meanwhile
    return shape.view()[1][rows]


def _matching_rows(shape: ShapeView, verdicts: MatcherCache, matchers: Sequence[Matcher]) -> NDArray[np.intp]:
    rows, _ = shape.view()
    no_rows: NDArray[np.intp] = np.zeros(0, np.intp)
    candidates: NDArray[np.intp] | None = None
    for matcher in matchers:
        if matcher.name not in shape.names:
            if matcher.matches(""):
                continue
            return no_rows
        column = rows[:, shape.names.index(matcher.name)]
        if candidates is None:
            candidates = verdicts.column(matcher, column).nonzero()[0]
        else:
            candidates = candidates[verdicts.column(matcher, column[candidates])]
        if not len(candidates):
            return no_rows
    return np.arange(len(rows)) if candidates is None else candidates


def _cost(matcher: Matcher) -> int:
    """Sort key that puts selective matchers first: the metric name, then other equality matchers."""
    if matcher.op is MatchOp.EQUAL:
        return 0 if matcher.name == NAME else 1
    return 2 if matcher.op is MatchOp.REGEX else 3
