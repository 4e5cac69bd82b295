"""The debug exporter's ``normal`` verbosity: about one line per span, data point and log record."""

import math
from collections.abc import Iterator
from typing import Any

from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._systems.collector.exporters.debug.values import number, pairs, text_of
from sextant._systems.collector.pdata.signal import Signal


def summary(signal: Signal, message: Any) -> Iterator[str]:
    if signal is Signal.TRACES:
        for number_, resource in enumerate(message.resource_spans):
            yield _resource("ResourceTraces", number_, resource)
            for place, scope in enumerate(resource.scope_spans):
                yield _scope("ScopeTraces", place, scope)
                for span in with_checkpoints(scope.spans):
                    yield " ".join([span.name, span.trace_id.hex(), span.span_id.hex(), *pairs(span.attributes)])
    elif signal is Signal.PROFILES:
        yield from _profiles(message)
    elif signal is Signal.LOGS:
        for number_, resource in enumerate(message.resource_logs):
            yield _resource("ResourceLog", number_, resource)
            for place, scope in enumerate(resource.scope_logs):
                yield _scope("ScopeLog", place, scope)
                for record in with_checkpoints(scope.log_records):
                    yield " ".join([text_of(record.body), *pairs(record.attributes)])
    else:
        for number_, resource in enumerate(message.resource_metrics):
            yield _resource("ResourceMetrics", number_, resource)
            for place, scope in enumerate(resource.scope_metrics):
                yield _scope("ScopeMetrics", place, scope)
                for metric in scope.metrics:
                    yield from _points(metric)


def _profiles(message: Any) -> Iterator[str]:
    for number_, resource in enumerate(message.resource_profiles):
        yield _resource("ResourceProfiles", number_, resource)
        for place, scope in enumerate(resource.scope_profiles):
            yield _scope("ScopeProfiles", place, scope)
            for profile in scope.profiles:
                yield f"{profile.profile_id.hex()} samples={len(profile.samples)}"


def _resource(title: str, place: int, resource: Any) -> str:
    url = f" [{resource.schema_url}]" if resource.schema_url else ""
    return " ".join([f"{title} #{place}{url}", *pairs(resource.resource.attributes)])


def _scope(title: str, place: int, scope: Any) -> str:
    about = scope.scope
    name = f" {about.name}" if about.name else ""
    version = f"@{about.version}" if about.version else ""
    url = f" [{scope.schema_url}]" if scope.schema_url else ""
    return " ".join([f"{title} #{place}{name}{version}{url}", *pairs(about.attributes)])


def _points(metric: Any) -> Iterator[str]:
    kind = metric.WhichOneof("data")
    for point in with_checkpoints(getattr(metric, kind).data_points if kind else ()):
        yield f"{metric.name}{{{','.join(pairs(point.attributes))}}} {_value(kind, point)}"


def _value(kind: str, point: Any) -> str:
    if kind in ("gauge", "sum"):
        given = point.WhichOneof("value")
        return number(getattr(point, given)) if given else ""
    parts = [f"count={point.count}"]
    if kind == "summary":
        parts.append(f"sum={point.sum:f}")
        return " ".join([*parts, *(f"q{number(q.quantile)}={number(q.value)}" for q in point.quantile_values)])
    parts += [f"{name}={number(getattr(point, name))}" for name in ("sum", "min", "max") if point.HasField(name)]
    if kind == "histogram":
        bounds = [f"le{number(bound)}=" for bound in point.explicit_bounds]
        parts += [f"{bound}{count}" for bound, count in zip([*bounds, ""], point.bucket_counts, strict=False)]
        return " ".join(parts)
    factor = math.ldexp(math.log(2), -point.scale)
    for place in range(len(point.negative.bucket_counts) - 1, -1, -1):
        bound = -math.exp((point.negative.offset + place) * factor)
        parts.append(f"le{number(bound)}={point.negative.bucket_counts[place]}")
    if point.zero_count:
        parts.append(f"zero={point.zero_count}")
    for place, count in enumerate(point.positive.bucket_counts):
        parts.append(f"le{number(math.exp((point.positive.offset + place + 1) * factor))}={count}")
    return " ".join(parts)
