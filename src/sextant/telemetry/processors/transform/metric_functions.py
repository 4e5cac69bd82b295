"""OTTL functions that convert a metric or derive a new one from it."""

from collections.abc import Callable
from typing import Any, Final

from opentelemetry.proto.metrics.v1.metrics_pb2 import Gauge, Metric, Sum

from sextant.telemetry.ottl.context import Context, Expression, Getter
from sextant.telemetry.ottl.errors import EvalError
from sextant.telemetry.ottl.signature import (
    BOOL,
    FLOAT,
    STRING,
    Environment,
    Functions,
    declare_builder,
    one_of,
    optional,
)
from sextant.telemetry.ottl.values import set_value

METRICS: Final[Functions] = {}
DATA_POINTS: Final[Functions] = {}
TEMPORALITY: Final = {"delta": 1, "cumulative": 2}
_TEMPORALITY: Final = ("aggregation_temporality", one_of("aggregation temporality", *TEMPORALITY))
_MONOTONIC: Final = ("is_monotonic", BOOL)
_DISTRIBUTIONS: Final = frozenset({"histogram", "exponential_histogram", "summary"})


@declare_builder(METRICS, "convert_sum_to_gauge")
def build_convert_sum_to_gauge(_: Environment) -> Getter:
    def run(context: Context) -> None:
        metric = context.metric
        if metric.HasField("sum"):
            metric.gauge.CopyFrom(Gauge(data_points=metric.sum.data_points))

    return run


@declare_builder(METRICS, "convert_gauge_to_sum", _TEMPORALITY, _MONOTONIC)
def build_convert_gauge_to_sum(_: Environment, temporality: Expression, is_monotonic: Expression) -> Getter:
    def run(context: Context) -> None:
        metric = context.metric
        if metric.HasField("gauge"):
            made = Sum(data_points=metric.gauge.data_points, is_monotonic=is_monotonic.get(context))
            made.aggregation_temporality = TEMPORALITY[temporality.get(context)]  # type: ignore[assignment]
            metric.sum.CopyFrom(made)

    return run


def derived(source: Any, suffix: str) -> Any:
    """Return an empty metric with the source's unit and description, and its name plus ``suffix``."""
    return Metric(name=source.name + suffix, description=source.description, unit=source.unit)


def copy_point(source: Any, target: Any) -> Any:
    """Copy the attributes and timestamps of the data point ``source`` to the new ``target``, and return ``target``."""
    target.attributes.extend(source.attributes)
    target.start_time_unix_nano = source.start_time_unix_nano
    target.time_unix_nano = source.time_unix_nano
    return target


def add_metric(context: Context, metric: Any) -> None:
    """Append a metric to the current scope, where later statements see it. A metric without data points is skipped."""
    if getattr(metric, metric.WhichOneof("data")).data_points:
        context.metrics.add().CopyFrom(metric)


def _extracted(
    name: str, default: str, add: Callable[[Any, Any], None]
) -> Callable[[Environment, Expression, Expression], Getter]:
    """Return the builder of the OTTL function ``name``, which extracts a field of each data point into a sum metric."""

    def build(_: Environment, is_monotonic: Expression, suffix: Expression) -> Getter:
        def run(context: Context) -> None:
            kind = context.metric.WhichOneof("data")
            if kind not in _DISTRIBUTIONS:
                raise EvalError(
                    f"{name} requires an input metric of type Histogram, ExponentialHistogram or Summary, got {kind}"
                )
            data = getattr(context.metric, kind)
            ending = suffix.get(context)
            made = derived(context.metric, default if ending is None else ending)
            if add is _add_count:
                made.unit = "1"
            made.sum.is_monotonic = is_monotonic.get(context)
            made.sum.aggregation_temporality = getattr(data, "aggregation_temporality", TEMPORALITY["cumulative"])
            for point in data.data_points:
                add(point, made.sum.data_points)
            add_metric(context, made)

        return run

    return build


def _add_count(point: Any, target: Any) -> None:
    copy_point(point, target.add()).as_int = point.count


def _add_sum(point: Any, target: Any) -> None:
    if _has_sum(point):
        copy_point(point, target.add()).as_double = point.sum


def _has_sum(point: Any) -> bool:
    return "quantile_values" in point.DESCRIPTOR.fields_by_name or bool(point.HasField("sum"))


_SUFFIX: Final = ("suffix", optional(STRING), None)
declare_builder(METRICS, "extract_count_metric", _MONOTONIC, _SUFFIX)(
    _extracted("extract_count_metric", "_count", _add_count)
)
declare_builder(METRICS, "extract_sum_metric", _MONOTONIC, _SUFFIX)(_extracted("extract_sum_metric", "_sum", _add_sum))


