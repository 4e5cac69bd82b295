"""Decodes the servers' outputs into plain values, and compares them.

Decoding removes what a protocol leaves open: the order of series and attributes, the division into requests and
chunks, how empty buckets and default values are written, whether a histogram's counts are integers or floats, and
exact repetitions of a sample in remote write.
"""

import itertools
import math
import re
from base64 import b64encode
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from dataclasses import fields
from typing import Any

import orjson
from google.protobuf import json_format
from google.protobuf.message import Message

from sextant._shared.promlib.prompb import V1, V2
from sextant._shared.promlib.textparse.protobuf import MESSAGES
from sextant._shared.wire.proto.codec import read_varint
from sextant._systems.collector.pdata.payload import MESSAGE_TYPES
from sextant._systems.collector.pdata.signal import Signal
from sextant._systems.prometheus.remote.chunked import frames
from sextant._systems.prometheus.remote.compression import unpack
from sextant._systems.prometheus.tsdb.prometheus.chunks import decode_chunks

Output = dict[str, list[Any]]
"""The samples of each series, or the items with the same identity."""
TOLERANCE = 1e-9
_LARGEST = 1 << 30
_LINE = re.compile(r"([^{ ]+)(?:\{(.*?)\})? (.*)")
_HEX_ID = re.compile(rb'("(?:traceId|spanId|parentSpanId)": ?")(\w*)')
_NESTING = {
    Signal.TRACES: ("resource_spans", "scope_spans", "spans"),
    Signal.LOGS: ("resource_logs", "scope_logs", "log_records"),
    Signal.METRICS: ("resource_metrics", "scope_metrics", "metrics"),
}


def difference(ours: Any, theirs: Any) -> str:
    """Describe the first difference, or return "". Floats, also in strings, may differ by rounding."""
    if ours == theirs:
        return ""
    if isinstance(ours, dict) and isinstance(theirs, dict):
        if ours.keys() != theirs.keys():
            extra, missing = min(ours.keys() - theirs, default=None), min(theirs.keys() - ours, default=None)
            return f"only ours has {extra}, only the original {missing}"
        places: Iterable[Any] = ours
    elif isinstance(ours, list) and isinstance(theirs, list):
        if len(ours) != len(theirs):
            return f"{len(ours)} entries, and the original has {len(theirs)}"
        places = range(len(ours))
    else:
        return "" if _is_close(ours, theirs) else f"{ours!r:.200}, and the original has {theirs!r:.200}"
    return next((f"{place}: {found}" for place in places if (found := difference(ours[place], theirs[place]))), "")


def _is_close(ours: Any, theirs: Any) -> bool:
    if type(ours) is not type(theirs) or not isinstance(ours, str | float):
        return False
    try:
        left, right = float(ours), float(theirs)
    except ValueError:
        return False
    # Two times in seconds are within the tolerance of each other, so large numbers get a narrower one.
    relative = TOLERANCE if abs(right) < 1e9 else 1e-13
    return math.isclose(left, right, rel_tol=relative, abs_tol=1e-12) or (math.isnan(left) and math.isnan(right))


def compared(outputs: Iterable[Any]) -> str:
    """Return the difference of two outputs, which must not be empty: that would prove nothing."""
    ours, theirs = outputs
    return difference(ours, theirs) if theirs else "the original's output is empty"


def _key(labels: Iterable[tuple[str, Any]]) -> str:
    return ",".join(f"{name}={value!r}" for name, value in sorted(labels))


