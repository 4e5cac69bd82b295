"""PromQL row by row: one step and one series at a time, without arrays, for comparison with the engine. Floats only."""

import math
import operator
import re
import statistics
from collections import Counter
from dataclasses import dataclass, field
from itertools import pairwise

from sextant._shared.foundation.formats.go.floats import format_float
from sextant._shared.promlib.model.labels import labels_of, matches_all
from sextant._systems.prometheus.promql import parse
from sextant._systems.prometheus.promql.syntax.ast import (
    Aggregation,
    Binary,
    Call,
    Cardinality,
    NumberLiteral,
    Paren,
    StringLiteral,
    Subquery,
    Unary,
    VectorSelector,
)
from sextant._systems.prometheus.promql.windows.overtime import float_mean, float_sum, quantile

LOOKBACK = 300_000
OPERATORS = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": lambda a, b: a / b if b else over_zero(a, b),
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    ">": operator.gt,
    "<=": operator.le,
    ">=": operator.ge,
}


def over_zero(value, zero):
    return math.nan if value == 0 or math.isnan(value) else math.copysign(math.inf, value) * math.copysign(1, zero)


class DuplicateError(Exception):
    pass


@dataclass
class Reference:
    """``samples`` has, for each series, its times and values in order; None is a stale marker."""

    samples: dict = field(default_factory=dict)

    def at(self, expr, time):
        """Return a number, or a dictionary of series."""
        match expr:
            case str():
                return self.at(parse(expr), time)
            case NumberLiteral(value=value) | StringLiteral(value=value):
                return value
            case Paren(expr=inner):
                return self.at(inner, time)
            case Unary(expr=inner):
                value = self.at(inner, time)
                return {plain(k): -v for k, v in value.items()} if isinstance(value, dict) else -value
            case VectorSelector():
                return self.select(expr, self.moved(expr.shift, time))
            case Aggregation():
                return self.aggregate(expr, self.at(expr.expr, time), self.at(expr.parameter, time))
            case Binary():
                return self.binary(expr, self.at(expr.left, time), self.at(expr.right, time))
            case Call():
                return self.call(expr, time)

    def moved(self, shift, time):
        return (time if shift.at is None else shift.at) - shift.offset

    def select(self, expr, time):
        found = {}
        for labels, samples in self.samples.items():
            recent = [(t, v) for t, v in samples if time - LOOKBACK < t <= time]
            if matches_all(expr.matchers, labels) and recent and recent[-1][1] is not None:
                found[labels] = recent[-1][1]
        return found

    def windows(self, expr, time):
        """Return the samples of each series in a range, and its end."""
        if isinstance(expr, Subquery):
            end, found = self.moved(expr.shift, time), {}
            step = expr.step or 60_000
            for moment in range((end - expr.range) // step * step + step, end + 1, step):
                for labels, value in self.at(expr.expr, moment).items():
                    found.setdefault(labels, []).append((moment, value))
            return found, end
        end, found = self.moved(expr.selector.shift, time), {}
        for labels, samples in self.samples.items():
            inside = [(t, v) for t, v in samples if end - expr.range < t <= end and v is not None]
            if matches_all(expr.selector.matchers, labels) and inside:
                found[labels] = inside
        return found, end

    def call(self, expr, time):
        if expr.function.name == "time":
            return time / 1000
        if expr.function.name == "label_replace":
            return label_replace(self.at(expr.arguments[0], time), *(text.value for text in expr.arguments[1:]))
        windows, end = self.windows(expr.arguments[-1], time)
        length, result = expr.arguments[-1].range, {}
        for labels, samples in windows.items():
            value = window_value(expr.function.name, samples, end, length)
            if value is not None:
                name = labels if expr.function.name in ("last_over_time", "first_over_time") else plain(labels)
                if name in result:
                    raise DuplicateError
                result[name] = value
        return result

    def aggregate(self, expr, vector, parameter):
        groups = {}
        for labels, value in vector.items():
            key = tuple(
                pair for pair in labels if (pair[0] in expr.grouping) != expr.is_without and pair[0] != "__name__"
            )
            groups.setdefault(key, {})[labels] = value
        if expr.op in ("topk", "bottomk"):
            sign, chosen = -1 if expr.op == "topk" else 1, {}
            for group in groups.values():
                chosen.update(
                    sorted(group.items(), key=lambda item: nan_last(sign * item[1]))[: max(int(parameter), 0)]
                )
            return chosen
        if expr.op == "count_values":
            samples = [(key, format_float(value)) for key, group in groups.items() for value in group.values()]
            return Counter(labels_of([*key, (parameter, text)]) for key, text in samples)
        functions = {
            "sum": float_sum,
            "avg": float_mean,
            "min": lambda values: min(values, key=nan_last),
            "max": lambda values: min(values, key=lambda value: nan_last(-value)),
            "count": lambda values: float(len(values)),
            "stddev": lambda values: statistics.pstdev(values) if all(map(math.isfinite, values)) else math.nan,
            "quantile": lambda values: quantile(parameter, values),
        }
        return {key: functions[expr.op](list(group.values())) for key, group in groups.items()}

    def binary(self, expr, left, right):
        apply = OPERATORS.get(expr.op)
        if not isinstance(left, dict) and not isinstance(right, dict):
            return float(apply(left, right))
        if not (isinstance(left, dict) and isinstance(right, dict)):
            return self.with_scalar(expr, left, right)
        matching = expr.matching

        def key(labels):
            return tuple(
                pair for pair in labels if (pair[0] in matching.labels) == matching.is_on and pair[0] != "__name__"
            )

        if expr.op in ("and", "or", "unless"):
            theirs = set(map(key, left if expr.op == "or" else right))
            if expr.op == "or":
                return {**left, **{k: v for k, v in right.items() if key(k) not in theirs}}
            return {k: v for k, v in left.items() if (key(k) in theirs) == (expr.op == "and")}
        return join(expr, left, right, key)

    def with_scalar(self, expr, left, right):
        vector = left if isinstance(left, dict) else right
        result = {}
        for labels, value in vector.items():
            found = OPERATORS[expr.op](*((value, right) if isinstance(left, dict) else (left, value)))
            if isinstance(found, bool) and not expr.is_bool:
                if found:
                    result[labels] = value
                continue
            if plain(labels) in result:
                raise DuplicateError
            result[plain(labels)] = float(found)
        return result


def nan_last(value):
    return (1, 0) if math.isnan(value) else (0, value)


def unique(items, message="same labelset"):
    if len(dict(items)) < len(items):
        raise DuplicateError(message)
    return dict(items)


def label_replace(vector, target, replacement, source, pattern):
    def replaced(labels):
        match = re.fullmatch(pattern, dict(labels).get(source, ""))
        return labels_of([*labels, (target, match.expand(replacement.replace("$", "\\")))]) if match else labels

    return unique([(replaced(labels), value) for labels, value in vector.items()])


def join(expr, left, right, key):
    matching = expr.matching
    direction = -1 if matching.card is Cardinality.ONE_TO_MANY else 1
    (many, fill_many), (one, fill_one) = [(left, matching.fill_left), (right, matching.fill_right)][::direction]
    if not (many and one) and fill_many is None and fill_one is None:
        return {}
    partners = unique([(key(sample[0]), sample) for sample in one.items()], "found duplicate series")
    pairs = [(sample, partners.get(key(sample[0]), (key(sample[0]), fill_one))) for sample in many.items()]
    pairs += [((group, fill_many), partners[group]) for group in partners.keys() - map(key, many)]
    matched, result = [], []
    for (labels, value), (one_labels, one_value) in pairs:
        if value is None or one_value is None:
            continue
        operands = (value, one_value)[::direction]
        found = OPERATORS[expr.op](*operands)
        is_filter = isinstance(found, bool) and not expr.is_bool
        name = labels if is_filter else plain(labels)
        name = labels_of([*name, *((label, dict(one_labels).get(label, "")) for label in matching.include)])
        if matching.card is Cardinality.ONE_TO_ONE:
            name = tuple(pair for pair in name if (pair[0] in matching.labels) == matching.is_on)
        matched.append(((key(labels), matching.card is Cardinality.ONE_TO_ONE or name), None))
        if found or not is_filter:
            result.append((name, operands[0] if is_filter else float(found)))
    unique(matched, "must be explicit" if matching.card is Cardinality.ONE_TO_ONE else "must ensure unique matches")
    return unique(result)


def plain(labels):
    return tuple(pair for pair in labels if pair[0] != "__name__")


def window_value(name, samples, end, length):
    times, values = [t for t, _ in samples], [v for _, v in samples]
    pairs = list(pairwise(values))
    simple = {
        "sum_over_time": lambda: math.fsum(values),
        "avg_over_time": lambda: statistics.fmean(values),
        "min_over_time": lambda: min(values),
        "max_over_time": lambda: max(values),
        "count_over_time": lambda: float(len(values)),
        "last_over_time": lambda: values[-1],
        "first_over_time": lambda: values[0],
        "present_over_time": lambda: 1.0,
        "stdvar_over_time": lambda: statistics.pvariance(values),
        "changes": lambda: float(sum(a != b for a, b in pairs)),
        "resets": lambda: float(sum(b < a for a, b in pairs)),
    }
    if name in simple:
        return simple[name]()
    if len(values) < 2:
        return None
    if name == "deriv":
        return slope(times, values)
    seconds = (times[-1] - times[-2]) / 1000
    if name == "irate":
        return (values[-1] if values[-1] < values[-2] else values[-1] - values[-2]) / seconds
    if name == "idelta":
        return values[-1] - values[-2]
    change = values[-1] - values[0]
    if name != "delta":
        change += sum(a for a, b in pairs if b < a)
    return extrapolated(name, times, values[0], change, end, length)


def slope(times, values):
    xs = [(t - times[0]) / 1000 for t in times]
    return statistics.linear_regression(xs, values).slope if len(set(values)) > 1 else 0.0


def extrapolated(name, times, first, change, end, length):
    sampled = (times[-1] - times[0]) / 1000
    average = sampled / (len(times) - 1)
    before, after = (times[0] - (end - length)) / 1000, (end - times[-1]) / 1000
    before = average / 2 if before >= average * 1.1 else before
    if name != "delta" and change > 0 and first >= 0:
        before = min(before, sampled * first / change)
    after = average / 2 if after >= average * 1.1 else after
    change *= (sampled + before + after) / sampled
    return change / (length / 1000) if name == "rate" else change
