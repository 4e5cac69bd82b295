"""Vector matching for binary operations between two vectors."""

import sys
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.promlib.model.labels import NAME, Labels
from sextant._systems.prometheus.model.arrays import ranges
from sextant._systems.prometheus.model.label_sets import replaced
from sextant._systems.prometheus.promql.evaluation.operators import (
    ARITHMETIC,
    CHANGES_MEANING,
    Note,
    Operand,
    of_operands,
)
from sextant._systems.prometheus.promql.syntax.ast import SET_OPERATORS, Binary, Cardinality, VectorMatching, label_text
from sextant._systems.prometheus.promql.syntax.errors import QueryError, TooManySamplesError
from sextant._systems.prometheus.promql.values import sparse
from sextant._systems.prometheus.promql.values.annotations import Annotations
from sextant._systems.prometheus.promql.values.frames import (
    Bools,
    Floats,
    Frame,
    Ints,
    coalesced,
    empty_frame,
    is_distinct,
    merged,
    nameless,
    stacked,
    without_names,
    without_reserved,
)
from sextant._systems.prometheus.promql.values.grouping import (
    RESERVED,
    Groups,
    drop_labels,
    grouping_keys,
    keep_labels,
    numbered,
)
from sextant._systems.prometheus.promql.values.label_cache import per_series, reusable, stop_caching
from sextant._systems.prometheus.promql.values.source import TOO_MANY_SAMPLES

_DEFAULT_MATCHING = VectorMatching()
_FEW_SERIES = 8
_MANY_MATCHES = "multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)"
_SAME_RESULT = "multiple matches for labels: grouping labels must ensure unique matches"
_SMALL_JOIN = 1 << 20
"""A join may have this many cells (pairs times steps) however few of them have samples."""


class TooManyPairsError(TooManySamplesError):
    """A join is too large to evaluate at ``steps`` steps at once, because its series change their partners."""

    def __init__(self, steps: int) -> None:
        super().__init__(TOO_MANY_SAMPLES)
        self.steps = steps


@dataclass(eq=False, slots=True)  # the label cache compares it by identity
class _Matches:
    """The match groups of one operand, and the series of the other operand that fall into them."""

    groups: Groups
    rows: Ints
    """The series of the other operand that have a match group."""
    ids: Ints
    """The match group of each of ``rows``."""

    def any(self, present: Bools, height: int) -> Bools:
        """Return where each of the other operand's ``height`` series has a match among the samples ``present``."""
        if len(self.rows) == height:
            return self.groups.any(present).take(self.ids, axis=0)
        found = np.zeros((height, present.shape[1]), np.bool_)
        found[self.rows] = self.groups.any(present).take(self.ids, axis=0)
        return found


class _Join(NamedTuple):
    """The pairs of series that match, in the order of the "many" side."""

    partners: Groups
    """The series of the "one" side by match group and included labels. Those of a group can stand in for each other."""
    many_rows: Ints | None
    partner_ids: Ints | None
    """The two sides of each pair. None stands for all of that side, in their order."""
    many_labels: list[Labels]
    included: list[Labels]
    by_match_group: Groups
    """The pairs, grouped by their match group."""


def _signatures(frame: Frame, matching: VectorMatching) -> list[Labels]:
    if not matching.is_on and not matching.labels:
        return without_names(frame.labels)
    return grouping_keys(frame.labels, matching.labels, is_without=not matching.is_on)


@reusable
def _match(signatures: list[Labels], others: list[Labels]) -> _Matches:
    numbers: dict[Labels, int] = {}
    groups = Groups(numbered(signatures, numbers), len(numbers))
    ids = np.array([numbers.get(signature, -1) for signature in others], np.int64)
    rows = (ids >= 0).nonzero()[0]
    return _Matches(groups, rows, ids[rows])