def plain(message: Any, ignored: Collection[str] = ()) -> dict[str, Any]:
    """Convert a protobuf message, without empty fields. Attributes become a dictionary."""
    found: dict[str, Any] = {}
    for descriptor, value in message.ListFields():
        name, type_ = descriptor.name, descriptor.message_type
        if name in ignored:
            continue
        if type_ is not None and type_.name == "Buckets":
            converted: Any = {index: count for index, count in enumerate(value.bucket_counts, value.offset) if count}
        elif isinstance(value, Message):
            converted = plain(value, ignored)
        elif type_ is None:
            converted = value if isinstance(value, str | bytes | int | float) else list(value)
        elif type_.name == "KeyValue":
            converted = {pair.key: plain(pair.value) for pair in value if pair.key not in ignored}
        elif type_.name == "LabelPair":
            converted = _key((pair.name, pair.value) for pair in value)
        else:
            converted = [plain(one, ignored) for one in value]
        if converted or descriptor.containing_oneof:
            found[name] = converted
    return found


def of_query(body: bytes) -> Output:
    found: Output = defaultdict(list)
    data = orjson.loads(body)["data"]
    if data["resultType"] == "scalar":
        return {"": [data["result"]]}
    for series in data["result"]:
        points = found[_key(series["metric"].items())]
        points += [series[name] for name in ("value", "histogram") if name in series]
        points += [*series.get("values", ()), *series.get("histograms", ())]
    return found


def of_exemplars(body: bytes) -> Output:
    return {f"exemplars of {_key(one['seriesLabels'].items())}": one["exemplars"] for one in orjson.loads(body)["data"]}


def of_list(body: bytes) -> list[str]:
    """Decode a list of names or of label sets."""
    return sorted(one if isinstance(one, str) else _key(one.items()) for one in orjson.loads(body)["data"])


def of_text_page(body: bytes) -> Output:
    found: Output = defaultdict(list)
    for line in body.decode().splitlines():
        if not line.startswith("#") and (parts := _LINE.fullmatch(line)):
            name, labels, rest = parts.groups("")
            words = [sorted(word.strip("{}").split(",")) for word in rest.split()]  # an exemplar has labels too
            found[f"{name}{sorted(labels.split(','))}"].append(words)
        else:
            found[line.rstrip()].append(None)
    return found


def of_protobuf_page(body: bytes) -> Output:
    found: Output = defaultdict(list)
    end = 0
    while end < len(body):
        size, start = read_varint(body, end)
        end = start + size
        family = MESSAGES["MetricFamily"].FromString(body[start:end])
        for metric in map(plain, family.metric):
            _index_buckets(metric.get("histogram", {}), "")
            found[f"{family.name} {family.type} {metric.pop('label', '')}"].append(metric)
    return found


def _index_buckets(histogram: dict[str, Any], plural: str) -> None:
    """Replace spans and deltas by the count of each bucket that is not empty. Remote write's names are plurals."""
    for sign in ("positive", "negative"):
        indexes: list[int] = []
        end = 0
        for span in histogram.pop(f"{sign}_span{plural}", ()):
            start = end + span.get("offset", 0)
            end = start + span.get("length", 0)
            indexes += range(start, end)
        whole = itertools.accumulate(histogram.pop(f"{sign}_delta{plural}", ()))
        counts = histogram.pop(f"{sign}_count{plural}", whole)
        histogram[sign] = {index: count for index, count in zip(indexes, counts, strict=True) if count}


def _points(series: Any) -> Iterator[list[Any]]:
    """Yield a TimeSeries' times and values, without staleness markers. A reset hint depends on where chunks end."""
    yield from ([one.timestamp, one.value] for one in series.samples if not math.isnan(one.value))
    for one in series.histograms:
        if not math.isnan(one.sum):
            given = plain(one, ("timestamp", "reset_hint"))
            histogram = {name.removesuffix("_int").removesuffix("_float"): value for name, value in given.items()}
            histogram.setdefault("zero_threshold", 0.0)  # the exporter sends 0 as 1e-128, within the tolerance
            _index_buckets(histogram, "s")
            yield [one.timestamp, histogram]


def _labels_key(owner: Any, symbols: list[str] | None = None) -> str:
    if symbols is None:
        return _key((label.name, label.value) for label in owner.labels)
    texts = [symbols[reference] for reference in owner.labels_refs]
    return _key(zip(texts[::2], texts[1::2], strict=True))


