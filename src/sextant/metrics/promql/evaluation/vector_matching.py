"""Vector matching for binary operations between two vectors."""

from collections import defaultdict
from collections.abc import Mapping

import numpy as np

from sextant.foundation.go.quoting import quote
from sextant.metrics.promql.evaluation.operators import ARITHMETIC, CHANGES_MEANING, Note, Operand, of_operands
from sextant.metrics.promql.syntax.ast import SET_OPERATORS, Binary, Cardinality, VectorMatching, label_text
from sextant.metrics.promql.syntax.errors import QueryError
from sextant.metrics.promql.values.annotations import Annotations
from sextant.metrics.promql.values.frames import (
    Bools,
    Floats,
    Frame,
    Ints,
    Objects,
    drops_of,
    empty_frame,
    histograms_of,
    is_distinct,
    is_full,
    merged,
    stacked,
    without_names,
    without_reserved,
)
from sextant.metrics.promql.values.grouping import Key, dropping, grouped, keeping
from sextant.prometheus.model.labels import NAME, Labels, labels_of

_MANY_MATCHES = "multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)"
_SAME_RESULT = "multiple matches for labels: grouping labels must ensure unique matches"
_DEFAULT_MATCHING = VectorMatching()


def match_key(matching: VectorMatching) -> Key:
    return keeping(matching.labels) if matching.is_on else dropping(matching.labels)


def combine_sets(op: str, left: Frame, right: Frame, matching: VectorMatching) -> Frame:
    """Evaluate ``and``, ``or`` and ``unless``."""
    if not left.labels or not right.labels:
        if op == "or":
            return merged((left if left.labels else right).without_empty_rows())
        return left.without_empty_rows() if op == "unless" else empty_frame(left.values.shape[1])
    count = left.values.shape[1]
    match_groups: dict[Labels, int] = {}
    key = match_key(matching)
    left_ids, _ = grouped(left.labels, key, match_groups)
    right_ids, _ = grouped(right.labels, key, match_groups)
    if op == "or":
        present = _any_present(left, left_ids, len(match_groups))
        unmatched_right = Frame(
            right.labels, right.values, right.present & ~present[right_ids], right.histograms, right.drops_name
        )
        return merged(stacked([left.without_empty_rows(), unmatched_right.without_empty_rows()], count))
    has_match = _any_present(right, right_ids, len(match_groups))[left_ids]
    is_kept = left.present & (has_match if op == "and" else ~has_match)
    return Frame(left.labels, left.values, is_kept, left.histograms, left.drops_name).without_empty_rows()


def _is_distinct(ids: Ints) -> bool:
    return len(set(ids.tolist())) == len(ids)


def _any_present(frame: Frame, ids: Ints, count: int) -> Bools:
    present = np.zeros((count, frame.values.shape[1]), dtype=np.bool_)
    if _is_distinct(ids):
        present[ids] = frame.present
    else:
        np.logical_or.at(present, ids, frame.present)
    return present


def combine(node: Binary, left: Frame, right: Frame, notes: Annotations, *, removes_names_late: bool) -> Frame:
    """Evaluate any binary operator between two instant vectors."""
    assert node.matching is not None
    if node.op in SET_OPERATORS:
        return combine_sets(node.op, left, right, node.matching)
    is_arithmetic = node.op in ARITHMETIC and left.histograms is None and right.histograms is None
    if is_arithmetic and node.matching == _DEFAULT_MATCHING:
        labels = without_names(left.labels)
        if labels == without_names(right.labels) and is_distinct(labels):  # row n matches row n, and no other
            present = left.present if is_full(right.present) else left.present & right.present
            return Frame(labels, ARITHMETIC[node.op](left.values, right.values), present).without_empty_rows()
    return VectorOperation(node, notes, removes_names_late=removes_names_late).evaluate(left, right)