@reusable
def _join(many_labels: list[Labels], matches: _Matches, included: list[Labels], max_pairs: int) -> _Join | None:
    """Pair the series that match, unless there are too many. ``included`` has the labels that the "one" side adds."""
    partners, rows, ids = matches.groups, matches.rows, matches.ids
    one_rows = partner_ids = ids
    if not partners.is_distinct:
        partners = Groups.of(zip(matches.groups.ids.tolist(), included, strict=True))
        candidates = Groups(matches.groups.ids[partners.firsts], matches.groups.count)
        counts = candidates.sizes[ids]
        if counts.sum() > max_pairs:
            return None
        partner_ids = candidates.order[ranges(candidates.starts[ids], counts)]
        rows, ids, one_rows = rows.repeat(counts), ids.repeat(counts), partners.firsts[partner_ids]
        if len(rows) > 2 * len(many_labels):  # the cache weighs only the arguments
            stop_caching()
    is_matched = np.bincount(ids) > 0
    by_match_group = Groups(is_matched.cumsum()[ids] - 1, int(np.count_nonzero(is_matched)))
    labels, included = [many_labels[row] for row in rows.tolist()], [included[row] for row in one_rows.tolist()]
    sides = _unless_all(rows, len(many_labels)), _unless_all(partner_ids, partners.count)
    return _Join(partners, *sides, labels, included, by_match_group)


