"""Encoding the members of a POSIX pax archive. Files with holes are in GNU tar's sparse format 1.0."""

import functools
import struct

from sextant._shared.foundation.formats.tar.entries import BLOCK, ENCODING, XATTR_PREFIX, Entry
from sextant._shared.foundation.formats.tar.fields import byte_sum

END_OF_ARCHIVE = bytes(2 * BLOCK)
RECORD = 20 * BLOCK
"""tar pads an archive to a multiple of this."""
_NAME_BYTES = 100
_LARGEST_ID = 8**7 - 1
_LARGEST_NUMBER = 8**11 - 1
_SECOND = 10**9
_HEADER = struct.Struct("100s24s12s12s8sc100s8s64x16s167x")
"""Name; mode and owner; size; time; checksum; kind; link; magic and version; device."""
_MAGIC = b"ustar\x0000"
_NO_DEVICE = b"0000000\0" * 2
_SPARSE_NAME = b"GNUSparseFile.0/data"
"""Short, so that no pax record competes with the real name."""


def encode_head(entry: Entry) -> bytes:
    """Return the blocks that precede an entry's data."""
    name = entry.name.encode(ENCODING, "surrogateescape")
    link = entry.link.encode(ENCODING, "surrogateescape")
    records = b""
    sparse_map = b""
    if entry.sparse is not None:
        records += _sparse_records(name, entry.real_size)
        sparse_map = _sparse_map([*entry.sparse, (entry.real_size, 0)])
        name = _SPARSE_NAME
    if len(name) > _NAME_BYTES:
        records += _record(b"path", name)
    if len(link) > _NAME_BYTES:
        records += _record(b"linkpath", link)
    uid, gid = entry.uid, entry.gid
    if uid > _LARGEST_ID or gid > _LARGEST_ID:
        records += _record(b"uid", b"%d" % uid) + _record(b"gid", b"%d" % gid)
        uid = gid = 0
    seconds, fraction = divmod(entry.mtime_ns, _SECOND)
    if not 0 <= seconds <= _LARGEST_NUMBER:
        seconds, fraction = 0, 1
    if fraction:
        records += _record(b"mtime", _decimal_time(entry.mtime_ns))
    for attribute, value in entry.xattrs.items():
        escaped = attribute.replace("%", "%25").replace("=", "%3D")
        records += _record(f"{XATTR_PREFIX}{escaped}".encode(ENCODING, "surrogateescape"), value)
    access = b"%07o\0%07o\0%07o\0" % (entry.mode, uid, gid)
    device = _NO_DEVICE if entry.device == (0, 0) else b"%07o\0%07o\0" % entry.device
    header = _header(name, access, entry.size + len(sparse_map), seconds, entry.kind, link, device)
    return _extension(b"x", records) + header + sparse_map if records else header


def encode_global_record(keyword: str, value: str) -> bytes:
    """Return the blocks of a pax record that applies to the whole archive."""
    return _extension(b"g", _record(keyword.encode(), value.encode(ENCODING, "surrogateescape")))


def padding(size: int) -> bytes:
    """Return what follows ``size`` bytes of data."""
    return bytes(-size % BLOCK)


def _header(name: bytes, access: bytes, size: int, seconds: int, kind: bytes, link: bytes, device: bytes) -> bytes:
    # in base 256, since tarfile misreads a sparse member whose size is in a pax record
    size_field = b"%011o" % size if size <= _LARGEST_NUMBER else b"\x80" + size.to_bytes(11)
    block = _HEADER.pack(name, access, size_field, b"%011o" % seconds, b" " * 8, kind, link, _MAGIC, device)
    return b"%b%06o\0%b" % (block[:148], byte_sum(block), block[155:])


@functools.lru_cache(maxsize=64)
def _extension_header(kind: bytes, size: int) -> bytes:
    return _header(b"././@PaxHeader", b"0000000\0" * 3, size, 0, kind, b"", _NO_DEVICE)


def _extension(kind: bytes, records: bytes) -> bytes:
    return _extension_header(kind, len(records)) + records + padding(len(records))


def _record(keyword: bytes, value: bytes) -> bytes:
    """Return "LENGTH KEYWORD=VALUE" and a newline. The length counts its own digits."""
    rest = len(keyword) + len(value) + 3
    length = rest + len(str(rest + len(str(rest))))
    return b"%d %b=%b\n" % (length, keyword, value)


def _decimal_time(nanoseconds: int) -> bytes:
    sign = b"-" if nanoseconds < 0 else b""
    return sign + b"%d.%09d" % divmod(abs(nanoseconds), _SECOND)


def _sparse_records(name: bytes, real_size: int) -> bytes:
    values = {b"major": b"1", b"minor": b"0", b"name": name, b"realsize": b"%d" % real_size}
    return b"".join(_record(b"GNU.sparse." + keyword, value) for keyword, value in values.items())


def _sparse_map(extents: list[tuple[int, int]]) -> bytes:
    text = b"%d\n" % len(extents) + b"".join(b"%d\n%d\n" % extent for extent in extents)
    return text + padding(len(text))
