"""The hash-chained audit log: one JSON line per event, each with the digest of the previous line."""

import logging
import mmap
import os
import threading
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import fsync_dir, write_atomic
from sextant._shared.images.oci.manifest import digest_of

FILE_NAME = "audit.jsonl"
GENESIS = "sha256:" + "0" * 64
MAX_BYTES, MAX_FILES = 20 << 20, 5
_ROTATE = "rotate"

logger = logging.getLogger("sextant.images.registry")


class BrokenChainError(SextantError):
    """The audit log's hash chain is broken: the log was modified."""


@dataclass(frozen=True, slots=True)
class _Link:
    previous: str
    action: str = ""


class AuditLog:
    """A thread-safe audit log writer. ``head``, the digest of the last line, authenticates the whole log."""

    def __init__(self, path: Path, clock: Clock, max_bytes: int = MAX_BYTES) -> None:
        self._path = path
        self._max_bytes = max_bytes
        self._unrecorded = 0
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
        """Append an audit record for ``action`` with the fields ``details``.

        A failed write raises ``OSError`` if ``durable`` is set. Otherwise it is only counted, so that pulls continue on
        a failing disk.
        """
        with self._lock:
            try:
                if 0 < self._max_bytes <= self._size:
                    self._rotate()
                self._write(self._line(action, details))
            except OSError as error:
                if durable:
                    raise
                if not self._unrecorded:
                    logger.warning("%s: pulls and failed logins are only counted for now: %s", self._path, error)
                self._unrecorded += 1
        if durable:
            os.fsync(self._descriptor)

    def _line(self, action: str, details: dict[str, str]) -> bytes:
        time = datetime.fromtimestamp(self._clock.now(), UTC)
        missed = {"unrecorded": self._unrecorded} if self._unrecorded else {}
        return msgspec.json.encode({"previous": self.head, "time": time, "action": action, **details, **missed})

    def _write(self, line: bytes) -> None:
        if os.pwrite(self._descriptor, line + b"\n", self._size) <= len(line):
            os.ftruncate(self._descriptor, self._size)
            raise OSError("the audit log cannot grow")
        self.head, self._size, self._unrecorded = digest_of(line), self._size + len(line) + 1, 0

    def _rotate(self) -> None:
        """Rotate the audit log to a numbered file.

        The new file replaces it atomically, and its first record continues the hash chain.
        """
        os.fsync(self._descriptor)
        older, line = rotated_logs(self._path), self._line(_ROTATE, {})
        aside = Path(f"{self._path}.{int(older[-1].suffix[1:]) + 1 if older else 1}")
        aside.unlink(missing_ok=True)  # of a rotation that was cut short
        os.link(self._path, aside)
        write_atomic(self._path, line + b"\n")
        with self._path.open("r+b") as fresh:
            os.dup2(fresh.fileno(), self._descriptor, inheritable=False)
        self.head, self._size, self._unrecorded = digest_of(line), len(line) + 1, 0
        for old in [*older, aside][: 1 - MAX_FILES]:
            old.unlink()

    def close(self) -> None:
        os.fsync(self._descriptor)
        os.close(self._descriptor)


def verify_log(path: Path, known_head: str = GENESIS) -> tuple[int, str]:
    """Verify an audit log's hash chain; return the record count and the head, the digest of the last line.

    ``known_head``, a head recorded earlier, must be part of the chain.

    Raises:
        BrokenChainError: the message names the first broken link.

    """
    total, head, is_met = 0, GENESIS, known_head == GENESIS
    for file in (*rotated_logs(path), path):
        with file.open("rb") as lines:
            for number, line in enumerate((raw[:-1] for raw in lines if raw.endswith(b"\n")), 1):
                try:
                    link = msgspec.json.decode(line, type=_Link)
                except (msgspec.DecodeError, UnicodeError) as problem:
                    raise BrokenChainError(f"{file}: line {number} is not a record: {problem}") from problem
                if link.previous != head and (total or link.action != _ROTATE):
                    raise BrokenChainError(
                        f"{file}: the chain breaks at line {number}: it follows {link.previous}, "
                        f"but what stands before it is {head}"
                    )
                total, head = total + 1, digest_of(line)
                is_met = is_met or known_head in (head, link.previous)
    if not is_met:
        raise BrokenChainError(
            f"{path}: no record is {known_head}: the log was cut short or written anew, or that record has been "
            f"rotated out"
        )
    return total, head


def rotated_logs(path: Path) -> list[Path]:
    """Return the log's earlier files, oldest first."""
    numbered = [file for file in presence.entries(path.parent, f"{path.name}.*") if file.suffix[1:].isdecimal()]
    return sorted((file for file in numbered if not file.samefile(path)), key=lambda file: int(file.suffix[1:]))
