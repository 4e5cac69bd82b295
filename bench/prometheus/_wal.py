"""Writes scrapes as Prometheus' WAL, many times faster than Prometheus takes them in."""

import struct
from collections.abc import Iterable, Iterator
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from sextant._shared.foundation.formats.crc32c import checksum
from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.labels import Labels
from sextant._shared.wire.proto.codec import length_delimited
from sextant._systems.prometheus.remote.compression import pack
from sextant._systems.prometheus.tsdb.prometheus.decoding import encode_varint
from sextant._systems.prometheus.tsdb.prometheus.walfiles import PAGE_BYTES
from sextant._systems.prometheus.tsdb.prometheus.walrecords import Kind

_FRAGMENT = struct.Struct(">BHI")
_FRAGMENT_TYPES = {(True, True): 1, (True, False): 2, (False, False): 3, (False, True): 4}
"""By whether a fragment is the first of its record, and whether it is the last."""
_SNAPPY = 0x08


def _series(ref: int, labels: Labels) -> bytes:
    texts = (length_delimited(b"", text.encode()) for pair in labels for text in pair)
    return struct.pack(">QB", ref, len(labels)) + b"".join(texts)


def _template(count: int) -> tuple[NDArray[np.uint8], NDArray[np.intp]]:
    """Return the samples of consecutive series at one time, and the offsets of the bytes of their values."""
    samples = [encode_varint(number) + encode_varint(0) + bytes(8) for number in range(count)]
    ends = np.cumsum(list(map(len, samples)))
    return np.frombuffer(bytearray().join(samples), np.uint8), np.add.outer(ends, range(-8, 0)).ravel()


def _records(scrapes: Iterable[tuple[Labels, Batch]]) -> Iterator[bytes]:
    targets, next_ref = {}, 1
    for target, batch in scrapes:
        if target not in targets:
            yield bytes([Kind.SERIES]) + b"".join(_series(*pair) for pair in enumerate(batch.series, next_ref))
            targets[target] = next_ref, *_template(len(batch.series))
            next_ref += len(batch.series)
        first_ref, samples, offsets = targets[target]
        samples[offsets] = batch.values.astype(">f8").view(np.uint8)
        yield struct.pack(">BQq", Kind.SAMPLES, first_ref, batch.time) + samples.tobytes()


def write_wal(directory: Path, scrapes: Iterable[tuple[Labels, Batch]]) -> None:
    """Write one segment with a record for each scrape. A target's series must not change."""
    directory.mkdir(parents=True)
    with (directory / "00000000").open("wb") as file:
        for record in map(pack, _records(scrapes)):
            written = 0
            while written < len(record):
                room = PAGE_BYTES - file.tell() % PAGE_BYTES
                if room <= _FRAGMENT.size:
                    file.write(bytes(room))
                    continue
                fragment = record[written : written + room - _FRAGMENT.size]
                kind = _FRAGMENT_TYPES[written == 0, written + len(fragment) == len(record)]
                file.write(_FRAGMENT.pack(kind | _SNAPPY, len(fragment), checksum(fragment)) + fragment)
                written += len(fragment)
        file.write(bytes(-file.tell() % PAGE_BYTES))