class VectorOperation:
    """Evaluates one arithmetic or comparison operator between two instant vectors, with vector matching."""

    def __init__(self, node: Binary, notes: Annotations, *, removes_names_late: bool) -> None:
        assert node.matching is not None
        self._node = node
        self._matching = node.matching
        self._notes = notes
        self._removes_names_late = removes_names_late
        self._is_swapped = self._matching.card is Cardinality.ONE_TO_MANY
        fills = (self._matching.fill_left, self._matching.fill_right)
        self._fill_many, self._fill_one = fills[::-1] if self._is_swapped else fills
        self._last_notes: dict[int, Note] = {}
        self._is_matched: Bools = np.zeros((0, 0), dtype=np.bool_)
        """A mask by match group and step of where a matched pair had a defined result, and so needs no fill value."""

    def evaluate(self, left: Frame, right: Frame) -> Frame:
        """Evaluate the operation.

        Raises:
            QueryError: a match is ambiguous, as the "one" side has duplicates.

        """
        if not (left.labels and right.labels) and self._fill_many is None and self._fill_one is None:
            return empty_frame(left.values.shape[1])
        many_side, one_side = (right, left) if self._is_swapped else (left, right)
        many_side, one_side = self._mask_one_sided_steps(many_side, one_side)
        match_groups: dict[Labels, int] = {}
        key = match_key(self._matching)
        many_ids, _ = grouped(many_side.labels, key, match_groups)
        one_ids, _ = grouped(one_side.labels, key, match_groups)
        self._check_one_side(one_side, one_ids, len(match_groups))
        one_side, one_ids = self._merge_one_side(one_side, one_ids)
        count = left.values.shape[1]
        self._is_matched = np.zeros((len(match_groups), count), dtype=np.bool_)
        frames = [self._matched(many_side, one_side, many_ids, one_ids)]
        if self._fill_one is not None:
            is_unmatched = ~_any_present(one_side, one_ids, len(match_groups))[many_ids]
            frames.append(self._filled(many_side, many_ids, is_unmatched, is_one_missing=True))
        if self._fill_many is not None:
            frames.append(self._filled(one_side, one_ids, ~self._is_matched[one_ids], is_one_missing=False))
        _add_annotations(self._last_notes, self._notes, self._node)
        return merged(stacked(frames, count).without_empty_rows())

    def _mask_one_sided_steps(self, many_side: Frame, one_side: Frame) -> tuple[Frame, Frame]:
        """Mask out, in both operands, the steps at which either has no sample, unless a fill value is set.

        Such steps can produce neither matches nor errors.
        """
        if self._fill_many is not None or self._fill_one is not None:
            return many_side, one_side
        if many_side.present.all() and one_side.present.all():
            return many_side, one_side
        is_used = many_side.present.any(axis=0) & one_side.present.any(axis=0)
        if is_used.all():
            return many_side, one_side
        return (
            Frame(
                many_side.labels,
                many_side.values,
                many_side.present & is_used,
                many_side.histograms,
                many_side.drops_name,
            ),
            Frame(
                one_side.labels, one_side.values, one_side.present & is_used, one_side.histograms, one_side.drops_name
            ),
        )

    def _check_one_side(self, one_side: Frame, ids: Ints, count: int) -> None:
        if _is_distinct(ids):
            return
        counts = np.zeros((count, one_side.values.shape[1]), dtype=np.int64)
        np.add.at(counts, ids, one_side.present)
        duplicates = np.argwhere(counts > 1)
        if not len(duplicates):
            return
        group, column = duplicates[np.argmin(duplicates[:, 1])].tolist()
        rows = [row for row in np.flatnonzero(ids == group).tolist() if one_side.present[row, column]]
        series = sorted(labels_text(one_side.labels[row]) for row in rows[:2])
        side = "left" if self._is_swapped else "right"
        matched = labels_text(match_key(self._matching)(one_side.labels[rows[0]]))
        raise QueryError(
            f"found duplicate series for the match group {matched} on the {side} hand-side of the operation: "
            f"[{', '.join(series)}];many-to-many matching not allowed: matching labels must be unique on one side"
        )

    def _merge_one_side(self, one_side: Frame, ids: Ints) -> tuple[Frame, Ints]:
        """Merge the series of a vector match's "one" side that do not overlap in time and give the same result labels.

        ``ids`` is the match group of each series. Return the merged series and their match groups.
        """
        if _is_distinct(ids):
            return one_side, ids
        included, key = keeping(self._matching.include), match_key(self._matching)
        stand_ins = [
            (("", str(group)), *sorted({*included(labels), *key(labels)}))
            for group, labels in zip(ids.tolist(), one_side.labels, strict=True)
        ]
        frame = merged(Frame(stand_ins, one_side.values, one_side.present, one_side.histograms))
        new_ids = np.fromiter((int(labels[0][1]) for labels in frame.labels), np.int64, len(frame.labels))
        frame.labels = [labels[1:] for labels in frame.labels]
        return frame, new_ids

    def _matched(self, many_side: Frame, one_side: Frame, many_ids: Ints, one_ids: Ints) -> Frame:
        by_id: defaultdict[int, list[int]] = defaultdict(list)
        for row, group in enumerate(one_ids.tolist()):
            by_id[group].append(row)
        rows = [(row, one_row) for row, group in enumerate(many_ids.tolist()) for one_row in by_id.get(group, ())]
        if not rows:
            return empty_frame(many_side.values.shape[1])
        pairs = np.array(rows, dtype=np.int64)
        operands = [_operand(many_side, pairs[:, 0]), _operand(one_side, pairs[:, 1])]
        labels = [self._result_labels(many_side.labels[row], one_side.labels[one_row]) for row, one_row in rows]
        return self._apply_operator(operands, labels, many_ids[pairs[:, 0]])

    def _apply_operator(self, operands: list[Operand], labels: list[Labels], ids: Ints) -> Frame:
        left, right = operands[::-1] if self._is_swapped else operands
        outcome = of_operands(self._node.op, left, right)
        self._last_notes.update(outcome.notes)
        defined = left.present & right.present
        if outcome.failed is not None:
            defined &= ~outcome.failed
        self._check_many_side(ids, defined, labels)
        if self._fill_many is not None:
            np.logical_or.at(self._is_matched, ids, defined)
        drops = np.full(len(labels), self._node.is_bool)
        if not self._node.is_bool:
            return Frame(labels, outcome.values, outcome.kept, outcome.histograms, drops)
        return Frame(labels, outcome.kept.astype(np.float64), defined, None, drops)

    def _check_many_side(self, ids: Ints, present: Bools, labels: list[Labels]) -> None:
        """Raise ``QueryError`` if a vector match would produce duplicate result series at some step.

        For each matched pair, ``ids`` is its match group, ``present`` the mask of its steps, and ``labels`` its result
        labels.
        """
        if self._matching.card is Cardinality.ONE_TO_ONE:
            if _has_duplicates(ids, present):
                raise QueryError(_MANY_MATCHES)
            return
        result_ids: dict[tuple[int, Labels], int] = {}
        keys = (result_ids.setdefault(key, len(result_ids)) for key in zip(ids.tolist(), labels, strict=True))
        if _has_duplicates(np.fromiter(keys, np.int64, len(labels)), present):
            raise QueryError(_SAME_RESULT)

    def _filled(self, frame: Frame, ids: Ints, is_unmatched: Bools, *, is_one_missing: bool) -> Frame:
        """Return the results for the unmatched series of one operand, using the fill value for the missing operand.

        ``is_unmatched`` masks the unmatched samples, and ``ids`` is each series' match group. ``is_one_missing`` tells
        whether the missing operand is the "one" side.
        """
        present = frame.present & is_unmatched
        side = Operand(frame.values, present, _histogram_objects(frame))
        fill = self._fill_one if is_one_missing else self._fill_many
        fill_operand = Operand(np.full(frame.values.shape, fill), present)
        key = match_key(self._matching)
        labels = [
            self._result_labels(labels, key(labels)) if is_one_missing else self._result_labels(key(labels), labels)
            for labels in frame.labels
        ]
        if not present.any():
            return empty_frame(frame.values.shape[1])
        return self._apply_operator([side, fill_operand] if is_one_missing else [fill_operand, side], labels, ids)

    def _result_labels(self, many_labels: Labels, one_labels: Labels) -> Labels:
        matching = self._matching
        drops_now = self._node.is_bool and not self._removes_names_late
        labels = without_reserved(many_labels) if drops_now or self._node.op in CHANGES_MEANING else many_labels
        if matching.card is Cardinality.ONE_TO_ONE:
            matching_names = frozenset(matching.labels)
            return tuple(pair for pair in labels if (pair[0] in matching_names) == matching.is_on)
        if not matching.include:
            return labels
        values = dict(labels)
        one_values = dict(one_labels)
        for name in matching.include:
            values[name] = one_values.get(name, "")
        return labels_of(values)


