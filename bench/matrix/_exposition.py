"""The pages of a scrape target. Each ends with the gauge ``page``, its number, by which a lost scrape shows."""

import itertools
import math
from functools import lru_cache
from typing import Any

from bench.matrix import _samples as samples
from bench.matrix._remote_write import encode_labels
from bench.matrix._samples import BOUNDS, QUANTILES, SAMPLED_ROUTE, START, TRACKS, Kind, field
from bench.matrix._shapes import Shape
from sextant._shared.promlib.textparse.protobuf import MESSAGES
from sextant._shared.wire.proto.codec import length_delimited

PROTOBUF = "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited"
_TYPES = {"counter": 0, "gauge": 1, "summary": 2, "histogram": 4}
_HELP = "Requests that were served."


def page(content_type: str, kind: Kind, count: int, step: int) -> bytes:
    type_ = kind.type if kind.type in _TYPES else "histogram"
    suffix = "_total" if type_ == "counter" else ""
    metrics = samples.by_metric(samples.series_at(step, count, kind))
    if kind.type == "native" and kind.has_exemplars:
        # Prometheus 3.16 keeps the exemplar of only the first native histogram of a family.
        metrics = [[one] for series in metrics for one in series]
    families = {f"requests_{number}{suffix}": series for number, series in enumerate(metrics)}
    if content_type == PROTOBUF:
        return _protobuf_page(families, type_, kind, step)
    is_openmetrics = "openmetrics" in content_type
    tracks = [_text_lines(kind, step, track) for track in range(TRACKS)]
    lines = []
    for name, series in families.items():
        family = name.removesuffix(suffix) if is_openmetrics else name
        lines.append(f"# HELP {family} {_HELP}\n# TYPE {family} {type_}\n")
        for one in series:
            labels = _text_labels(one, kind.shape)
            lines += [f"{name}{part}{{{labels}{rest}\n" for part, rest in tracks[one % TRACKS]]
    lines.append(f'# TYPE page gauge\npage{{http_route="{SAMPLED_ROUTE}"}} {step}\n')
    if is_openmetrics:
        lines.append("# EOF\n")
    return "".join(lines).encode()


@lru_cache(1 << 16)
def _text_labels(series: int, shape: Shape) -> str:
    return ",".join(f'{name}="{value}"' for name, value in samples.labels_of(series, shape).items())


def _text_lines(kind: Kind, step: int, track: int) -> list[tuple[str, str]]:
    """Return each line's suffix of the name, and all that follows the series' own labels."""
    value, gauge = samples.value_of(step, track), samples.gauge_of(step, track)
    if kind.type == "counter":
        exemplar = f' # {{trace_id="{samples.trace_id(step, track)}"}} {gauge} {START + step}'
        return [("", f"}} {value}{exemplar if kind.has_exemplars else ''}")]
    counts = list(itertools.accumulate(samples.classic_buckets_of(step, track)))
    if kind.type == "summary":
        lines = [("", f',quantile="{quantile}"}} {gauge * quantile}') for quantile in QUANTILES]
    else:
        lines = [("_bucket", f',le="{le}"}} {count}') for le, count in zip((*BOUNDS, "+Inf"), counts, strict=True)]
    return [*lines, ("_sum", f"}} {value}"), ("_count", f"}} {counts[-1]}")]


def _protobuf_page(families: dict[str, list[int]], type_: str, kind: Kind, step: int) -> bytes:
    tracks = [MESSAGES["Metric"](**{type_: _fields(kind, step, track)}).SerializeToString() for track in range(TRACKS)]
    encoded = []
    for name, series in families.items():
        head = MESSAGES["MetricFamily"](name=name, help=_HELP, type=_TYPES[type_]).SerializeToString()
        encoded.append(
            head + b"".join(field(4, _protobuf_labels(one, kind.shape) + tracks[one % TRACKS]) for one in series)
        )
    number = {"label": [{"name": "http_route", "value": SAMPLED_ROUTE}], "gauge": {"value": step}}
    encoded.append(MESSAGES["MetricFamily"](name="page", type=_TYPES["gauge"], metric=[number]).SerializeToString())
    return b"".join(length_delimited(b"", family) for family in encoded)


@lru_cache(1 << 16)
def _protobuf_labels(series: int, shape: Shape) -> bytes:
    return encode_labels(samples.labels_of(series, shape))


def _fields(kind: Kind, step: int, track: int) -> dict[str, Any]:
    value, gauge = samples.value_of(step, track), samples.gauge_of(step, track)
    trace = {"name": "trace_id", "value": samples.trace_id(step, track)}
    exemplar = {"label": [trace], "value": gauge, "timestamp": {"seconds": START + step}}
    if kind.type == "counter":
        return {"value": value, "exemplar": exemplar if kind.has_exemplars else None}
    counts = (
        samples.classic_buckets_of(step, track)
        if kind.type == "classic"
        else samples.buckets_of(step, track, kind.shape)
    )
    fields: dict[str, Any] = {"sample_count": sum(counts), "sample_sum": value}
    if kind.type == "summary":
        return fields | {"quantile": [{"quantile": quantile, "value": gauge * quantile} for quantile in QUANTILES]}
    if kind.type == "classic":
        buckets = zip((*BOUNDS, math.inf), itertools.accumulate(counts), strict=True)
        return fields | {"bucket": [{"upper_bound": bound, "cumulative_count": count} for bound, count in buckets]}
    fields |= {"schema": samples.SCHEMA, "zero_threshold": 2.0**-128}
    fields["positive_span"] = [{"offset": kind.offset(track), "length": len(counts)}]
    if kind.type == "native-float":
        return fields | {"sample_count": None, "sample_count_float": sum(counts), "positive_count": counts}
    return fields | {"positive_delta": samples.deltas(counts), "exemplars": [exemplar] if kind.has_exemplars else []}