def of_remote_write(version: str, bodies: Iterable[bytes], having: str = "") -> Output:
    """Decode the series that have the label value ``having``, or all."""
    found: Output = defaultdict(list)
    for body in bodies:
        message = (V1["WriteRequest"] if version == "1.0" else V2["Request"]).FromString(unpack(body, _LARGEST))
        symbols = None if version == "1.0" else list(message.symbols)
        chosen = message.timeseries
        if having and symbols is None:
            chosen = [series for series in chosen if having.encode() in series.SerializeToString()]
        elif having and symbols:
            references = {number for number, symbol in enumerate(symbols) if symbol == having}
            chosen = [series for series in chosen if not references.isdisjoint(series.labels_refs[1::2])]
        for series in chosen:
            key = _labels_key(series, symbols)
            found[key] += _points(series)
            for one in series.exemplars:
                found[f"exemplars of {key}"].append([one.timestamp, [one.value, _labels_key(one, symbols)]])
    for points in found.values():
        points.sort(key=lambda point: point[0])
    return {key: [point for point, _ in itertools.groupby(points)] for key, points in found.items() if points}


def of_read_samples(body: bytes) -> Output:
    (result,) = V1["ReadResponse"].FromString(unpack(body, _LARGEST)).results
    return {_labels_key(series): list(_points(series)) for series in result.timeseries}


def of_read_chunks(body: bytes) -> Output:
    found: Output = defaultdict(list)
    for frame in frames(body, _LARGEST):
        for series in V1["ChunkedReadResponse"].FromString(frame).chunked_series:
            decoded = decode_chunks([(0, chunk.type, memoryview(chunk.data)) for chunk in series.chunks])
            values = decoded.values.tolist()
            for place, one in decoded.histograms.items():
                values[place] = {
                    part.name: getattr(one, part.name) for part in fields(one) if part.name != "reset_hint"
                }
            found[_labels_key(series)] += map(list, sorted(zip(decoded.times.tolist(), values, strict=True)))
    return found


def _otlp_message(signal: Signal, body: bytes) -> Any:
    if not body.startswith(b"{"):
        return MESSAGE_TYPES[signal].FromString(body)
    usual = _HEX_ID.sub(lambda found: found[1] + b64encode(bytes.fromhex(found[2].decode())), body)
    return json_format.Parse(usual, MESSAGE_TYPES[signal]())


def _text(value: Any) -> str:
    return orjson.dumps(value, default=bytes.hex, option=orjson.OPT_SORT_KEYS).decode()


def _otlp_items(signal: Signal, body: bytes, ignored: Collection[str]) -> Iterator[tuple[str, Any]]:
    """Yield each span, log record or data point, after a description of all that encloses it."""
    resources, scopes, items = _NESTING[signal]
    outer = {*ignored, scopes, items, "data_points"}
    for resource in getattr(_otlp_message(signal, body), resources):
        for scope in getattr(resource, scopes):
            origin = _text([plain(resource, outer), plain(scope, outer)])
            for item in getattr(scope, items):
                if signal is Signal.METRICS:
                    metric = _text(plain(item, outer)) + origin
                    yield from ((metric, point) for point in getattr(item, item.WhichOneof("data")).data_points)
                else:
                    yield origin, item


def of_otlp(signal: Signal, bodies: Iterable[bytes], ignored: Collection[str] = (), having: str = "") -> Output:
    """Decode the items that contain the text ``having``, without the fields and attributes in ``ignored``."""
    found: Output = defaultdict(list)
    for body in bodies:
        for origin, message in _otlp_items(signal, body, ignored):
            if having.encode() in message.SerializeToString():
                item = plain(message, ignored)
                identity = [item.get("trace_id"), item.get("span_id")] if "trace_id" in item else item.get("attributes")
                found[_text(identity) + origin].append(item)
    return found