@declare_builder(METRICS, "extract_avg_metric", ("suffix", STRING, "_avg"))
def build_extract_avg_metric(_: Environment, suffix: Expression) -> Getter:
    def run(context: Context) -> None:
        kind = context.metric.WhichOneof("data")
        if kind not in _DISTRIBUTIONS:
            return
        made = derived(context.metric, suffix.get(context))
        made.gauge.SetInParent()
        for point in getattr(context.metric, kind).data_points:
            if point.count and _has_sum(point):
                copy_point(point, made.gauge.data_points.add()).as_double = point.sum / point.count
        add_metric(context, made)

    return run


def _from_summary(default: str, add: Callable[[Any, Any], None]) -> Callable[..., Getter]:
    def build(_: Environment, temporality: Expression, is_monotonic: Expression, suffix: Expression) -> Getter:
        def run(context: Context) -> None:
            if not context.metric.HasField("summary"):
                return
            ending = suffix.get(context)
            made = derived(context.metric, default if ending is None else ending)
            made.sum.is_monotonic = is_monotonic.get(context)
            made.sum.aggregation_temporality = TEMPORALITY[temporality.get(context)]
            for point in context.metric.summary.data_points:
                add(point, made.sum.data_points)
            add_metric(context, made)

        return run

    return build


declare_builder(DATA_POINTS, "convert_summary_count_val_to_sum", _TEMPORALITY, _MONOTONIC, _SUFFIX)(
    _from_summary("_count", _add_count)
)
declare_builder(DATA_POINTS, "convert_summary_sum_val_to_sum", _TEMPORALITY, _MONOTONIC, _SUFFIX)(
    _from_summary("_sum", _add_sum)
)


@declare_builder(
    METRICS,
    "convert_summary_quantile_val_to_gauge",
    ("attribute_key", STRING, "quantile"),
    ("suffix", STRING, ".quantiles"),
)
def build_convert_summary_quantiles(_: Environment, attribute_key: Expression, suffix: Expression) -> Getter:
    def run(context: Context) -> None:
        if not context.metric.HasField("summary"):
            return
        made = derived(context.metric, suffix.get(context))
        made.gauge.SetInParent()
        for point in context.metric.summary.data_points:
            for quantile in point.quantile_values:
                target = copy_point(point, made.gauge.data_points.add())
                set_value(target.attributes.add(key=attribute_key.get(context)).value, quantile.quantile)
                target.as_double = quantile.value
        add_metric(context, made)

    return run


@declare_builder(
    METRICS,
    "copy_metric",
    ("name", optional(STRING), None),
    ("description", optional(STRING), None),
    ("unit", optional(STRING), None),
)
def build_copy_metric(_: Environment, name: Expression, description: Expression, unit: Expression) -> Getter:
    def run(context: Context) -> None:
        made = Metric()
        made.CopyFrom(context.metric)
        for key, value in (("name", name), ("description", description), ("unit", unit)):
            given = value.get(context)
            if given is not None:
                setattr(made, key, given)
        context.metrics.add().CopyFrom(made)

    return run


@declare_builder(METRICS, "scale_metric", ("factor", FLOAT), ("unit", optional(STRING), None))
def build_scale_metric(_: Environment, factor: Expression, unit: Expression) -> Getter:
    def run(context: Context) -> None:
        metric, by = context.metric, factor.get(context)
        kind = metric.WhichOneof("data")
        if kind == "exponential_histogram":
            raise EvalError("exponential histograms are not supported by the 'scale_metric' function")
        if kind is None:
            raise EvalError("unsupported metric type: 'Empty'")
        for point in getattr(metric, kind).data_points:
            _SCALE[kind](point, by)
        new_unit = unit.get(context)
        if new_unit is not None:
            metric.unit = new_unit

    return run


def _scale_number(point: Any, factor: float) -> None:
    if point.HasField("as_int"):
        point.as_int = int(point.as_int * factor)
    elif point.HasField("as_double"):
        point.as_double *= factor


def _scale_histogram(point: Any, factor: float) -> None:
    for name in ("sum", "min", "max"):
        if point.HasField(name):
            setattr(point, name, getattr(point, name) * factor)
    point.explicit_bounds[:] = [bound * factor for bound in point.explicit_bounds]
    for exemplar in point.exemplars:
        _scale_number(exemplar, factor)


def _scale_summary(point: Any, factor: float) -> None:
    point.sum *= factor
    for quantile in point.quantile_values:
        quantile.value *= factor


_SCALE: Final = {
    "gauge": _scale_number,
    "sum": _scale_number,
    "histogram": _scale_histogram,
    "summary": _scale_summary,
}
