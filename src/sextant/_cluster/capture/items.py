"""An entry of a volume without its data: what must be noted while its pod is frozen, to be written afterwards."""

import os
import stat
import tarfile

import msgspec

from sextant._cluster.capture import xattrs
from sextant._cluster.capture.walking import Found

_TYPES = {
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
    stat.S_IFCHR: tarfile.CHRTYPE,
    stat.S_IFBLK: tarfile.BLKTYPE,
}


class Item(msgspec.Struct, array_like=True):
    """A file, directory, link or special file, by its path in the data directory."""

    name: bytes
    mode: int
    uid: int
    gid: int
    size: int
    mtime: tuple[int, int]
    """Seconds and nanoseconds."""
    device: int
    attributes: dict[bytes, bytes]
    target: bytes = b""
    """What a symbolic link points to, or an earlier name of a hard-linked file."""
    key: str = ""
    """The name of a regular file's staged copy."""


encode_item = msgspec.msgpack.Encoder().encode
decode_item = msgspec.msgpack.Decoder(Item).decode


def describe(found: Found) -> Item:
    status = found.status
    return Item(
        name=os.fsencode(found.name),
        mode=status.st_mode,
        uid=status.st_uid,
        gid=status.st_gid,
        size=status.st_size,
        mtime=divmod(status.st_mtime_ns, 10**9),
        device=status.st_rdev,
        attributes=xattrs.read(f"/proc/self/fd/{found.parent}/{found.entry}", found.name),
        target=os.readlink(os.fsencode(found.entry), dir_fd=found.parent) if stat.S_ISLNK(status.st_mode) else b"",
    )


def header_of(item: Item) -> tarfile.TarInfo:
    header = tarfile.TarInfo(os.fsdecode(item.name))
    header.mode = stat.S_IMODE(item.mode)
    header.uid = item.uid
    header.gid = item.gid
    header.mtime = item.mtime[0] + item.mtime[1] / 1e9
    header.linkname = os.fsdecode(item.target)
    if stat.S_ISREG(item.mode) and item.target:
        header.type = tarfile.LNKTYPE
        return header
    header.type = _TYPES[stat.S_IFMT(item.mode)]
    header.size = item.size if header.isreg() else 0
    header.devmajor = os.major(item.device)
    header.devminor = os.minor(item.device)
    header.pax_headers = xattrs.as_records(item.attributes, header.name)
    return header
