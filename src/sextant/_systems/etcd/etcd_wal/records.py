"""Reads etcd's WAL files as a sequence of verified records.

A record is an 8-byte length, a protobuf message (type, checksum, data) and zero padding to 8 bytes, whose size is in
the length's top byte. Files are preallocated with zeros, so a zero length ends a file. The checksum is a running
CRC-32C over the whole log; each file starts with the previous files' value.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from sextant._shared.foundation.formats.crc32c import checksum
from sextant._shared.wire.proto.codec import ProtoError, decode_varint
from sextant._systems.etcd.errors import CorruptLogError

METADATA, ENTRY, STATE, CHECKSUM, SNAPSHOT = range(1, 6)
_LENGTH_BYTES: Final = 8
# of kind, checksum and the length of the data
_HEAD_BYTES: Final = 14
# what a disk writes whole or not at all
_SECTOR_BYTES: Final = 512
# a checksum of many records at once takes a fraction of the time
_BLOCK_BYTES: Final = 1 << 20


class Record(NamedTuple):
    kind: int
    crc: int
    data: bytes
    start: int
    end: int


def read_records(paths: Sequence[Path]) -> Iterator[tuple[Path, Record]]:
    """Yield every verified WAL record with the path of its file. CRC records are skipped.

    Raises:
        CorruptLogError: a file is damaged, or one in the sequence is missing.

    """
    crc: int | None = None
    for path in paths:
        file = _File(path, is_last=path == paths[-1])
        for block in file.blocks():
            if block[0].kind == CHECKSUM:
                if crc not in (None, block[0].crc):
                    raise file.damaged(block[0].start, "does not follow the file before it")
                crc = block[0].crc
                continue
            if crc is None:
                raise file.damaged(0, "does not begin with a checksum")
            whole = _whole(block, crc)
            yield from ((path, record) for record in block[:whole])
            if whole < len(block):
                if not file.is_torn(block[whole]):
                    raise file.damaged(block[whole].start, "does not have its checksum")
                return
            crc = block[-1].crc


def _whole(block: Sequence[Record], crc: int) -> int:
    """Return how many records at the start of ``block`` have a valid checksum.

    ``crc`` is the WAL's running CRC-32C before the block. Since it is cumulative, one damaged record invalidates all
    later ones.
    """

    def differs(count: int) -> bool:
        return count > 0 and checksum(b"".join(record.data for record in block[:count]), crc) != block[count - 1].crc

    if not differs(len(block)):
        return len(block)
    return bisect_left(range(len(block)), True, key=differs) - 1


class _File:
    """One WAL file. If ``is_last``, a torn final record is tolerated."""

    def __init__(self, path: Path, *, is_last: bool) -> None:
        self._path = path
        self._is_last = is_last
        self._data = path.read_bytes()
        written = len(self._data.rstrip(b"\0"))
        # up to the end of the last sector that holds something
        self._written = min(len(self._data), -(-written // _SECTOR_BYTES) * _SECTOR_BYTES)
        self._last_byte = written

    def damaged(self, at: int, what: str) -> CorruptLogError:
        hint = "; that etcd may still start, without what comes after it" if self._is_last else ""
        return CorruptLogError(f"{self._path}: the record at byte {at} {what}{hint}")

    def is_torn(self, record: Record) -> bool:
        """Whether the record is a torn write: its last sector and everything after it were never written."""
        return self._is_last and self._written < record.end

    def blocks(self) -> Iterator[list[Record]]:
        """Yield the file's records in batches. A CRC record is always in a batch of its own."""
        block: list[Record] = []
        size = 0
        for record in self._records():
            if block and (size >= _BLOCK_BYTES or CHECKSUM in (record.kind, block[0].kind)):
                yield block
                block, size = [], 0
            block.append(record)
            size += len(record.data)
        if block:
            yield block

    def _records(self) -> Iterator[Record]:
        at = 0
        while at < self._last_byte:
            record = self._record(at)
            if record is None:
                return
            yield record
            at = record.end

    def _record(self, at: int) -> Record | None:
        """Return the record at offset ``at``, or None if it is a torn write."""
        length = int.from_bytes(self._data[at : at + _LENGTH_BYTES], "little")
        size, padding = length & (1 << 56) - 1, length >> 56 & 0x7F
        start = at + _LENGTH_BYTES
        head = _decode_head(self._data, start, start + size)
        if head is None or padding not in (0, -size % 8):
            if self._is_last and self._written < start + _HEAD_BYTES:
                return None
            raise self.damaged(at, "cannot be read")
        kind, crc, first = head
        end = start + size + padding
        if end > len(self._data):
            if self._is_last:
                return None
            raise self.damaged(at, f"has {size} bytes, more than there are")
        return Record(kind, crc, self._data[first : start + size], at, end)


def _decode_head(data: bytes, start: int, end: int) -> tuple[int, int, int] | None:
    """Decode the header of the WAL record in ``data[start:end]`` into its type, checksum and data offset.

    Returns None if it is malformed. The checksum does not cover the header, so anything but etcd's exact encoding
    counts as damage.
    """
    head = data[start : min(end, start + _HEAD_BYTES)]
    if len(head) < 4 or head[0] != 0x08 or head[1] not in range(METADATA, SNAPSHOT + 1) or head[2] != 0x10:
        return None
    try:
        crc, at = decode_varint(head, 3, len(head))
        if start + at == end:
            return head[1], crc, end
        size, first = decode_varint(head, at + 1, len(head))
    except ProtoError:
        return None
    return (head[1], crc, start + first) if head[at] == 0x1A and start + first + size == end else None
