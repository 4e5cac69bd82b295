"""Reading a database file."""

import mmap
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.bbolt.pages import (
    BRANCH,
    BRANCH_ELEMENT,
    BUCKET,
    IS_BUCKET,
    LEAF,
    LEAF_ELEMENT,
    META_BYTES,
    PAGE,
    Meta,
    decode_meta,
)

_PAGE_SIZES: Final = tuple(1 << bits for bits in range(9, 17))
_MAX_LEVELS: Final = 40


class DatabaseError(SextantError):
    """The file is damaged or is not a bbolt database."""


class Database:
    """A read-only bbolt database. The file must not change while open; data after the last page is ignored."""

    def __init__(self, path: Path, *, owner: str = "etcd") -> None:
        """``owner`` names the program whose file is expected, for errors."""
        self._path = path
        self._owner = owner
        with path.open("rb") as file:
            try:
                self._data = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
            except ValueError:
                raise DatabaseError(f"{path} is empty") from None
        self._meta = self._find_meta()

    def close(self) -> None:
        self._data.close()

    @property
    def size(self) -> int:
        """The total size of the database's pages, in bytes."""
        return self._meta.end * self._meta.page_bytes

    @property
    def buckets(self) -> list[bytes]:
        """The names of all buckets."""
        return [name for name, _, flags in self._elements(self._meta.root) if flags & IS_BUCKET]

    def items(self, bucket: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield a bucket's keys and values in key order. A missing bucket yields nothing.

        Raises:
            DatabaseError: the file is damaged; the items before the damage have been yielded.

        """
        for name, value, flags in self._elements(self._meta.root):
            if name == bucket and flags & IS_BUCKET:
                yield from self._items_of(value)

    def _items_of(self, value: bytes) -> Iterator[tuple[bytes, bytes]]:
        if len(value) < BUCKET.size:
            raise self._damaged("a bucket has no first page")
        root, _ = BUCKET.unpack_from(value)
        found = self._elements(root) if root else self._leaf(value, BUCKET.size, len(value))
        return ((key, item) for key, item, _ in found)

    def _find_meta(self) -> Meta:
        # the first page may be the broken one of the two, and the second one's place depends on what it says
        places = (PAGE.size, *(size + PAGE.size for size in _PAGE_SIZES))
        found = [decode_meta(self._data[at : at + META_BYTES]) for at in places]
        metas = [meta for meta in found if meta is not None and meta.page_bytes in _PAGE_SIZES]
        if not metas:
            raise DatabaseError(f"{self._path} is not a database of {self._owner}")
        newest = max(metas, key=lambda meta: meta.transaction)
        if newest.end * newest.page_bytes > len(self._data):
            raise self._damaged(f"it has {len(self._data)} bytes of {newest.end * newest.page_bytes}")
        return newest

    def _elements(self, root: int) -> Iterator[tuple[bytes, bytes, int]]:
        """Yield the key, value and flags of every leaf element in the B+tree under the page ``root``."""
        last = None
        for element in self._below(root, _MAX_LEVELS):
            # pages that lead in a circle would go on for ever
            if last is not None and element[0] <= last:
                raise self._damaged(f"key {element[0]!r} comes after {last!r}")
            last = element[0]
            yield element

    def _below(self, number: int, levels: int) -> Iterator[tuple[bytes, bytes, int]]:
        size = self._meta.page_bytes
        start = number * size
        if not 2 <= number < self._meta.end or not levels:
            raise self._damaged(f"it leads to page {number}")
        _, kind, count, overflow = PAGE.unpack_from(self._data, start)
        end = min(start + (1 + overflow) * size, len(self._data))
        if kind == LEAF:
            yield from self._leaf(self._data, start, end)
        elif kind == BRANCH:
            at = start + PAGE.size
            if at + count * BRANCH_ELEMENT.size > end:
                raise self._damaged(f"page {number} does not hold its {count} elements")
            for _, _, child in BRANCH_ELEMENT.iter_unpack(self._data[at : at + count * BRANCH_ELEMENT.size]):
                yield from self._below(child, levels - 1)
        else:
            raise self._damaged(f"page {number} is of kind {kind}")

    def _leaf(self, data: bytes | mmap.mmap, start: int, end: int) -> Iterator[tuple[bytes, bytes, int]]:
        try:
            _, _, count, _ = PAGE.unpack_from(data, start)
            for at in range(start + PAGE.size, start + PAGE.size + count * LEAF_ELEMENT.size, LEAF_ELEMENT.size):
                flags, place, key_bytes, value_bytes = LEAF_ELEMENT.unpack_from(data, at)
                middle = at + place + key_bytes
                if middle + value_bytes > end:
                    raise self._damaged(f"an element at byte {at} is longer than its page")
                yield data[at + place : middle], data[middle : middle + value_bytes], flags
        except struct.error:
            raise self._damaged(f"the page at byte {start} is cut off") from None

    def _damaged(self, why: str) -> DatabaseError:
        return DatabaseError(f"{self._path} is damaged: {why}")
