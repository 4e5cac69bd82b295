"""Requests of remote write 1.0 and 2.0."""

import itertools
from collections.abc import Sequence
from functools import lru_cache
from typing import Any

from bench.matrix import _samples as samples
from bench.matrix._samples import START, TRACKS, Shape, field
from sextant._shared.promlib.prompb import V1, V2
from sextant._shared.wire.proto.codec import encode_varint
from sextant._systems.prometheus.remote.compression import pack

VERSIONS = {"1.0": "prometheus.WriteRequest", "2.0": "io.prometheus.write.v2.Request"}
_CUSTOM_BUCKETS = -53
_COUNTER, _HISTOGRAM = 1, 3
_FIRST_SYMBOLS = ("", "trace_id", "Requests that were served.")


def headers(version: str) -> dict[str, str]:
    return {"content-encoding": "snappy", "content-type": f"application/x-protobuf;proto={VERSIONS[version]}"}


def request(version: str, job: str, shape: Shape, count: int, steps: Sequence[int]) -> bytes:
    """Encode a sample of each series for each of ``steps``. As with real senders, the order of series varies."""
    series = samples.series_at(steps[0], count, shape)
    first = steps[0] * 37 % count
    series = series[first:] + series[:first]
    tracks = [b"".join(sample(version, shape, step, track) for step in steps) for track in range(TRACKS)]
    if version == "1.0":
        return pack(b"".join(field(1, _encoded_labels(job, one) + tracks[one % TRACKS]) for one in series))
    texts = [_label_texts(job, one) for one in series]
    traces = [samples.trace_id(steps[0], track) for track in range(TRACKS) if shape.has_exemplars]
    symbols = dict.fromkeys(itertools.chain(_FIRST_SYMBOLS, traces, *texts))
    references = {symbol: encode_varint(number) for number, symbol in enumerate(symbols)}
    metadata = {"type": _COUNTER if shape.type == "counter" else _HISTOGRAM, "help_ref": 2}
    end = V2["TimeSeries"](metadata=metadata).SerializeToString()
    body = b"".join(
        field(5, field(1, b"".join(map(references.__getitem__, own))) + tracks[one % TRACKS] + end)
        for one, own in zip(series, texts, strict=True)
    )
    return pack(V2["Request"](symbols=symbols).SerializeToString() + body)


def encode_labels(labels: dict[str, str]) -> bytes:
    pairs = sorted(labels.items())
    return b"".join(field(1, field(1, name.encode()) + field(2, value.encode())) for name, value in pairs)


def _labels(job: str, series: int) -> dict[str, str]:
    return samples.labels_of(series) | {"__name__": f"requests_{series % samples.METRICS}", "job": job}


@lru_cache(1 << 16)
def _encoded_labels(job: str, series: int) -> bytes:
    return encode_labels(_labels(job, series))


@lru_cache(1 << 16)
def _label_texts(job: str, series: int) -> tuple[str, ...]:
    return tuple(itertools.chain(*sorted(_labels(job, series).items())))


def sample(version: str, shape: Shape, step: int, track: int, reset_at: int = 0) -> bytes:
    """Encode a TimeSeries without labels. The values start anew at the step ``reset_at``."""
    time = (START + step) * 1000
    age = step - reset_at if step >= reset_at else step
    series = (V1 if version == "1.0" else V2)["TimeSeries"]()
    if shape.type == "counter":
        series.samples.add(value=samples.value_of(age, track), timestamp=time)
    else:
        series.histograms.add(**_histogram(shape, age, track), timestamp=time)
    if shape.has_exemplars:
        exemplar = series.exemplars.add(value=samples.gauge_of(step, track), timestamp=time)
        if version == "1.0":
            exemplar.labels.add(name="trace_id", value=samples.trace_id(step, track))
        else:
            exemplar.labels_refs.extend((1, len(_FIRST_SYMBOLS) + track))
    return bytes(series.SerializeToString())


def _histogram(shape: Shape, step: int, track: int) -> dict[str, Any]:
    fields: dict[str, Any]
    if shape.type == "native-custom":
        counts, offset = samples.classic_buckets_of(step, track), 0
        fields = {"schema": _CUSTOM_BUCKETS, "custom_values": samples.BOUNDS}
    else:
        counts, offset = samples.buckets_of(step, track), shape.offset(track)
        fields = {"schema": samples.SCHEMA, "zero_threshold": 2.0**-128}
    fields |= {"sum": samples.value_of(step, track), "positive_spans": [{"offset": offset, "length": len(counts)}]}
    if shape.type == "native-float":
        return fields | {"count_float": sum(counts) / 4, "positive_counts": [count / 4 for count in counts]}
    return fields | {"count_int": sum(counts), "positive_deltas": samples.deltas(counts)}