def _histogram_objects(frame: Frame) -> Objects | None:
    return None if frame.histograms is None else histograms_of(frame)


def _operand(frame: Frame, rows: Ints) -> Operand:
    histograms = None if frame.histograms is None else histograms_of(frame)[rows]
    if len(rows) == len(frame.labels) and rows.tolist() == list(range(len(rows))):
        return Operand(frame.values, frame.present, histograms)
    return Operand(frame.values[rows], frame.present[rows], histograms)


def _has_duplicates(ids: Ints, present: Bools) -> bool:
    """Whether two series of the same match group have a sample at the same step.

    ``ids`` is the group of each series, and ``present`` the mask of samples by series and step.
    """
    if _is_distinct(ids):
        return False
    counts = np.zeros((int(ids.max()) + 1, present.shape[1]), dtype=np.int64)
    np.add.at(counts, ids, present)
    return bool((counts > 1).any())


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
    if node.op in ARITHMETIC and frame.histograms is None and not removes_names_late:
        values = ARITHMETIC[node.op](scalar, frame.values) if is_left else ARITHMETIC[node.op](frame.values, scalar)
        return merged(Frame(without_names(frame.labels), values, frame.present).without_empty_rows())
    side = Operand(frame.values, frame.present, _histogram_objects(frame))
    number = Operand(np.broadcast_to(scalar, frame.values.shape), frame.present)
    outcome = of_operands(node.op, *((number, side) if is_left else (side, number)))
    _add_annotations(outcome.notes, notes, node)
    drops_name = node.op in CHANGES_MEANING or node.is_bool
    values, present, histograms = outcome.values, outcome.kept, outcome.histograms
    if node.is_bool:
        is_refused = frame.is_histogram
        values, present, histograms = present.astype(np.float64), frame.present & ~is_refused, None
    elif is_left and node.op not in CHANGES_MEANING:
        values = frame.values
    labels = frame.labels
    drops = drops_of(frame)
    if drops_name:
        labels = labels if removes_names_late else list(map(without_reserved, labels))
        drops = np.ones_like(drops)
    result = Frame(labels, values, present, histograms, drops).without_empty_rows()
    return result if removes_names_late or not drops_name else merged(result)


def metric_name(labels: Labels) -> str:
    return next((value for name, value in labels if name == NAME), "")
