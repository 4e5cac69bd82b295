"""What only earlier releases' callers of the metrics server need."""

import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from sextant.compat.aliases import alias_members
from sextant.metrics.promql.evaluation.matrix import sparse_samples_in
from sextant.metrics.promql.evaluation.ranges import Range
from sextant.metrics.promql.values.annotations import Annotations
from sextant.metrics.promql.values.frames import Frame, Ints
from sextant.metrics.promql.values.samples import Samples
from sextant.metrics.promql.values.source import Guard, Limits
from sextant.metrics.tsdb.core.errors import Corruption
from sextant.metrics.tsdb.prometheus.indexfile import IndexedSeries, IndexReader
from sextant.metrics.tsdb.prometheus.parallel_bitstreams import PADDING, Int64Array, Numbers
from sextant.metrics.tsdb.prometheus.walfiles import read_segment, segments
from sextant.prometheus.discovery.dns_messages import Answer, MessageError, answer_of, make_query


def read_index(path: Path) -> Iterator[IndexedSeries]:
    """Yield the series of a version 1 or 2 index, in order.

    Raises:
        CorruptionError: the file is not an index, or is corrupt.

    """
    index = IndexReader(path)
    for ref, _, _ in index.scan():
        yield index.series(ref)


def parse_answer(data: bytes, number: int) -> Answer:
    """Parse the response to the query with the id ``number``.

    Raises:
        MessageError: it is malformed, or answers another query.

    """
    import dns.message  # noqa: PLC0415

    try:
        response = dns.message.from_wire(data, one_rr_per_rrset=True, ignore_trailing=True)
    except dns.exception.DNSException as error:
        raise MessageError(str(error)) from error
    if response.id != number or not response.flags & dns.flags.QR:
        raise MessageError("not an answer to this question")
    return answer_of(response)


def question(number: int, name: str, type_: str) -> bytes:
    """Return a recursive DNS query in wire format, with the message id ``number``."""
    query = make_query(name, type_)
    query.id = number
    return query.to_wire()


def samples_in(batches: Iterable[Samples], windows: Range, notes: Annotations) -> tuple[Frame, Ints]:
    """Return the raw samples of a range vector in an instant query, as a matrix and the timestamps of its columns."""
    frame, times = sparse_samples_in(batches, windows, notes, Guard(Limits()))
    return frame.dense(), times


def read_records(directory: Path, report: Callable[[Corruption], None]) -> Iterator[bytes]:
    """Yield the records of a Prometheus WAL, starting with its newest checkpoint.

    Corrupt records are reported and skipped.
    """
    for path in segments(directory):
        yield from read_segment(path, report)


def padded(data: bytes | memoryview) -> NDArray[np.uint8]:
    """Return a copy of bit stream data with zero bytes appended, so that 64-bit reads may run past its end."""
    return np.frombuffer(b"".join((data, bytes(PADDING))), np.uint8)


class ParallelBitWriter:
    """Collects bit fields for many streams and packs them. Each stream's fields must be added in order."""

    def __init__(self, streams: int) -> None:
        self._stream_count = streams
        self._parts: list[tuple[Int64Array, Numbers, NDArray[np.int64]]] = []

    def put(self, stream_indexes: Int64Array, values: Numbers, bits: NDArray[np.int64] | int) -> None:
        """Append the lowest ``bits`` bits (at most 64) of each value to its stream."""
        self._parts.append(
            (stream_indexes, values.astype(np.uint64), np.broadcast_to(np.asarray(bits, np.int64), len(stream_indexes)))
        )

    def pack(self) -> tuple[bytes, Int64Array]:
        """Return the concatenated byte-aligned streams and their end offsets."""
        stream_indexes = np.concatenate([part for part, _, _ in self._parts])
        order = np.argsort(stream_indexes, kind="stable")
        values = np.concatenate([part for _, part, _ in self._parts])[order]
        bits = np.concatenate([part for _, _, part in self._parts])[order]
        stream_of = stream_indexes[order]
        stream_bits = np.bincount(stream_of, bits, self._stream_count).astype(np.int64)
        ends = np.cumsum((stream_bits + 7) // 8)
        # A field starts after the earlier fields of its stream, and each stream starts at a byte boundary.
        bits_before = np.cumsum(bits) - bits
        first_fields = np.searchsorted(stream_of, np.arange(self._stream_count))
        stream_starts = (ends - (stream_bits + 7) // 8) * 8
        bit_offsets = (
            bits_before
            - bits_before[np.minimum(first_fields, len(bits_before) - 1)][stream_of]
            + stream_starts[stream_of]
        )
        words = np.zeros(int(ends[-1]) // 8 + 2, np.uint64)
        aligned = np.where(bits > 0, values << ((64 - bits) & 63).astype(np.uint64), np.uint64(0))
        shift = (bit_offsets & 63).astype(np.uint64)
        _or_into_words(words, bit_offsets >> 6, aligned >> shift)
        _or_into_words(
            words, (bit_offsets >> 6) + 1, np.where(shift > 0, aligned << ((np.uint64(64) - shift) & np.uint64(63)), 0)
        )
        return words.astype(">u8").tobytes()[: int(ends[-1])], ends


def _or_into_words(words: Numbers, word_indexes: Int64Array, parts: Numbers) -> None:
    """OR ``parts`` into the words at the sorted indexes ``word_indexes``."""
    first = np.flatnonzero(np.append(True, word_indexes[1:] != word_indexes[:-1]))
    words[word_indexes[first]] |= np.bitwise_or.reduceat(parts, first)


alias_members(sys.modules[__name__])  # the import hook leaves this package out
