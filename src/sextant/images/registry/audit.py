"""The hash-chained audit log: one JSON line per event, each with the digest of the previous line."""

import logging
import mmap
import os
import threading
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from sextant.foundation.clock import Clock
from sextant.foundation.errors import SextantError
from sextant.foundation.files import fsync_dir
from sextant.images.oci.manifest import digest_of

FILE_NAME = "audit.jsonl"
GENESIS = "sha256:" + "0" * 64

logger = logging.getLogger("sextant.images.registry")


class BrokenChainError(SextantError):
    """The audit log's hash chain is broken: the log was modified."""


@dataclass(frozen=True, slots=True)
class _Link:
    previous: str


class AuditLog:
    """A thread-safe audit log writer. ``head``, the digest of the last line, authenticates the whole log."""

    def __init__(self, path: Path, clock: Clock) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        self.head, self._size = GENESIS, 0
        fsync_dir(path.parent)
        if length := os.fstat(self._descriptor).st_size:
            with mmap.mmap(self._descriptor, 0, access=mmap.ACCESS_READ) as text:
                if (end := text.rfind(b"\n")) >= 0:
                    self.head, self._size = digest_of(text[text.rfind(b"\n", 0, end) + 1 : end]), end + 1
        if length > self._size:
            logger.warning("%s: dropping %d bytes of an unfinished record", path, length - self._size)
            os.ftruncate(self._descriptor, self._size)

    def append(self, action: str, details: dict[str, str], *, durable: bool = True) -> None:
        with self._lock:
            time = datetime.fromtimestamp(self._clock.now(), UTC)
            line = msgspec.json.encode({"previous": self.head, "time": time, "action": action, **details})
            if os.pwrite(self._descriptor, line + b"\n", self._size) <= len(line):
                os.ftruncate(self._descriptor, self._size)
                raise OSError("the audit log cannot grow")
            self.head, self._size = digest_of(line), self._size + len(line) + 1
        if durable:
            os.fsync(self._descriptor)

    def close(self) -> None:
        os.fsync(self._descriptor)
        os.close(self._descriptor)


def verify_log(path: Path, known_head: str = GENESIS) -> tuple[int, str]:
    """Verify the hash chain and return the record count and the head.

    ``known_head``, a head recorded earlier, must be part of the chain.

    Raises:
        BrokenChainError: the message names the first broken link.

    """
    count, head, is_met = 0, GENESIS, known_head == GENESIS
    with path.open("rb") as lines:
        for count, line in enumerate((line[:-1] for line in lines if line.endswith(b"\n")), 1):
            try:
                previous = msgspec.json.decode(line, type=_Link).previous
            except (msgspec.DecodeError, UnicodeError) as problem:
                raise BrokenChainError(f"{path}: line {count} is not a record: {problem}") from problem
            if previous != head:
                raise BrokenChainError(
                    f"{path}: the chain breaks at line {count}: it follows {previous}, but what stands before it is "
                    f"{head}"
                )
            head = digest_of(line)
            is_met = is_met or head == known_head
    if not is_met:
        raise BrokenChainError(f"{path}: no record is {known_head}: the log was cut short or written anew")
    return count, head
