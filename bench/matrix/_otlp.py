"""OTLP requests of all signals, in both encodings. Every item has the attributes ``http.route`` and ``pod``."""

import random
from dataclasses import replace
from functools import lru_cache
from typing import Any

import orjson
from opentelemetry.proto.metrics.v1 import metrics_pb2

from bench.collector import _pipelines
from bench.collector._pipelines import ITEMS, UNNUMBERED, Pipeline
from bench.matrix import _samples as samples
from bench.matrix._samples import KINDS, START, TRACKS, Kind, field
from bench.matrix._shapes import Shape
from sextant._systems.collector.pdata.otlp_json import to_json
from sextant._systems.collector.pdata.payload import MESSAGE_TYPES
from sextant._systems.collector.pdata.signal import Signal

CONTENT_TYPES = {"proto": "application/x-protobuf", "json": "application/json"}
METRIC_INPUTS = {
    "gauge": KINDS["gauges"],
    "sum": KINDS["floats"],
    "histogram": KINDS["classic"],
    "exponential_histogram": KINDS["native"],
    "summary": KINDS["summaries"],
    "sum-exemplars": KINDS["exemplars"],
    "exponential_histogram-exemplars": KINDS["native-exemplars"],
    "sum-churn": KINDS["churn"],
}
"""A name starts with that of the metric's type in OTLP."""
_ALL_METRIC_INPUTS = METRIC_INPUTS | {"exponential_histogram-aligned": Kind("native", is_aligned=True)}
_ALL_METRIC_INPUTS |= {f"{name}-no-start": replace(kind, has_start=False) for name, kind in METRIC_INPUTS.items()}
_DATA = metrics_pb2.Metric.DESCRIPTOR.oneofs_by_name["data"]
METRIC_TYPES = {one.name: one for one in _DATA.fields}
_POD = {"k8s.namespace.name": "default", "k8s.pod.name": "shop"}
_DELTA, _CUMULATIVE = 1, 2
_SERVER, _CLIENT = 2, 3
_VARIANTS = 4


def signal_of(input_: str) -> Signal:
    return Signal.METRICS if input_ in _ALL_METRIC_INPUTS else Signal(input_)


def request(
    input_: str, encoding: str, count: int, step: int, shape: Shape, *, is_delta: bool = False, job: str = "shop"
) -> bytes:
    """Encode ``count`` items of ``traces``, ``logs`` or one of ``METRIC_INPUTS``."""
    if input_ in _ALL_METRIC_INPUTS:
        return _metrics(input_, encoding, count, step, shape, is_delta, job)
    number = b"%08x" % step
    body = _unnumbered(Signal(input_), encoding, count, step % _VARIANTS, shape).replace(UNNUMBERED, number)
    return body.replace(UNNUMBERED.hex().encode() + b'"', number.hex().encode() + b'"')  # JSON's trace IDs


def in_log_record(text: bytes) -> bytes:
    message = MESSAGE_TYPES[Signal.LOGS]()
    message.resource_logs.add().scope_logs.add().log_records.add(body={"string_value": text.decode()})
    return _encoded(message, "proto")


def _encoded(message: Any, encoding: str) -> bytes:
    return to_json(message) if encoding == "json" else bytes(message.SerializeToString())


def _put(owner: Any, attributes: dict[str, str]) -> None:
    for key, value in attributes.items():
        owner.attributes.add(key=key, value={"string_value": value})


def _attributes(series: int, shape: Shape) -> dict[str, str]:
    return {name.replace("_", "."): value for name, value in samples.labels_of(series, shape).items()}


def _item_attributes(series: int, shape: Shape) -> dict[str, str]:
    """Return the attributes of a span or a log record. If objects are distinct, no later request has its pod."""
    attributes = _attributes(series, shape)
    if shape.is_distinct:
        attributes["pod"] += UNNUMBERED.decode()
    return attributes


