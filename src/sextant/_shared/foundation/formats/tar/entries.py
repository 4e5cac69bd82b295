"""The header of a tar archive's member."""

import marshal
import sys

import msgspec

BLOCK = 512
REGULAR, HARDLINK, SYMLINK, CHAR, BLOCK_DEVICE, DIRECTORY, FIFO = b"0", b"1", b"2", b"3", b"4", b"5", b"6"
XATTR_PREFIX = "SCHILY.xattr."
ENCODING = sys.getfilesystemencoding()
"""Names are bytes in an archive, and text as the functions of ``os`` take it in an ``Entry``."""


class TarError(ValueError):
    """An archive is malformed, or ends too early."""


class Entry(msgspec.Struct, gc=False):
    """A tar member with ``size`` bytes of data."""

    name: str
    kind: bytes
    mode: int = 0
    uid: int = 0
    gid: int = 0
    size: int = 0
    mtime_ns: int = 0
    link: str = ""
    device: tuple[int, int] = (0, 0)
    xattrs: dict[str, bytes] = {}
    sparse: list[tuple[int, int]] | None = None
    """For a file with holes, the offset and length of each part of the data. The file has ``real_size`` bytes."""
    real_size: int = 0


def pack_entry(entry: Entry) -> bytes:
    """Encode an entry for this process's own scratch files. Unlike msgpack, marshal takes any name and any time."""
    return marshal.dumps(msgspec.structs.astuple(entry))


def unpack_entry(packed: bytes) -> Entry:
    return Entry(*marshal.loads(packed, allow_code=False))  # noqa: S302 - what pack_entry has made
