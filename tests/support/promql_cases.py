"""Awkward samples, and a query for each function, aggregation and operator in the engine's tables."""

import math
import random

from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS, CounterResetHint, Histogram
from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.model.samples import STALE
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.promql import ValueType
from sextant._systems.prometheus.promql.evaluation.operators import ARITHMETIC, TRIMS
from sextant._systems.prometheus.promql.evaluation.ranges import ANCHORED, SMOOTHED
from sextant._systems.prometheus.promql.syntax.ast import COMPARISONS, SET_OPERATORS
from sextant._systems.prometheus.promql.syntax.functions import AGGREGATORS, AGGREGATORS_WITH_PARAMETER, FUNCTIONS

SCRAPES, INTERVAL = 48, 10_000
RANGE_FUNCTIONS = sorted(name for name, one in FUNCTIONS.items() if ValueType.MATRIX in one.arguments)
VECTOR_FUNCTIONS = sorted(name for name, one in FUNCTIONS.items() if ValueType.VECTOR in one.arguments)
EXPONENTIAL = [(schema, threshold, ()) for schema in (0, 1, 3) for threshold in (0.001, 0.25, 0.5)]
CUSTOM = [(CUSTOM_BUCKETS, 0.0, bounds) for bounds in ((1.0, 2.0, 4.0), (0.3, 0.5, 0.7, 2.0, 4.0, 6.0))]


def decimals(rng, number):
    """Yield the values of a counter, a gauge, or a constant that no float holds exactly."""
    counter = 0.0
    while True:
        counter = rng.uniform(0, 9) + counter * (rng.random() > 0.1)
        yield (counter, round(rng.uniform(-9, 9), 1), 0.1)[number % 3]


def extremes(rng, number):
    """Yield values that cancel, overflow, are not finite, or are equal but for their sign."""
    odd = ([1e100, -1e100, 1e17, 1e-30], [1.7e308, 1e308, -1.3e308, math.inf], [math.nan, -math.inf, 5e-324])
    while True:
        if number % 4 == 3:
            yield rng.choice([0.0, -0.0])
        else:
            yield rng.choice(odd[number % 4]) if rng.random() < 0.3 else rng.uniform(-1, 1)


def histograms(rng, layouts, odd_sum=0.0, hint=CounterResetHint.UNKNOWN):
    """Yield histograms with fractional counts, which are reset and change between ``layouts``."""
    layout, observations = rng.choice(layouts), []
    while True:
        if rng.random() < 0.1:
            layout = rng.choice(layouts)
        if rng.random() < 0.08:
            observations = []
        observations += [(rng.choice([-1, 1, 1]) * 2 ** rng.uniform(-3, 3), rng.random()) for _ in range(3)]
        schema, threshold, bounds = layout
        sides, zero_count = ({}, {}), 0.0
        for value, weight in observations:
            if abs(value) <= threshold:
                zero_count += weight
                continue
            side = sides[value < 0 and not bounds]
            index = sum(bound < value for bound in bounds) if bounds else math.ceil(math.log2(abs(value)) * 2**schema)
            side[index] = side.get(index, 0.0) + weight
        count = math.fsum(weight for _, weight in observations)
        total = math.fsum(value for value, _ in observations) + (odd_sum if len(observations) > 20 else 0.0)
        yield Histogram(schema, count, total, threshold, zero_count, *sides, bounds, hint)


def mixed(rng, number):
    """Yield floats and histograms in turns, which are short in every other series."""
    sources = [decimals(rng, 0), histograms(rng, EXPONENTIAL[:4:3])]
    while True:
        if rng.random() < (0.3 if number % 2 else 0.06):
            sources.reverse()
        yield next(sources[0])


METRICS = {
    "decimal": (40, decimals),
    "extreme": (12, extremes),
    "native": (8, lambda rng, n: histograms(rng, EXPONENTIAL[3:4], (0.0, math.nan, math.inf, 1e308)[n % 4])),
    "rescaled": (8, lambda rng, n: histograms(rng, EXPONENTIAL, hint=CounterResetHint(3 * (n == 7)))),
    "custom": (6, lambda rng, n: histograms(rng, CUSTOM + EXPONENTIAL[: n == 3])),
    "mixed": (6, mixed),
    "same_bounds": (6, lambda rng, _: histograms(rng, CUSTOM[1:])),
}
"""By name, the number of series and the source of each one's values."""


def samples(seed, start):
    """Return samples in the order of time. Series begin in any order, and some have jitter, gaps and stale markers."""
    rng, found = random.Random(seed), []
    for name, (count, source) in METRICS.items():
        for number in rng.sample(range(count), count):
            bound = "+Inf" if number < 4 else str(number // 4)
            labels = labels_of({"__name__": name, "group": str(number % 4), "le": bound})
            is_regular, gap = rng.random() < 0.5, rng.randrange(-5, SCRAPES)
            for scrape, value in zip(range(SCRAPES), source(rng, number), strict=False):
                time = start + scrape * INTERVAL
                if is_regular:
                    found.append(Sample(labels, time, value))
                elif not gap < scrape < gap + 9:
                    found.append(Sample(labels, time + rng.choice([0, 7, 3000]), STALE if scrape == gap else value))
    return sorted(found, key=lambda sample: sample.time)


def call(name, metric, window="[95s]"):
    """Return a call of a function with arguments of the types that it declares."""
    scalars, strings = iter(["0.3", "0.9"]), iter(['"new"', '"$1"', '"le"', '"(.*)"'])
    arguments = {
        ValueType.VECTOR: lambda: metric,
        ValueType.MATRIX: lambda: metric + window,
        ValueType.SCALAR: lambda: next(scalars),
        ValueType.STRING: lambda: next(strings),
    }
    types = FUNCTIONS[name].arguments[: 1 if name == "info" else None]
    return f"{name}({', '.join(arguments[kind]() for kind in types)})"


def aggregations(name, operand):
    special = {"count_values": '"value", ', "quantile": "0.3, ", "limit_ratio": "0.5, "}
    parameter = special.get(name, "2, ") if name in AGGREGATORS_WITH_PARAMETER else ""
    return [f"{name} {grouping} ({parameter}{operand})" for grouping in ("", "by (group)")]


def queries(metric):
    """Yield queries on a metric. The functions that return the query's own times are left out."""
    for name in sorted(FUNCTIONS.keys() - {"start", "end", "range", "step"}):
        yield call(name, metric)
    for name in sorted(AGGREGATORS):
        yield from aggregations(name, metric)
    for op in (*ARITHMETIC, *sorted(COMPARISONS), *TRIMS):
        yield from (f"{metric} {op} {right}" for right in ("2", "0.5", f"{metric} offset 4s"))
    yield from (f"{metric} {op} {metric} offset 1m" for op in sorted(SET_OPERATORS))
    yield from (f"{name}({metric}[45s] anchored)" for name in ANCHORED)
    yield from (f"{name}({metric}[{length}] smoothed)" for name in SMOOTHED for length in ("4s", "45s"))
    yield f"{metric} smoothed"
    for name in ("sum", "avg"):
        yield from aggregations(name, f"rate({metric}[1m])")
        yield f"{name}_over_time({metric}[1m:7s])"
    yield f"histogram_count(rate({metric}[1m]))"
