"""Checkpoints of file offsets. A file is identified by its fingerprint (its first bytes), not its name."""

import json
import os
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Final

_POLLS_KEPT: Final = 3


@dataclass(slots=True, eq=False)
class Checkpoint:
    """A file's checkpoint: its fingerprint, and the offset after the last emitted record."""

    fingerprint: bytes
    offset: int = 0
    records: int = 0
    attributes: dict[str, Any] = field(default_factory=dict)
    is_in_header: bool = False
    is_cut: bool = False
    """Whether the rest of a truncated record must still be skipped."""
    seen: int = 0
    waiting: int = 0
    """The size in bytes of the file's incomplete last record, which has been unchanged since ``waiting_since``."""
    waiting_since: float = 0.0
    path: str = ""
    stamp: tuple[int, int] = (0, 0)
    """The file's modification time and size at the last poll."""
    is_packed_offset: bool = False
    """Whether ``offset`` counts compressed bytes, as the Collector's does. It is converted when the file is found."""


class Checkpoints:
    """Checkpoints by fingerprint. Those that match no file for several polls are dropped."""

    def __init__(self) -> None:
        self._by_size: dict[int, dict[bytes, Checkpoint]] = {}

    def find(self, fingerprint: bytes) -> Checkpoint | None:
        """Return the checkpoint whose fingerprint is the longest prefix of ``fingerprint``, or None."""
        for size in sorted(self._by_size, reverse=True):
            if size <= len(fingerprint):
                mark = self._by_size[size].get(fingerprint[:size])
                if mark is not None:
                    return mark
        return None

    def add(self, mark: Checkpoint) -> None:
        self._by_size.setdefault(len(mark.fingerprint), {})[mark.fingerprint] = mark

    def extend(self, mark: Checkpoint, fingerprint: bytes) -> None:
        """Extend a checkpoint's fingerprint now that the file has grown."""
        if len(fingerprint) > len(mark.fingerprint):
            self._remove(mark)
            mark.fingerprint = fingerprint
            self.add(mark)

    def forget(self, poll: int) -> None:
        for mark in list(self):
            if mark.seen < poll - _POLLS_KEPT:
                self._remove(mark)

    def _remove(self, mark: Checkpoint) -> None:
        marks = self._by_size[len(mark.fingerprint)]
        if marks.get(mark.fingerprint) is mark:
            del marks[mark.fingerprint]
        if not marks:
            del self._by_size[len(mark.fingerprint)]

    def __iter__(self) -> Any:
        return (mark for marks in self._by_size.values() for mark in marks.values())


def furthest(marks: Iterable[Checkpoint]) -> list[Checkpoint]:
    """Return, for each fingerprint, the checkpoint with the greatest offset."""
    return list({mark.fingerprint: mark for mark in sorted(marks, key=lambda mark: mark.offset)}.values())


def save(path: Path, marks: Iterable[Checkpoint]) -> None:
    """Save checkpoints atomically."""
    kept = ("offset", "records", "attributes", "is_in_header", "is_cut")
    rows = [
        {"fingerprint": mark.fingerprint.hex(), **{key: value for key, value in asdict(mark).items() if key in kept}}
        | ({"is_packed_offset": True} if mark.is_packed_offset else {})
        for mark in marks
    ]
    new = path.with_suffix(".new")
    new.touch(mode=0o600)  # a fingerprint is the beginning of a log
    with new.open("w") as file:
        json.dump(rows, file)
        file.flush()
        os.fsync(file.fileno())
    new.replace(path)


def load(path: Path) -> list[Checkpoint]:
    """Load the checkpoints of an earlier run.

    Raises:
        ValueError: the file is not a checkpoint file.

    """
    if not path.exists():
        return []
    try:
        rows = json.loads(path.read_text())
        return [Checkpoint(bytes.fromhex(row.pop("fingerprint")), **row) for row in rows]
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise ValueError(f"read known files from {path}: {error}") from error
