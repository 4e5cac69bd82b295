"""Encoding and decoding of the two remote read response types: samples and streamed chunks."""

from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from itertools import pairwise
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.columns.columns import (
    HistogramColumns,
)
from sextant._shared.promlib.columns.keys import decode_keys, encode_key
from sextant._shared.promlib.columns.write_encoder import histogram_fields
from sextant._shared.promlib.model.labels import Labels, labels_of
from sextant._shared.promlib.prompb import V1
from sextant._shared.wire.proto import classes
from sextant._shared.wire.proto.codec import encode_varint, length_delimited
from sextant._systems.prometheus.model.arrays import marked_cells
from sextant._systems.prometheus.model.label_keys import sort_key
from sextant._systems.prometheus.model.samples import ABSENT, SeriesGroup, is_absent
from sextant._systems.prometheus.model.sorting import sorted_steps
from sextant._systems.prometheus.remote import chunk_encoder
from sextant._systems.prometheus.remote.chunked import frame, frames
from sextant._systems.prometheus.remote.requests.decoding import decode_request
from sextant._systems.prometheus.remote.rows import Row, grouped
from sextant._systems.prometheus.remote.write_request import LATEST_TIME, TIME_WIDTH
from sextant._systems.prometheus.tsdb.prometheus.chunks import Samples, decode_chunks

SAMPLES: Final = 0
STREAMED_CHUNKS: Final = 1
CHUNK_SAMPLES: Final = chunk_encoder.CHUNK_SAMPLES
LARGEST_FRAME: Final = 1 << 20
"""Target frame size in bytes. A single chunk may exceed it."""
_WIDEST_TIME: Final = 10
_CACHED_HEADERS: Final = 4096
"""How many chunk headers one response remembers."""
_CELLS_AT_ONCE: Final = 1 << 14
_RESPONSE: Final = classes.messages("sextant.remote_read", "Response: 1 results *bytes")["Response"]

Chunk = chunk_encoder.Chunk


class TooManySamplesError(ValueError):
    """A remote read response would exceed the sample limit."""


def _with(labels: Labels, external: Mapping[str, str]) -> Labels:
    return labels_of({**external, **dict(labels)}) if external else labels


def encode_result(groups: Iterable[SeriesGroup], external: Mapping[str, str], max_samples: int) -> bytes:
    """Encode all samples as a remote read ``prometheus.QueryResult``, adding the ``external`` labels to each series.

    Raises:
        TooManySamplesError: there are more than ``max_samples`` samples.

    """
    pieces: list[bytes] = []
    count = 0
    for group in groups:
        count += int((~is_absent(group.values)).sum()) + sum(map(len, group.histograms.values()))
        if count > max_samples:
            raise TooManySamplesError(f"exceeded sample limit ({max_samples})")
        for place, (labels, samples) in enumerate(zip(group.labels, _encoded_floats(group), strict=True)):
            series = encode_key(_with(labels, external)) + samples
            if place in group.histograms:
                histograms = HistogramColumns.of(group.histograms[place])
                series += histogram_fields(histograms.packed, group.times[histograms.places].tolist())
            pieces.append(length_delimited(b"\x0a", series))
    return b"".join(pieces)


