"""Noticing that another program has emptied or edited an nftables table.

The kernel keeps rules in a form that cannot be compared with the text that made them. So a table's owner takes a
fingerprint of that form after each write, and compares it later. The kernel is read by netlink, without a process,
and only when the generation of the ruleset has changed.
"""

import contextlib
import hashlib
import logging
import socket
import struct
from collections.abc import Iterator, Sequence

NETLINK_NETFILTER = 12
FAMILIES = {"inet": 1, "ip": 2, "bridge": 7, "ip6": 10}
GET_TABLE = 0xA01
_GET_CHAIN = 0xA04
_GET_RULE = 0xA07
_GET_ELEMENTS = 0xA0D
_GET_GENERATION = 0xA10
_REQUEST = 0x1
_DUMP = 0x300
_ERROR = 2
_DONE = 3
_HEADER = struct.Struct("=IHHII")  # nlmsghdr: length, type, flags, sequence number, port
_SUBHEADER_BYTES = 4  # nfgenmsg: family, version, generation
TABLE_NAME = 1
"""The first attribute of a table and of all that it contains."""
_SET_NAME = 2
_ELEMENTS = 3
_READ_ATTEMPTS = 3

logger = logging.getLogger("sextant.nftables")


class TableSeal:
    """Tells whether ``table``, a family and a name, is as its owner left it. So must the elements of ``sets`` be."""

    def __init__(self, table: str, sets: Sequence[str] = ()) -> None:
        self._table = table
        self._sets = sets
        self._sealed: bytes | None = None
        self._seen: bytes | None = None
        self._seen_generation: int | None = None

    @contextlib.contextmanager
    def writing(self) -> Iterator[None]:
        """Enclose the owner's transaction. One that raises has changed nothing."""
        before = self._sealed
        self._sealed = None
        try:
            yield
        except BaseException:
            self._sealed = before
            raise
        self._sealed = self._fingerprint()

    def is_broken(self) -> bool:
        """Whether the table has changed since the last write. False if it is missing, or cannot be read."""
        if self._sealed is None or self._fingerprint() in (None, self._sealed):
            return False
        logger.warning("nftables table %s was changed by another program and is written again", self._table)
        return True

    def _fingerprint(self) -> bytes | None:
        for _ in range(_READ_ATTEMPTS):  # any transaction during a dump can make it skip entries
            current = read_generation()
            if current == self._seen_generation:
                break
            self._seen = self._read()
            self._seen_generation = current
        return self._seen

    def _read(self) -> bytes | None:
        family_name, _, name = self._table.partition(" ")
        family = FAMILIES[family_name]
        table = name_attribute(TABLE_NAME, name)
        parts = query(GET_TABLE, family, table)
        if not parts:
            return None
        for request in (_GET_CHAIN, _GET_RULE):
            parts += [entry for entry in query(request, family, table, _DUMP) if entry.startswith(table)]
        for set_name in self._sets:
            replies = query(_GET_ELEMENTS, family, table + name_attribute(_SET_NAME, set_name), _DUMP)
            lists = (value for reply in replies for kind, value in attributes_in(reply) if kind == _ELEMENTS)
            parts += sorted(element for listed in lists for _, element in attributes_in(listed))
        return hashlib.sha256(b"".join(parts)).digest()


def read_generation() -> int | None:
    replies = query(_GET_GENERATION, 0, b"")
    return int.from_bytes(replies[0][4:8]) if replies else None  # the first attribute, NFTA_GEN_ID


def query(request: int, family: int, attributes: bytes, flags: int = 0) -> list[bytes]:
    """Return the attributes of each reply to a netlink request; none if the kernel refuses it."""
    body = bytes([family, 0, 0, 0]) + attributes
    replies: list[bytes] = []
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_NETFILTER) as link:
            link.send(_HEADER.pack(_HEADER.size + len(body), request, _REQUEST | flags, 0, 0) + body)
            while flags & _DUMP or not replies:
                for kind, reply in messages(link.recv(1 << 16)):
                    if kind in (_DONE, _ERROR):
                        return replies
                    replies.append(reply)
    except OSError:
        return []
    return replies


def messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the type and the attributes of each message in a netlink datagram."""
    offset = 0
    while offset + _HEADER.size <= len(data):
        length, kind, *_ = _HEADER.unpack_from(data, offset)
        yield kind, data[offset + _HEADER.size + _SUBHEADER_BYTES : offset + length]
        offset += max(_HEADER.size, _aligned(length))


def name_attribute(kind: int, name: str) -> bytes:
    value = name.encode() + b"\0"
    return struct.pack("=HH", 4 + len(value), kind) + value.ljust(_aligned(len(value)), b"\0")


def attributes_in(data: bytes) -> Iterator[tuple[int, bytes]]:
    offset = 0
    while offset < len(data):
        length, kind = struct.unpack_from("=HH", data, offset)
        yield kind & 0x3FFF, data[offset + 4 : offset + length]  # the upper bits are flags
        offset += max(4, _aligned(length))


def _aligned(length: int) -> int:
    return (length + 3) & ~3
