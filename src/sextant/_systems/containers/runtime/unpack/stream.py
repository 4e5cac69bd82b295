"""Streaming a layer blob as tar bytes. Decompression and hashing run in a thread, concurrently with the parser."""

import contextlib
import hashlib
import itertools
import os
import queue
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import zstandard
from isal import isal_zlib

from sextant._systems.containers.runtime.errors import ImageError

PIECE_BYTES = 1 << 20
_READ_BYTES = 256 << 10
_POLL_SECONDS = 0.02
_QUEUE_PIECES = 8
_MAX_BYTES = 512 << 30
_GZIP_WINDOW = 31
_ISAL: Any = isal_zlib  # its stubs call the error class an instance
_GZIP_MAGIC, _ZSTD_MAGIC = b"\x1f\x8b", b"\x28\xb5\x2f\xfd"
_ZSTD_SKIPPABLE = 0x184D2A50


def read_pieces(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        while piece := file.read(_READ_BYTES):
            yield piece


def follow_pieces(blob: Path, ingest: Path, size: int) -> Iterator[bytes]:
    """Yield the ``size`` bytes of a blob in chunks, while the parent process is still downloading it.

    They are read from the temporary file ``ingest``, or from ``blob`` once the download is complete.
    """
    offset, writer = 0, os.getppid()
    while offset < size and os.getppid() == writer:
        wanted, piece = min(_READ_BYTES, size - offset), b""
        is_complete = blob.exists()
        with contextlib.suppress(FileNotFoundError), (blob if is_complete else ingest).open("rb", buffering=0) as file:
            piece = os.pread(file.fileno(), wanted, offset)
        if len(piece) == wanted or is_complete:
            offset += wanted
            yield piece
        else:
            time.sleep(_POLL_SECONDS)


def decompress(pieces: Iterator[bytes]) -> Iterator[bytes]:
    """Decompress a gzip or zstd stream, detected by its magic number.

    As in Go, concatenated gzip members and zstd frames form one stream.
    """
    first = next(pieces, b"")
    if first.startswith(_GZIP_MAGIC):
        return _gunzip(first, pieces)
    if first.startswith(_ZSTD_MAGIC) or int.from_bytes(first[:4], "little") & ~0xF == _ZSTD_SKIPPABLE:
        return _unzstd(first, pieces)
    return _plain(first, pieces)


def _plain(first: bytes, pieces: Iterator[bytes]) -> Iterator[bytes]:
    yield first
    yield from pieces


def _gunzip(first: bytes, pieces: Iterator[bytes]) -> Iterator[bytes]:
    inflater: Any = None
    try:
        for piece in itertools.chain([first], pieces):
            data, is_full = piece, False
            while data or is_full:
                if inflater is None:
                    if not (data := data.lstrip(b"\0")):  # padding, which only stands between members
                        break
                    inflater = isal_zlib.decompressobj(wbits=_GZIP_WINDOW)
                if out := inflater.decompress(data, PIECE_BYTES):
                    yield out
                data, is_full = inflater.unconsumed_tail, len(out) == PIECE_BYTES
                if inflater.eof:
                    data, inflater = inflater.unused_data, None
    except _ISAL.error as problem:
        raise ImageError(f"layer: damaged gzip data: {problem}") from problem


def _unzstd(first: bytes, pieces: Iterator[bytes]) -> Iterator[bytes]:
    source = _PieceFile(first, pieces)
    try:
        with zstandard.ZstdDecompressor(max_window_size=1 << 27).stream_reader(
            source,  # type: ignore[arg-type]
            read_across_frames=True,
        ) as reader:
            while out := reader.read(PIECE_BYTES):
                yield out
    except zstandard.ZstdError as problem:
        raise ImageError(f"layer: damaged zstd data: {problem}") from problem


class _PieceFile:
    """A read-only file object over an iterator of chunks."""

    def __init__(self, first: bytes, pieces: Iterator[bytes]) -> None:
        self._rest = first
        self._pieces = pieces

    def read(self, size: int) -> bytes:
        if not self._rest:
            self._rest = next(self._pieces, b"")
        taken, self._rest = self._rest[:size], self._rest[size:]
        return taken


class HashedStream:
    """A blob's decompressed chunks, produced and hashed in a separate thread behind a bounded queue."""

    def __init__(self, path: Path, pieces: Iterator[bytes] | None = None) -> None:
        self._pieces = read_pieces(path) if pieces is None else pieces
        self.size = 0
        self._hash = hashlib.sha256()
        self._queue: queue.Queue[bytes | BaseException | None] = queue.Queue(_QUEUE_PIECES)
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._produce, name="inflate", daemon=True)
        self._thread.start()

    def __iter__(self) -> Iterator[bytes]:
        while (piece := self._queue.get()) is not None:
            if isinstance(piece, BaseException):
                raise piece
            yield piece

    def digest(self) -> str:
        """Return the SHA-256 digest of the decompressed stream. Valid only after iteration has ended."""
        self._thread.join()
        return "sha256:" + self._hash.hexdigest()

    def stop(self) -> None:
        self._stopped.set()
        while self._thread.is_alive():
            try:
                self._queue.get(timeout=0.05)
            except queue.Empty:
                continue

    def _produce(self) -> None:
        try:
            for piece in decompress(self._pieces):
                if self._stopped.is_set():
                    return
                self._hash.update(piece)
                self.size += len(piece)
                if self.size > _MAX_BYTES:
                    raise ImageError(f"layer: has more than {_MAX_BYTES} bytes")  # noqa: TRY301
                self._queue.put(piece)
            self._queue.put(None)
        except BaseException as problem:  # noqa: BLE001 - raised again in the thread that reads
            self._queue.put(problem)