def _encoded_floats(group: SeriesGroup) -> Iterator[bytes]:
    """Yield the ``Sample`` messages of each series. Short series are encoded many at a time."""
    template = _records(group.times)
    width = template.shape[1]
    rows_at_once = max(_CELLS_AT_ONCE // max(len(group.times), 1), 1)
    for first in range(0, len(group.labels), rows_at_once):
        values = np.ascontiguousarray(group.values[first : first + rows_at_once], "<f8")
        is_present = ~is_absent(values)
        records = template.take(marked_cells(is_present)[1], axis=0)
        records[:, 3:11].view("<f8")[:, 0] = values[is_present]
        data = records.tobytes()
        for start, end in pairwise([0, *(is_present.sum(axis=1).cumsum() * width).tolist()]):
            yield data[start:end]


def _records(times: NDArray[np.int64]) -> NDArray[np.uint8]:
    """Encode a protobuf ``Sample`` message for each timestamp, with a placeholder for the value."""
    is_usual = not len(times) or (times[0] >= 0 and times[-1] < LATEST_TIME)
    width = TIME_WIDTH if is_usual else _WIDEST_TIME
    shifts = (np.arange(width) * 7).astype(np.uint64)
    numbers = (times.astype(np.uint64)[:, None] >> shifts) & np.uint64(0x7F)
    numbers[:, :-1] |= np.uint64(0x80)
    records = np.empty((len(times), 12 + width), np.uint8)
    records[:, :3] = (0x12, 10 + width, 0x09)
    records[:, 11] = 0x10
    records[:, 12:] = numbers
    return records


def chunks_of(group: SeriesGroup) -> list[list[Chunk]]:
    """Encode each series of a group as Prometheus chunks, in time order."""
    return [chunks.copy() for _, chunks in chunk_encoder.chunked_series([group])]


def stream(groups: Iterable[SeriesGroup], external: Mapping[str, str], query: int) -> Iterator[bytes]:
    """Yield the frames of a streamed remote read response, with the series sorted as the protocol requires.

    The ``external`` labels are added to each series, and ``query`` is the query's index in the request. Only compressed
    samples are buffered.
    """
    yield from filter(None, sorted_frames(encode_series(groups, external), query))


def encode_series(groups: Iterable[SeriesGroup], external: Mapping[str, str]) -> dict[str, tuple[bytes, ...]]:
    """Encode each series as a ``prometheus.ChunkedSeries`` for each of its frames. The keys sort as the labels do."""
    chunk_header = lru_cache(_CACHED_HEADERS)(_chunk_header)
    found: dict[str, tuple[bytes, ...]] = {}
    for stored_labels, chunks in chunk_encoder.chunked_series(groups):
        labels = _with(stored_labels, external)
        encoded_labels = encode_key(labels)
        messages, fields, size = [], [encoded_labels], 0
        for begin, end, encoding, data in chunks:
            if size >= LARGEST_FRAME:
                messages.append(b"".join(fields))
                fields, size = [encoded_labels], 0
            fields += (chunk_header(begin, end, encoding, len(data)), data)
            size += len(data)
        if chunks:
            messages.append(b"".join(fields))
            key = sort_key(labels)  # external labels can make two series equal
            found[key] = found.get(key, ()) + tuple(messages)
    return found


def _chunk_header(begin: int, end: int, encoding: int, size: int) -> bytes:
    """Encode an item of ``ChunkedSeries.chunks`` up to the ``size`` bytes of its data."""
    fields: bytes = V1["Chunk"](min_time_ms=begin, max_time_ms=end, type=encoding).SerializeToString()
    fields += b"\x22" + encode_varint(size)
    return b"\x12" + encode_varint(len(fields) + size) + fields


def sorted_frames(series: dict[str, tuple[bytes, ...]], query: int) -> Iterator[bytes]:
    """Consume the result of ``encode_series``. Yield its frames, and an empty string after each step of sorting."""
    query_index = V1["ChunkedReadResponse"](query_index=query).SerializeToString()
    for keys in sorted_steps(series):
        yield b""
        for key in keys:
            for message in series.pop(key):
                yield frame(length_delimited(b"\x0a", message) + query_index)


def read_result(data: bytes) -> list[SeriesGroup]:
    """Decode the single result of a ``prometheus.ReadResponse``.

    Raises:
        ValueError: there is not exactly one result, or a series or a histogram is invalid.
        DecodeError: the message is malformed.

    """
    response = _RESPONSE.FromString(data)
    if len(response.results) != 1:
        raise ValueError(f"responses: want 1, got {len(response.results)}")
    # A QueryResult has the form of a WriteRequest.
    keyed, _, _, problems, _ = decode_request(response.results[0], is_second=False, needs_names=False)
    if problems:
        raise ValueError(problems[0])
    numbers = {key: number for number, key in enumerate(dict.fromkeys(keyed.keys))}
    refs = np.fromiter(map(numbers.__getitem__, keyed.keys), np.int32, len(keyed.keys))
    samples = Samples(refs, keyed.times, keyed.values, keyed.histograms)
    return _grouped(decode_keys(list(numbers)), samples, np.arange(len(refs)))


def read_stream(data: bytes, largest_frame: int, start: int, end: int) -> list[SeriesGroup]:
    """Decode a streamed remote read response, keeping only the samples from ``start`` to ``end``.

    Raises:
        ValueError: a frame or a chunk is corrupt.
        DecodeError: a frame is not a ``ChunkedReadResponse``.

    """
    numbers: dict[Labels, int] = {}
    chunks: list[tuple[int, int, memoryview]] = []
    for piece in frames(data, largest_frame):
        for series in V1["ChunkedReadResponse"].FromString(piece).chunked_series:
            number = numbers.setdefault(_labels(series), len(numbers))
            chunks += [(number, chunk.type, memoryview(chunk.data)) for chunk in series.chunks]
    samples = decode_chunks(chunks)
    return _grouped(list(numbers), samples, np.flatnonzero((samples.times >= start) & (samples.times <= end)))


def _grouped(series: list[Labels], samples: Samples, kept: NDArray[np.intp]) -> list[SeriesGroup]:
    """Group the samples at ``kept``, whose refs index ``series``. Of those with one timestamp, the first wins."""
    histograms = HistogramColumns.of(samples.histograms)
    values = samples.values.copy()
    values[histograms.places] = ABSENT
    order = kept[np.argsort(samples.refs[kept], kind="stable")]
    edges = np.searchsorted(samples.refs[order], np.arange(len(series) + 1))
    rows: dict[Labels, Row] = {}
    for number, labels in enumerate(series):
        own = order[edges[number] : edges[number + 1]]
        times = samples.times[own]
        if (times[1:] <= times[:-1]).any():
            times, first = np.unique(times, return_index=True)
            own = own[first]
        found = histograms.among(own)
        rows[labels] = Row(times, values[own], HistogramColumns(times[found.places], found.packed))
    return grouped(rows)


def _labels(series: Any) -> Labels:
    return labels_of((label.name, label.value) for label in series.labels)
