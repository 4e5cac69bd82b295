"""A list of an archive's members in a scratch file, so that memory does not grow with their number."""

import array
import marshal
import os
import tempfile
from collections.abc import Iterator
from typing import Any, NamedTuple

from msgspec.structs import astuple

from sextant._shared.foundation.files.temporary import parent_for_large_files
from sextant._shared.foundation.formats.tar.entries import Entry

_BATCH = 1024


class Member(NamedTuple):
    """The member ``number`` of an archive, whose data begins at ``offset`` of the uncompressed stream."""

    number: int
    offset: int
    entry: Entry


class Spool:
    """Members in the order in which they were appended."""

    def __init__(self) -> None:
        self._file = tempfile.TemporaryFile(dir=parent_for_large_files())  # noqa: SIM115 - until close
        self._ends = array.array("Q", [0])
        self._unwritten: list[tuple[int, int, tuple[Any, ...]]] = []

    def close(self) -> None:
        self._file.close()

    def append(self, number: int, offset: int, entry: Entry) -> None:
        self._unwritten.append((number, offset, astuple(entry)))
        if len(self._unwritten) == _BATCH:
            marshal.dump(self._unwritten, self._file)
            self._file.flush()
            self._ends.append(self._file.tell())
            self._unwritten = []

    def __iter__(self) -> Iterator[Member]:
        for batch in range(len(self._ends)):
            yield from self._load(batch)

    def __reversed__(self) -> Iterator[Member]:
        for batch in reversed(range(len(self._ends))):
            yield from reversed(self._load(batch))

    def _load(self, batch: int) -> list[Member]:
        rows = self._unwritten
        if batch + 1 < len(self._ends):
            start, end = self._ends[batch : batch + 2]
            data = os.pread(self._file.fileno(), end - start, start)
            rows = marshal.loads(data, allow_code=False)  # noqa: S302 - our own file, which has no name
        return [Member(number, offset, Entry(*fields)) for number, offset, fields in rows]
