"""WAL records: MessagePack arrays whose first item is the record type."""

from collections.abc import Mapping
from enum import IntEnum
from typing import Any, Final

import msgspec
import numpy as np
from cramjam import lz4
from numpy.typing import NDArray

from sextant._shared.promlib.columns.columns import HistogramColumns
from sextant._shared.promlib.model.batch import Exemplar, Metadata
from sextant._shared.promlib.model.histogram import CounterResetHint, Histogram
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.tsdb.core.series_set import Times, Values
from sextant._systems.prometheus.tsdb.core.shapes import Refs
from sextant._systems.prometheus.tsdb.head.index import NewSeries
from sextant._systems.prometheus.tsdb.packed.messagepack import exemplars_value, histograms_value


class Kind(IntEnum):
    """The WAL record type."""

    SERIES = 1
    PANEL = 2
    COLUMNS = 3
    ROW = 4
    SAMPLES = 5
    DELETION = 6
    METADATA = 7
    EXEMPLARS = 8


_encode: Final = msgspec.msgpack.Encoder().encode
decode: Final = msgspec.msgpack.Decoder().decode


def pack_numbers(numbers: NDArray[Any]) -> bytes:
    """Byte-shuffle an array and compress it with LZ4."""
    size = numbers.itemsize
    bytewise = numbers.view(np.uint8).reshape(-1, size).T.tobytes()
    return bytes(lz4.compress_block(bytewise, store_size=False))


def unpack_numbers(data: bytes, count: int, dtype: type[np.generic]) -> NDArray[Any]:
    """Decode an LZ4-compressed, byte-shuffled array of ``count`` numbers of type ``dtype``.

    Raises:
        ValueError: ``data`` does not hold exactly ``count`` numbers.

    """
    size = np.dtype(dtype).itemsize
    if not count:
        return np.zeros(0, dtype)
    raw = np.frombuffer(bytes(lz4.decompress_block(data, output_len=count * size)), np.uint8)
    return np.ascontiguousarray(raw.reshape(size, count).T).view(dtype).reshape(count)


def series_record(addition: NewSeries) -> bytes:
    tables = [
        (names, len(refs), pack_numbers(rows.reshape(-1)), pack_numbers(refs)) for names, rows, refs in addition.tables
    ]
    return _encode((Kind.SERIES, addition.first_text, addition.texts, tables))


def read_series(first_text: int, texts: list[str], tables: list[Any]) -> NewSeries:
    return NewSeries(
        first_text,
        texts,
        [
            (
                tuple(names),
                unpack_numbers(rows, count * len(names), np.uint32).reshape(count, len(names)),
                unpack_numbers(refs, count, np.int32),
            )
            for names, count, rows, refs in tables
        ],
    )


def column_block_record(column_block: int, refs: Refs, *, is_new: bool) -> bytes:
    return _encode((Kind.PANEL if is_new else Kind.COLUMNS, column_block, len(refs), pack_numbers(refs)))


def row_record(
    column_block: int, number: int, time: int, values: Values, key: Values | None, histograms: Mapping[int, Histogram]
) -> bytes:
    """Encode one scrape of a target as a WAL record: row ``number`` of ``column_block``.

    The values are XORed with ``key``, an earlier scrape that was written in full. If ``key`` is None, they are written
    in full.
    """
    bits = values.view(np.uint64)
    packed = pack_numbers(bits if key is None else bits ^ key.view(np.uint64))
    return _encode((Kind.ROW, column_block, number, time, len(values), packed, _encoded_histograms(histograms)))


def samples_record(refs: Refs, times: Times, values: Values, histograms: Mapping[int, Histogram]) -> bytes:
    return _encode(
        (
            Kind.SAMPLES,
            len(refs),
            pack_numbers(refs),
            pack_numbers(times),
            pack_numbers(values),
            _encoded_histograms(histograms),
        )
    )


def deletion_record(refs: Refs, start: int, end: int) -> bytes:
    return _encode((Kind.DELETION, len(refs), pack_numbers(refs), start, end))


def metadata_record(metric: str, metadata: Metadata) -> bytes:
    return _encode((Kind.METADATA, metric, metadata.type, metadata.help, metadata.unit))


def packed_exemplars_record(keys: list[bytes], exemplars: list[bytes]) -> bytes:
    return _encode((Kind.EXEMPLARS, msgspec.Raw(exemplars_value(keys, exemplars))))


def read_exemplars(plain: list[Any]) -> list[tuple[Labels, Exemplar]]:
    return [(_labels(series), Exemplar(_labels(labels), value, time)) for series, labels, value, time in plain]


def _labels(pairs: list[Any]) -> Labels:
    return tuple((name, value) for name, value in pairs)


def _encoded_histograms(histograms: Mapping[int, Histogram]) -> msgspec.Raw:
    columns = HistogramColumns.of(histograms)
    return msgspec.Raw(histograms_value(columns.places.tolist(), columns.packed))


def read_histograms(plain: Mapping[int, Any]) -> dict[int, Histogram]:
    return {index: _histogram(*fields) for index, fields in plain.items()}


def _histogram(
    schema: int,
    count: float,
    total: float,
    zero_threshold: float,
    zero_count: float,
    positive: dict[int, float],
    negative: dict[int, float],
    custom_values: list[float],
    reset_hint: int,
) -> Histogram:
    return Histogram(
        schema,
        count,
        total,
        zero_threshold,
        zero_count,
        positive,
        negative,
        tuple(custom_values),
        CounterResetHint(reset_hint),
    )