@lru_cache(_VARIANTS)
def _unnumbered(signal: Signal, encoding: str, count: int, variant: int, shape: Shape) -> bytes:
    """Join requests of the ``telemetry`` benchmark, and add what some components look for."""
    seeds = range(variant * count, variant * count + max(count // ITEMS, 2))
    message = MESSAGE_TYPES[signal].FromString(b"".join(_pipelines.request(Pipeline("", {}, signal), n) for n in seeds))
    chance = random.Random(variant)
    for group in message.resource_spans if signal is Signal.TRACES else message.resource_logs:
        _put(group.resource, _POD)
        if signal is Signal.LOGS:
            for record in group.scope_logs[0].log_records:
                _put(record, _item_attributes(chance.randrange(500), shape))
                record.trace_id = chance.randbytes(7) + b"-" + UNNUMBERED
            continue
        spans = group.scope_spans[0].spans
        for client, server in zip(spans[::2], spans[1::2], strict=True):
            client.kind, server.kind, server.parent_span_id = _CLIENT, _SERVER, client.span_id
            _put(server.events.add(name="cache miss", time_unix_nano=server.start_time_unix_nano), {"cache": "items"})
        for span in spans:
            attributes = _item_attributes(chance.randrange(500), shape)
            del attributes["http.route"], attributes["code"]  # a span has its own
            _put(span, attributes)
    return _encoded(message, encoding)


def _metrics(input_: str, encoding: str, count: int, step: int, shape: Shape, is_delta: bool, job: str) -> bytes:
    type_, kind = input_.partition("-")[0], _ALL_METRIC_INPUTS[input_].shaped(shape)
    tracks = _tracks(type_, kind, encoding, step, is_delta)
    metrics = []
    for number, series in enumerate(samples.by_metric(samples.series_at(step, count, kind))):
        points = [(_labelled(type_, encoding, one, shape), tracks[one % TRACKS]) for one in series]
        metrics.append(_metric(f"requests.{number}", type_, encoding, is_delta, points))
    group = metrics_pb2.ResourceMetrics()
    _put(group.resource, {"service.name": job, "service.instance.id": "node-1", **_POD})
    if encoding == "json":
        scope = {"scope": {"name": "app"}, "metrics": [orjson.Fragment(metric) for metric in metrics]}
        return orjson.dumps({"resourceMetrics": [orjson.loads(to_json(group)) | {"scopeMetrics": [scope]}]})
    named = field(1, field(1, b"app"))
    return field(1, group.SerializeToString() + field(2, named + b"".join(field(2, metric) for metric in metrics)))


def _metric(name: str, type_: str, encoding: str, is_delta: bool, points: list[tuple[bytes, bytes]]) -> bytes:
    """Encode a Metric. Each point comes in two halves: its attributes, and the rest."""
    data = getattr(metrics_pb2.Metric(), type_)
    if hasattr(data, "aggregation_temporality"):
        data.aggregation_temporality = _DELTA if is_delta else _CUMULATIVE
    if type_ == "sum":
        data.is_monotonic = True
    if encoding == "json":
        joined = [orjson.Fragment(b"%b,%b" % (first[:-1], second[1:])) for first, second in points]
        content = orjson.loads(to_json(data)) | {"dataPoints": joined}
        return orjson.dumps({"name": name, METRIC_TYPES[type_].json_name: content})
    body = b"".join(field(1, first + second) for first, second in points)
    return field(1, name.encode()) + field(METRIC_TYPES[type_].number, body + data.SerializeToString())


def _new_point(type_: str, **fields: Any) -> Any:
    return getattr(metrics_pb2.Metric(), type_).data_points.add(**fields)


@lru_cache(1 << 16)
def _labelled(type_: str, encoding: str, series: int, shape: Shape) -> bytes:
    point = _new_point(type_)
    _put(point, _attributes(series, shape))
    return _encoded(point, encoding)


def _tracks(type_: str, kind: Kind, encoding: str, step: int, is_delta: bool) -> list[bytes]:
    time = (START + step) * 10**9
    start = time - 10**9 if is_delta else (START - 1) * 10**9
    if not kind.has_start:
        start = 0
    tracks = []
    for track in range(TRACKS):
        point = _new_point(type_, start_time_unix_nano=start, time_unix_nano=time, **_values(type_, kind, step, track))
        if kind.has_exemplars:
            trace, value = bytes.fromhex(samples.trace_id(step, track)), samples.gauge_of(step, track)
            point.exemplars.add(time_unix_nano=time, as_double=value, trace_id=trace, span_id=trace[8:])
        tracks.append(_encoded(point, encoding))
    return tracks


def _values(type_: str, kind: Kind, step: int, track: int) -> dict[str, Any]:
    value, gauge = samples.value_of(step, track), samples.gauge_of(step, track)
    match type_:
        case "gauge":
            return {"as_double": gauge}
        case "sum":
            return {"as_double": value}
        case "summary":
            quantiles = [{"quantile": quantile, "value": gauge * quantile} for quantile in samples.QUANTILES]
            return {"count": int(value), "sum": value, "quantile_values": quantiles}
        case "histogram":
            counts = samples.classic_buckets_of(step, track)
            return {"count": sum(counts), "sum": value, "bucket_counts": counts, "explicit_bounds": samples.BOUNDS}
        case _:
            counts = samples.buckets_of(step, track, kind.shape)
            positive = {"offset": kind.offset(track), "bucket_counts": counts}
            return {"count": sum(counts), "sum": value, "scale": samples.SCHEMA, "positive": positive}
