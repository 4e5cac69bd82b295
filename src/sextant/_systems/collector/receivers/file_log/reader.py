"""Reads one log file from its checkpoint on. All calls may block."""

import fcntl
import gzip
import os
import zlib
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from sextant._systems.collector.receivers.file_log.checkpoints import Checkpoint
from sextant._systems.collector.receivers.file_log.config import FileLogConfig
from sextant._systems.collector.receivers.stanza.lines import Piece
from sextant._systems.collector.receivers.stanza.splitter import Splitter

_CHUNK: Final = 256 << 10
_PACKED_CHUNK: Final = 4 << 10
_GZIP_WINDOW: Final = 31
_GZIP: Final = b"\x1f\x8b"


@dataclass(init=False, frozen=True, slots=True)
class Record:
    """A record read from a log file, with its start offset and the offset of the next record."""

    body: Any
    begin: int
    next: int

    def __init__(self, body: Any, begin: int, next: int) -> None:  # noqa: A002 - the field's name
        object.__setattr__(self, "body", body)
        object.__setattr__(self, "begin", begin)
        object.__setattr__(self, "next", next)

    def __reduce__(self) -> tuple[Any, ...]:
        return Record, (self.body, self.begin, self.next)


class LogFile:
    """An open log file, plain or compressed, from which records are read."""

    def __init__(self, path: str, config: FileLogConfig) -> None:
        self.path = path
        self._config = config
        self._file = Path(path).open("rb")  # noqa: SIM115 - closed by whoever reads
        self.is_packed = config.compression == "gzip" or (
            config.compression == "auto" and os.pread(self._file.fileno(), 2, 0) == _GZIP
        )
        self._unpacked = gzip.GzipFile(fileobj=self._file) if self.is_packed else None
        self._window = b""
        self.problem = ""
        """The error that prevents reading to the end: a corrupt or incomplete compressed file."""

    def stat(self) -> os.stat_result:
        """Return ``fstat`` of the open file, even if it has been renamed since."""
        return os.fstat(self._file.fileno())

    @property
    def size(self) -> int:
        """The file's size on disk."""
        return self.stat().st_size

    @property
    def content_size(self) -> int:
        """The size without compression. Of a compressed file, that is the size of its last member, modulo 4 GiB."""
        size = self.size
        return int.from_bytes(os.pread(self._file.fileno(), 4, max(size - 4, 0)), "little") if self.is_packed else size

    def fingerprint(self) -> bytes:
        """Return the file's first bytes, which identify it. The result is empty for an incomplete compressed file."""
        return self.read(0, self._config.fingerprint_size)

    def end(self) -> int:
        """Return the offset of the end of the (decompressed) content."""
        if not self.is_packed:
            return self.size
        total = 0
        while data := self.read(total, _CHUNK):
            total += len(data)
        return total

    def unpacked_offset(self, packed: int) -> int:
        """Return the size of what the first ``packed`` bytes of a compressed file decompress to."""
        inflater = zlib.decompressobj(_GZIP_WINDOW)
        total = 0
        try:
            for offset in range(0, packed, _PACKED_CHUNK):
                data = os.pread(self._file.fileno(), min(_PACKED_CHUNK, packed - offset), offset)
                while data:
                    total += len(inflater.decompress(data))
                    data = inflater.unused_data
                    if inflater.eof:  # another member may follow
                        inflater = zlib.decompressobj(_GZIP_WINDOW)
        except (OSError, zlib.error) as error:
            self.problem = str(error)
        return total

    def lock(self) -> bool:
        """Take a shared file lock. Return False if a writer holds the lock."""
        try:
            fcntl.flock(self._file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError:
            return False
        return True

    def unlock(self) -> None:
        fcntl.flock(self._file, fcntl.LOCK_UN)

    def close(self) -> None:
        if self._config.file_cache_advise:
            os.posix_fadvise(self._file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        self._file.close()

    def records(self, mark: Checkpoint, splitter: Splitter, now: float, *, is_last: bool = False) -> list[Record]:
        """Return the next records after the checkpoint ``mark``, without advancing it.

        With ``is_last``, an incomplete record at the end of the file is returned too.
        """
        if not mark.offset and mark.fingerprint.startswith(splitter.byte_order_mark):
            mark.offset = len(splitter.byte_order_mark)
        is_whole = is_last or splitter.encoding == "nop"
        size, limit = _CHUNK, int(self._config.max_log_size)
        while mark.is_cut:
            data = self.read(mark.offset, size)
            piece = next(splitter.split(data), None)
            mark.is_cut = piece is None
            mark.offset += len(data) if piece is None else piece.next
            if not data:
                return []
        while True:
            data = self.read(mark.offset, size)
            pieces = self._cut(list(splitter.split(data)), limit)
            if not pieces and len(data) > limit:
                mark.is_cut = self._config.max_log_size_behavior == "truncate"
                ends = [limit] if mark.is_cut else list(range(limit, len(data), limit))
                pieces = [Piece(end - limit, end, end) for end in ends]
            if pieces:
                mark.waiting = 0
                decoder, offset = splitter.decoder, mark.offset
                return [
                    Record(decoder.body(data[found.begin : found.end]), offset + found.begin, offset + found.next)
                    for found in pieces
                ]
            if len(data) < size:
                return (
                    [Record(splitter.body(data), mark.offset, mark.offset + len(data))]
                    if data and (is_whole or self._has_rested(mark, len(data), now))
                    else []
                )
            size *= 2

    def read(self, offset: int, size: int) -> bytes:
        """Read the available bytes. An incomplete compressed file gives none."""
        try:
            if self._unpacked is None:
                return os.pread(self._file.fileno(), size, offset)
            return b"" if self.problem else self._unpack(self._unpacked, offset, size)
        except (EOFError, OSError, zlib.error) as error:
            self.problem = str(error)
            return b""

    def _unpack(self, content: gzip.GzipFile, offset: int, size: int) -> bytes:
        """Read compressed content through a window of recent bytes, as seeking back would restart decompression."""
        begin = content.tell() - len(self._window)
        if begin <= offset <= content.tell():
            self._window = self._window[offset - begin :]
        else:
            self._window = b""
            content.seek(offset)
        self._window += content.read(max(0, size - len(self._window)))
        return self._window[:size]

    def _cut(self, pieces: list[Piece], limit: int) -> list[Piece]:
        """Split or truncate the records that have more than ``limit`` bytes."""
        result: list[Piece] = []
        for piece in pieces:
            if piece.end - piece.begin <= limit:
                result.append(piece)
            elif self._config.max_log_size_behavior == "truncate":
                result.append(Piece(piece.begin, piece.begin + limit, piece.next))
            else:
                starts = list(range(piece.begin, piece.end, limit))
                result += [Piece(begin, begin + limit, begin + limit) for begin in starts[:-1]]
                result.append(Piece(starts[-1], piece.end, piece.next))
        return result

    def _has_rested(self, mark: Checkpoint, size: int, now: float) -> bool:
        """Whether the incomplete last record has stopped growing for ``force_flush_period``."""
        if size != mark.waiting:
            mark.waiting, mark.waiting_since = size, now
        if not 0 < self._config.force_flush_period < now - mark.waiting_since:
            return False
        mark.waiting = 0
        return True
