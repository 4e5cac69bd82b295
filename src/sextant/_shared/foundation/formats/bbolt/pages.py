"""bbolt's page layout. All numbers are little-endian; see go.etcd.io/bbolt/internal/common.

A file consists of fixed-size pages, each of which may extend over ``overflow`` following ones. The first two are meta
pages; the one with the higher transaction id is current.
"""

import struct
from typing import Final, NamedTuple

PAGE_BYTES: Final = 4096
"""The page size of files written here. etcd uses its machine's page size."""
PAGE: Final = struct.Struct("<QHHI")
"""The page header: id, flags, element count, overflow."""
BRANCH, LEAF, META, FREELIST = 1, 2, 4, 16
LEAF_ELEMENT: Final = struct.Struct("<IIII")
"""A leaf element: flags, key offset relative to the element, key length, length of the value that follows the key."""
BRANCH_ELEMENT: Final = struct.Struct("<IIQ")
"""A branch element: key offset relative to the element, key length, id of the child page."""
IS_BUCKET: Final = 1
BUCKET: Final = struct.Struct("<QQ")
"""A bucket header: root page id and sequence. If the root is 0, the page is inline and follows."""

_META: Final = struct.Struct("<IIIIQQQQQ")
_CHECKSUM: Final = struct.Struct("<Q")
_MAGIC: Final = 0xED0CDAED
_VERSION: Final = 2
META_BYTES: Final = _META.size + _CHECKSUM.size


class Meta(NamedTuple):
    """The contents of a meta page."""

    page_bytes: int
    root: int
    """The page id of the root bucket."""
    free_list: int
    end: int
    """The number of pages in the file."""
    transaction: int

    def encode(self) -> bytes:
        data = _META.pack(_MAGIC, _VERSION, self.page_bytes, 0, self.root, 0, *self[2:])
        return data + _CHECKSUM.pack(_fnv1a(data))


def decode_meta(data: bytes) -> Meta | None:
    """Decode the bytes after a meta page's header. Returns None if they are invalid."""
    if len(data) < META_BYTES:
        return None
    magic, version, page_bytes, _, root, _, *rest = _META.unpack_from(data)
    is_whole = _CHECKSUM.unpack_from(data, _META.size) == (_fnv1a(data[: _META.size]),)
    return Meta(page_bytes, root, *rest) if (magic, version, is_whole) == (_MAGIC, _VERSION, True) else None


def _fnv1a(data: bytes) -> int:
    value = 0xCBF29CE484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001B3 % (1 << 64)
    return value
