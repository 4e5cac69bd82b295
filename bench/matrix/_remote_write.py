"""Requests of remote write 1.0 and 2.0."""

import itertools
from collections.abc import Sequence
from functools import lru_cache
from typing import Any

from bench.matrix import _samples as samples
from bench.matrix._samples import START, TRACKS, Kind, field
from bench.matrix._shapes import Shape
from sextant._shared.promlib.prompb import V1, V2
from sextant._shared.wire.proto.codec import encode_varint
from sextant._systems.prometheus.remote.compression import pack

VERSIONS = {"1.0": "prometheus.WriteRequest", "2.0": "io.prometheus.write.v2.Request"}
_CUSTOM_BUCKETS = -53
_COUNTER, _HISTOGRAM = 1, 3
_FIRST_SYMBOLS = ("", "trace_id", "Requests that were served.")


def headers(version: str) -> dict[str, str]:
    return {"content-encoding": "snappy", "content-type": f"application/x-protobuf;proto={VERSIONS[version]}"}


def request(version: str, job: str, kind: Kind, count: int, steps: Sequence[int]) -> bytes:
    """Encode a sample of each series for each of ``steps``. As with real senders, the order of series varies."""
    series = samples.series_at(steps[0], count, kind)
    first = steps[0] * 37 % count
    series = series[first:] + series[:first]
    tracks = [b"".join(sample(version, kind, step, track) for step in steps) for track in range(TRACKS)]
    if version == "1.0":
        return pack(b"".join(field(1, _encoded_labels(job, one, kind.shape) + tracks[one % TRACKS]) for one in series))
    texts = [_label_texts(job, one, kind.shape) for one in series]
    traces = [samples.trace_id(steps[0], track) for track in range(TRACKS) if kind.has_exemplars]
    symbols = dict.fromkeys(itertools.chain(_FIRST_SYMBOLS, traces, *texts))
    references = {symbol: encode_varint(number) for number, symbol in enumerate(symbols)}
    metadata = {"type": _COUNTER if kind.type == "counter" else _HISTOGRAM, "help_ref": 2}
    end = V2["TimeSeries"](metadata=metadata).SerializeToString()
    body = b"".join(
        field(5, field(1, b"".join(map(references.__getitem__, own))) + tracks[one % TRACKS] + end)
        for one, own in zip(series, texts, strict=True)
    )
    return pack(V2["Request"](symbols=symbols).SerializeToString() + body)


def encode_labels(labels: dict[str, str]) -> bytes:
    pairs = sorted(labels.items())
    return b"".join(field(1, field(1, name.encode()) + field(2, value.encode())) for name, value in pairs)


def _labels(job: str, series: int, shape: Shape) -> dict[str, str]:
    return samples.labels_of(series, shape) | {"__name__": f"requests_{series % samples.METRICS}", "job": job}


@lru_cache(1 << 16)
def _encoded_labels(job: str, series: int, shape: Shape) -> bytes:
    return encode_labels(_labels(job, series, shape))


@lru_cache(1 << 16)
def _label_texts(job: str, series: int, shape: Shape) -> tuple[str, ...]:
    return tuple(itertools.chain(*sorted(_labels(job, series, shape).items())))


def sample(version: str, kind: Kind, step: int, track: int, reset_at: int = 0) -> bytes:
    """Encode a TimeSeries without labels. The values start anew at the step ``reset_at``."""
    time = (START + step) * 1000
    age = step - reset_at if step >= reset_at else step
    series = (V1 if version == "1.0" else V2)["TimeSeries"]()
    if kind.type == "counter":
        series.samples.add(value=samples.value_of(age, track), timestamp=time)
    else:
        series.histograms.add(**_histogram(kind, age, track), timestamp=time)
    if kind.has_exemplars:
        exemplar = series.exemplars.add(value=samples.gauge_of(step, track), timestamp=time)
        if version == "1.0":
            exemplar.labels.add(name="trace_id", value=samples.trace_id(step, track))
        else:
            exemplar.labels_refs.extend((1, len(_FIRST_SYMBOLS) + track))
    return bytes(series.SerializeToString())


def _histogram(kind: Kind, step: int, track: int) -> dict[str, Any]:
    fields: dict[str, Any]
    if kind.type == "native-custom":
        counts, offset = samples.classic_buckets_of(step, track), 0
        fields = {"schema": _CUSTOM_BUCKETS, "custom_values": samples.BOUNDS}
    else:
        counts, offset = samples.buckets_of(step, track, kind.shape), kind.offset(track)
        fields = {"schema": samples.SCHEMA, "zero_threshold": 2.0**-128}
    fields |= {"sum": samples.value_of(step, track), "positive_spans": [{"offset": offset, "length": len(counts)}]}
    if kind.type == "native-float":
        return fields | {"count_float": sum(counts) / 4, "positive_counts": [count / 4 for count in counts]}
    return fields | {"count_int": sum(counts), "positive_deltas": samples.deltas(counts)}
