"""Reads Prometheus' memory-mapped head chunks (``chunks_head``)."""

import struct
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from sextant._shared.foundation.files import presence
from sextant._systems.prometheus.tsdb.core.errors import Corruption
from sextant._systems.prometheus.tsdb.disk.sections import map_file
from sextant._systems.prometheus.tsdb.prometheus.decoding import Decoder

MAGIC: Final = 0x0130BC91
_HEADER_BYTES: Final = 8


def read_head_chunks(directory: Path, report: Callable[[Corruption], None]) -> Iterator[tuple[int, int, memoryview]]:
    """Yield each chunk as WAL series reference, encoding and data. Corruption is reported."""
    if not presence.is_dir(directory):
        return
    for path in sorted(path for path in directory.iterdir() if path.name.isdecimal()):
        if path.stat().st_size <= _HEADER_BYTES:
            continue
        data = map_file(path)
        if int.from_bytes(data[:4], "big") != MAGIC or data[4] != 1:
            report(Corruption(str(path), 0, len(data), "this is no file of head chunks"))
            continue
        decoder, is_intact = Decoder(data, _HEADER_BYTES), True
        while not decoder.is_at_end:
            start = decoder.at
            try:
                series, _, _, encoding = decoder.number(8), decoder.number(8), decoder.number(8), decoder.byte()
                size = decoder.uvarint()
            except IndexError, struct.error:
                report(Corruption(str(path), start, len(data) - start, "the last chunk is not whole"))
                break
            if not series:
                # the rest of the file is preallocated and empty
                break
            if Decoder(data, start).has_checksum(decoder.at + size - start):
                yield series, encoding, data[decoder.at : decoder.at + size]
            elif is_intact:
                is_intact = False
                report(Corruption(str(path), start, size, "chunks with a wrong checksum are left out"))
            decoder.at += size + 4
