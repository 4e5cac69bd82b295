"""Writes a complete bbolt database file in one sequential pass."""

from collections.abc import Iterable, Mapping
from typing import BinaryIO, Final

from librt.strings import BytesWriter, write_i32_le

from sextant._shared.foundation.formats.bbolt.pages import (
    BRANCH,
    BRANCH_ELEMENT,
    BUCKET,
    FREELIST,
    IS_BUCKET,
    LEAF,
    LEAF_ELEMENT,
    META,
    PAGE,
    PAGE_BYTES,
    Meta,
)

_FREE_LIST: Final = 2
_LEAF_ELEMENT_BYTES: Final = LEAF_ELEMENT.size
_EMPTY_BUCKET: Final = BUCKET.pack(0, 0) + PAGE.pack(0, LEAF, 0, 0)


def write_database(file: BinaryIO, buckets: Mapping[bytes, Iterable[tuple[bytes, bytes]]]) -> None:
    """Write a bbolt database to the empty ``file``. ``buckets`` maps each name to its sorted keys and values.

    Only about one key in forty is held in memory, and no values.
    """
    pages = _Pages(file)
    pages.add(FREELIST, 0, b"")
    roots = [(name, _write_bucket(pages, buckets[name])) for name in sorted(buckets)]
    root = _write_tree(pages, [_write_leaf(pages, roots, IS_BUCKET)])
    file.seek(0)
    for number in range(2):
        meta = Meta(PAGE_BYTES, root, _FREE_LIST, pages.end, number)
        file.write((PAGE.pack(number, META, 0, 0) + meta.encode()).ljust(PAGE_BYTES, b"\0"))


class _Pages:
    """A sequential page writer that assigns page ids."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self.end = _FREE_LIST
        file.seek(self.end * PAGE_BYTES)

    def add(self, kind: int, count: int, content: bytes) -> int:
        """Write a bbolt page, with overflow pages if needed, and return its page id.

        ``kind`` is the page type flag, ``count`` the number of elements, and ``content`` the bytes after the page
        header.
        """
        number = self.end
        self.end += -(-(PAGE.size + len(content)) // PAGE_BYTES)
        overflow = self.end - number - 1
        data = PAGE.pack(number, kind, count, overflow) + content
        self._file.write(data.ljust((overflow + 1) * PAGE_BYTES, b"\0"))
        return number


def _write_bucket(pages: _Pages, items: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Write a bucket's pages and return the value that represents the bucket in the root bucket."""
    leaves: list[tuple[bytes, int]] = []
    page: list[tuple[bytes, bytes]] = []
    size = PAGE.size
    for item in items:
        grows = _LEAF_ELEMENT_BYTES + len(item[0]) + len(item[1])
        if page and size + grows > PAGE_BYTES:
            leaves.append(_write_leaf(pages, page))
            page, size = [], PAGE.size
        page.append(item)
        size += grows
    if not page:
        return _EMPTY_BUCKET
    leaves.append(_write_leaf(pages, page))
    return BUCKET.pack(_write_tree(pages, leaves), 0)


def _write_leaf(pages: _Pages, items: list[tuple[bytes, bytes]], flags: int = 0) -> tuple[bytes, int]:
    """Write the key-value pairs ``items`` as a leaf page, and return its first key and its page id.

    ``flags`` is set on every element; it tells whether the values are buckets.
    """
    page, place = BytesWriter(), len(items) * _LEAF_ELEMENT_BYTES
    for key, value in items:
        for field in (flags, place, len(key), len(value)):  # a ``LEAF_ELEMENT``
            write_i32_le(page, field)
        place += len(key) + len(value) - _LEAF_ELEMENT_BYTES
    for key, value in items:
        page.write(key)
        page.write(value)
    return items[0][0], pages.add(LEAF, len(items), page.getvalue())


def _write_tree(pages: _Pages, level: list[tuple[bytes, int]]) -> int:
    """Write the B+tree's branch pages and return the root page id.

    ``level`` lists each child's first key and page id.
    """
    while len(level) > 1:
        longest = max(len(key) for key, _ in level)
        width = max(2, (PAGE_BYTES - PAGE.size) // (BRANCH_ELEMENT.size + longest))
        level = [_write_branch(pages, level[at : at + width]) for at in range(0, len(level), width)]
    return level[0][1]


def _write_branch(pages: _Pages, children: list[tuple[bytes, int]]) -> tuple[bytes, int]:
    elements = []
    place = len(children) * BRANCH_ELEMENT.size
    for key, number in children:
        elements.append(BRANCH_ELEMENT.pack(place, len(key), number))
        place += len(key) - BRANCH_ELEMENT.size
    content = b"".join(elements + [key for key, _ in children])
    return children[0][0], pages.add(BRANCH, len(children), content)