def _max_pairs(many: Frame, max_cells: int) -> int:
    height, steps = map(int, many.values.shape)
    if steps >= sparse.MIN_DIVIDED_STEPS:
        max_cells = min(max_cells, _SMALL_JOIN + sparse.MAX_CELLS_PER_SAMPLE * height * steps)
    return max(max_cells // steps, height)


def _unless_all(rows: Ints, count: int) -> Ints | None:
    return None if len(rows) == count and not np.count_nonzero(rows[1:] <= rows[:-1]) else rows


def combine_sets(op: str, left: Frame, right: Frame, matching: VectorMatching) -> Frame:
    """Evaluate ``and``, ``or`` and ``unless``."""
    count = left.values.shape[1]
    if not left.labels or not right.labels:
        if op == "or":
            return merged((left if left.labels else right).without_empty_rows())
        return left.without_empty_rows() if op == "unless" else empty_frame(count)
    filtered, other = (right, left) if op == "or" else (left, right)
    matches = _match(_signatures(other, matching), _signatures(filtered, matching))
    if op == "or" and not len(matches.rows):
        return merged(stacked([left, right], count).without_empty_rows())
    has_match = matches.any(other.present, len(filtered.labels))
    is_kept = filtered.present & (has_match if op == "and" else ~has_match)
    kept = Frame(filtered.labels, filtered.values, is_kept, filtered.histograms, filtered.drops_name)
    kept = kept.without_empty_rows()
    return merged(stacked([left.without_empty_rows(), kept], count)) if op == "or" else kept


def combine(
    node: Binary,
    left: Frame,
    right: Frame,
    notes: Annotations,
    *,
    removes_names_late: bool,
    max_samples: int = sys.maxsize,
) -> Frame:
    """Evaluate any binary operator between two instant vectors."""
    matching = node.matching
    assert matching is not None
    if node.op in SET_OPERATORS:
        return combine_sets(node.op, left, right, matching)
    if not (left.labels and right.labels) and matching.fill_left is None and matching.fill_right is None:
        return empty_frame(left.values.shape[1])
    if node.op in ARITHMETIC and (labels := _aligned_labels(matching, left, right)):
        present = left.present if left.present is right.present else left.present & right.present
        return Frame(labels, ARITHMETIC[node.op](left.values, right.values), present).without_empty_rows()
    return VectorOperation(node, notes, removes_names_late=removes_names_late).evaluate(left, right, max_samples)


def _aligned_labels(matching: VectorMatching, left: Frame, right: Frame) -> list[Labels] | None:
    """Return the labels without names if a few float series match row by row, so that they need no join."""
    if matching != _DEFAULT_MATCHING or left.histograms is not None or right.histograms is not None:
        return None
    if not len(left.labels) == len(right.labels) <= _FEW_SERIES:
        return None
    labels = list(map(without_reserved, left.labels))
    is_aligned = labels == list(map(without_reserved, right.labels)) and len(set(labels)) == len(labels)
    return labels if is_aligned else None


class VectorOperation:
    """Evaluates one arithmetic or comparison operator between two instant vectors, with vector matching."""

    def __init__(self, node: Binary, notes: Annotations, *, removes_names_late: bool) -> None:
        assert node.matching is not None
        self._node = node
        self._matching = node.matching
        self._notes = notes
        self._drops_name = node.op in CHANGES_MEANING or (node.is_bool and not removes_names_late)
        self._is_one_to_one = self._matching.card is Cardinality.ONE_TO_ONE
        self._is_swapped = self._matching.card is Cardinality.ONE_TO_MANY
        fills = (self._matching.fill_left, self._matching.fill_right)
        self._has_fill = fills != (None, None)
        self._fill_many, self._fill_one = fills[::-1] if self._is_swapped else fills
        self._last_notes: dict[int, Note] = {}

    def evaluate(self, left: Frame, right: Frame, max_samples: int = sys.maxsize) -> Frame:
        """Evaluate the operation.

        Raises:
            QueryError: a match is ambiguous, or the result has duplicates.
            TooManyPairsError: the pairs would take more than ``max_samples`` cells, or mostly empty ones.

        """
        many, one = (right, left) if self._is_swapped else (left, right)
        many_keys, one_keys = _signatures(many, self._matching), _signatures(one, self._matching)
        matches = _match(one_keys, many_keys)
        if not matches.groups.is_distinct:
            if not self._has_fill:  # a step without samples on the other side has neither matches nor errors
                one = replace(one, present=one.present & many.present.any(axis=0))
            self._check_one_side(one, matches.groups, one_keys)  # first, as duplicates multiply the pairs
        join = _join(many.labels, matches, self._included(one.labels), _max_pairs(many, max_samples))
        if join is None:
            raise TooManyPairsError(many.values.shape[1])
        partners = one if join.partners.is_distinct else coalesced(one, join.partners)
        result, is_defined = self._apply_operator(
            (_operand(many, join.many_rows), _operand(partners, join.partner_ids)),
            self._result_labels(join.many_labels, join.included),
            join.by_match_group,
        )
        frames = [result]
        if self._fill_one is not None:
            has_match = matches.any(one.present, len(many.labels))
            frames.append(self._filled(many, many_keys, has_match, is_one_missing=True))
        if self._fill_many is not None:
            pair_keys = many_keys if join.many_rows is None else [many_keys[row] for row in join.many_rows.tolist()]
            has_match = _match(pair_keys, one_keys).any(is_defined, len(one.labels))
            frames.append(self._filled(one, one_keys, has_match, is_one_missing=False))
        _add_annotations(self._last_notes, self._notes, self._node)
        return merged(stacked(frames, left.values.shape[1]).without_empty_rows())

    def _check_one_side(self, one: Frame, groups: Groups, signatures: list[Labels]) -> None:
        """Raise ``QueryError`` for the first series whose match group already has a sample at the same step."""
        if not groups.overlap(one.present):
            return
        column = (groups.counts(one.present) > 1).any(axis=0).argmax()
        firsts: dict[Labels, int] = {}
        rows = one.present[:, column].nonzero()[0].tolist()
        row = next(row for row in rows if firsts.setdefault(signatures[row], row) != row)
        series = sorted(labels_text(one.labels[duplicate]) for duplicate in (row, firsts[signatures[row]]))
        side, matched = "left" if self._is_swapped else "right", labels_text(signatures[row])
        raise QueryError(
            f"found duplicate series for the match group {matched} on the {side} hand-side of the operation: "
            f"[{', '.join(series)}];many-to-many matching not allowed: matching labels must be unique on one side"
        )

    def _apply_operator(
        self, operands: tuple[Operand, Operand], labels: list[Labels], match_groups: Groups
    ) -> tuple[Frame, Bools]:
        """Return the results for pairs of a "many" and a "one" series, and a mask of where the operator is defined."""
        left, right = operands[::-1] if self._is_swapped else operands
        outcome = of_operands(self._node.op, left, right)
        present = left.present if left.present is right.present else left.present & right.present
        if outcome.failed is not None:
            self._last_notes.update(outcome.notes)
            present = present & ~outcome.failed
        self._check_many_side(match_groups, present, labels)
        if self._node.is_bool:
            return Frame(
                labels, outcome.kept.astype(np.float64), present, None, np.ones(len(labels), np.bool_)
            ), present
        return Frame(labels, outcome.values, outcome.kept, outcome.histograms), present

    def _check_many_side(self, match_groups: Groups, present: Bools, labels: list[Labels]) -> None:
        """Raise ``QueryError`` if the pairs of a match group, with the result ``labels``, collide at some step."""
        if self._is_one_to_one:
            if match_groups.overlap(present):
                raise QueryError(_MANY_MATCHES)
        elif not match_groups.is_distinct and not is_distinct(labels):
            results = Groups.of(zip(match_groups.ids.tolist(), labels, strict=True))
            if results.overlap(present):
                raise QueryError(_SAME_RESULT)

    def _filled(self, frame: Frame, signatures: list[Labels], has_match: Bools, *, is_one_missing: bool) -> Frame:
        """Return the results for the unmatched samples of one operand, using the fill value for the missing operand."""
        side = Operand(frame.values, frame.present & ~has_match, frame.histograms)
        fill = Operand(np.full(frame.values.shape, self._fill_one if is_one_missing else self._fill_many), side.present)
        many, one = (frame.labels, signatures) if is_one_missing else (signatures, frame.labels)
        operands = (side, fill) if is_one_missing else (fill, side)
        labels = self._result_labels(many, self._included(one))
        return self._apply_operator(operands, labels, Groups.of(signatures))[0]

    def _included(self, one: list[Labels]) -> list[Labels]:
        return grouping_keys(one, self._matching.include, is_without=False)

    def _result_labels(self, many: list[Labels], included: list[Labels]) -> list[Labels]:
        matching, reserved = self._matching, RESERVED if self._drops_name else frozenset[str]()
        if matching.include:
            return _with_included(many, included, reserved.union(matching.include))
        if self._is_one_to_one and matching.is_on:
            return keep_labels(many, frozenset(matching.labels) - reserved)
        if self._is_one_to_one and matching.labels:
            return drop_labels(many, reserved.union(matching.labels))
        return without_names(many) if self._drops_name else many


@per_series
def _with_included(series: list[Labels], included: list[Labels], dropped: frozenset[str]) -> list[Labels]:
    return [replaced(labels, dropped, added) for labels, added in zip(series, included, strict=True)]


def _operand(frame: Frame, rows: Ints | None) -> Operand:
    if rows is None:
        return Operand(frame.values, frame.present, frame.histograms)
    histograms = None if frame.histograms is None else frame.histograms[rows]
    return Operand(frame.values.take(rows, axis=0), frame.present.take(rows, axis=0), histograms)


def labels_text(labels: Labels) -> str:
    """Format a label set as Prometheus does in messages: ``{a="b", c="d"}``, with no metric name before the braces."""
    return "{" + ", ".join(f"{label_text(name)}={quote(value)}" for name, value in labels) + "}"


def _add_annotations(notes_by_step: Mapping[int, Note], notes: Annotations, node: Binary) -> None:
    for note in notes_by_step.values():
        (notes.warn if note.is_warning else notes.info)(note.text, node.span)


def operate_with_scalar(
    node: Binary, frame: Frame, scalar: Floats, notes: Annotations, *, is_left: bool, removes_names_late: bool
) -> Frame:
    """Evaluate a binary operation between a vector and a scalar. The scalar is the left operand if ``is_left``.

    ``removes_names_late`` is the ``promql-delayed-name-removal`` feature. Annotations are added to ``notes``.
    """
    if not frame.labels:
        return frame
    side, number = Operand(frame.values, frame.present, frame.histograms), Operand(scalar, frame.present)
    left, right = (number, side) if is_left else (side, number)
    outcome = of_operands(node.op, left, right)
    _add_annotations(outcome.notes, notes, node)
    drops_name = node.op in CHANGES_MEANING or node.is_bool
    values, present, histograms = outcome.values, outcome.kept, outcome.histograms
    if node.is_bool:
        values, present, histograms = present.astype(np.float64), frame.floats_only().present, None
    elif is_left and node.op not in CHANGES_MEANING:
        values = frame.values
    drops = np.ones(len(frame.labels), np.bool_) if drops_name and removes_names_late else frame.drops_name
    result = Frame(frame.labels, values, present, histograms, drops).without_empty_rows()
    return nameless(result) if drops_name and not removes_names_late else result


def metric_name(labels: Labels) -> str:
    return next((value for name, value in labels if name == NAME), "")
