"""Remote write requests and WAL records with an object for each sample, as earlier releases had them."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

import msgspec

from sextant.metrics.remote._requests.decoding import ReceivedBatch, decode_request
from sextant.metrics.remote.write_handler import DecodedRequest
from sextant.metrics.tsdb.wal.records import Kind
from sextant.prometheus._columns.columns import NO_EXEMPLARS, unpack_exemplar
from sextant.prometheus._columns.keys import decode_key
from sextant.prometheus.model.batch import Exemplar
from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import Labels

LONG_COLUMNAR_BODY: Final = 4 * 1024 * 1024


def read_v1(body: bytes) -> DecodedRequest:
    return _as_objects(decode_request(bytes(body), is_second=False))


def read_v2(body: bytes) -> DecodedRequest:
    return _as_objects(decode_request(bytes(body), is_second=True))


def _as_objects(received: ReceivedBatch) -> DecodedRequest:
    keyed = received.samples
    exemplars = {decode_key(key): list(map(unpack_exemplar, own)) for key, own in received.lone_exemplars.items()}
    for place, found in keyed.exemplars.items():
        exemplars.setdefault(decode_key(keyed.keys[place]), []).extend(found)
    samples = replace(keyed, exemplars=NO_EXEMPLARS).decoded()
    return DecodedRequest(samples, exemplars, dict(keyed.metadata), received.problems)


def exemplars_record(exemplars: Sequence[tuple[Labels, Exemplar]]) -> bytes:
    return msgspec.msgpack.encode(
        (Kind.EXEMPLARS, [(series, exemplar.labels, exemplar.value, exemplar.time) for series, exemplar in exemplars])
    )


def plain_histograms(histograms: Mapping[int, Histogram]) -> dict[int, tuple[Any, ...]]:
    return {
        index: (
            histogram.schema,
            histogram.count,
            histogram.sum,
            histogram.zero_threshold,
            histogram.zero_count,
            dict(histogram.positive),
            dict(histogram.negative),
            histogram.custom_values,
            int(histogram.reset_hint),
        )
        for index, histogram in histograms.items()
    }
