"""OTTL functions on histograms: percentiles, bucket merging, and conversion from exponential to explicit buckets."""

import itertools
from typing import Final

from sextant._systems.collector.datapoints import extraction, rebucketing
from sextant._systems.collector.datapoints.histograms import Explicit
from sextant._systems.collector.datapoints.metric import (
    EXPONENTIAL_HISTOGRAM,
    HISTOGRAM,
)
from sextant._systems.collector.datapoints.ottl import (
    append_metric,
    current_kind,
    current_metric,
    current_point,
    replace_metric,
    replace_point,
)
from sextant._systems.collector.ottl.context import Context, Expression, Getter
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.signature import (
    FLOAT,
    FLOAT_LIKE,
    STRING,
    Environment,
    Functions,
    Type,
    declare_builder,
    list_of,
    one_of,
    optional,
)
from sextant._systems.collector.ottl.values import Value, float_text
from sextant._systems.collector.processors.transform.metric_functions import DATA_POINTS

HISTOGRAMS: Final[Functions] = {}


def _percentile(value: Value) -> float:
    number: float = FLOAT.convert(value)
    if not 0 < number < 100:
        raise EvalError(f"percentile must be greater than 0 and less than 100, got {float_text(number)}")
    return number


@declare_builder(
    HISTOGRAMS,
    "extract_percentile_metric",
    ("percentile", Type(_percentile, is_strict=True)),
    ("suffix", optional(STRING), None),
)
def build_extract_percentile(_: Environment, percentile: Expression, suffix: Expression) -> Getter:
    def run(context: Context) -> None:
        if current_kind(context) not in {HISTOGRAM, EXPONENTIAL_HISTOGRAM}:
            return
        metric, wanted, ending = current_metric(context), percentile.get(context), suffix.get(context)
        name = f"p{float_text(wanted)}"
        points = extraction.percentiles(metric, wanted)
        made = extraction.derived_gauge(metric, f"_{name}" if ending is None else ending, points)
        made.description += (f" ({name})" if made.description else name).encode()
        append_metric(context, made)

    return run


@declare_builder(
    DATA_POINTS,
    "merge_histogram_buckets",
    ("target_value", FLOAT_LIKE),
    ("method", one_of("method", "remove_explicit_bound", "limit_buckets"), "remove_explicit_bound"),
)
def build_merge_buckets(_: Environment, target_value: Expression, method: Expression) -> Getter:
    if target_value.is_constant and method.is_constant:
        _check_target(target_value.constant, method.constant)

    def run(context: Context) -> None:
        if current_kind(context) != HISTOGRAM:
            return
        point, wanted, how = current_point(context, HISTOGRAM), target_value.get(context), method.get(context)
        assert isinstance(point, Explicit)
        _check_target(wanted, how)
        merge = rebucketing.limit_buckets if how == "limit_buckets" else rebucketing.remove_bound
        merge(point, wanted)
        replace_point(context, point)

    return run


def _check_target(value: float | None, method: str) -> None:
    if value is None:
        raise EvalError("target_value must not be nil")
    if method == "limit_buckets" and (value < 1 or not value.is_integer()):
        raise EvalError(f'target_value must be a positive integer when method is "{method}", got {float_text(value)}')


def _bounds(value: Value) -> list[float]:
    bounds: list[float] = list_of(FLOAT).convert(value)
    if not bounds or any(low >= high for low, high in itertools.pairwise(bounds)):
        raise EvalError("explicit bounds must be a non-empty, strictly increasing list")
    return bounds


@declare_builder(
    HISTOGRAMS,
    "convert_exponential_histogram_to_histogram",
    ("distribution", one_of("distribution algorithm", "upper", "midpoint", "uniform", "random")),
    ("explicit_bounds", Type(_bounds, is_strict=True)),
)
def build_convert_exponential(
    environment: Environment, distribution: Expression, explicit_bounds: Expression
) -> Getter:
    def run(context: Context) -> None:
        if current_kind(context) == EXPONENTIAL_HISTOGRAM:
            metric, how, bounds = current_metric(context), distribution.get(context), explicit_bounds.get(context)
            rebucketing.ToExplicit(how, bounds, environment.random).convert(metric)
            replace_metric(context, metric)

    return run
