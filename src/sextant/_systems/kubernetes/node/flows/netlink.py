"""Writes nftables rules and reads sets over netlink, since starting ``nft`` would delay each pod.

The numbers are those of ``linux/netfilter/nf_tables.h``. ``_fields`` takes attributes in the order of their enums.
"""

import errno
import os
import socket
import struct
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from sextant._shared.foundation.linux.nftables_seal import FAMILIES, GET_TABLE, NETLINK_NETFILTER, attributes_in
from sextant._shared.kube.kinds.flows import RETENTION_SECONDS

MAX_ELEMENTS = 512
"""The size of each set. A full one takes no further keys, and goes on counting those that it has."""
GC_SECONDS = 300
"""The kernel's default would wake it for each set every second."""
NETWORK_HEADER, TRANSPORT_HEADER = 1, 2
EQUAL, UNEQUAL, LESS, AT_LEAST = 0, 1, 2, 5
HOOK_INPUT, HOOK_OUTPUT = 1, 3
_FIRST_REGISTER = 8  # of those with 32 bits
_HEADER = struct.Struct("=IHHII")
_NEW_TABLE, _NEW_CHAIN, _NEW_RULE, _NEW_SET, _GET_ELEMENTS = 0xA00, 0xA03, 0xA06, 0xA09, 0xA0D
_ERROR, _DONE, _BATCH_BEGIN, _BATCH_END = 2, 3, 16, 17
_REQUEST, _DUMP, _CREATE, _APPEND = 0x1, 0x300, 0x400, 0x800
_SUBSYSTEM = 10
_DYNAMIC_WITH_TIMEOUT = 0x30
type _Value = bytes | str | int | None


class Tally(NamedTuple):
    """A set element's number of packets, and the time of the last."""

    packets: int = 0
    last: float = 0.0


def _attribute(kind: int, value: _Value) -> bytes:
    if value is None:
        return b""
    if isinstance(value, str):
        value = value.encode() + b"\0"
    elif isinstance(value, int):
        value = value.to_bytes(4, signed=True)
    return struct.pack("=HH", 4 + len(value), kind) + value + bytes(-len(value) % 4)


def _fields(**values: _Value) -> bytes:
    """Encode attributes, numbered from 1 in the given order. None leaves one out."""
    return b"".join(_attribute(kind, value) for kind, value in enumerate(values.values(), 1))


def _expression(name: str, /, **values: _Value) -> bytes:
    return _fields(element=_fields(name=name, data=_fields(**values)))


def load(header: int, offset: int, length: int, word: int = 0) -> bytes:
    """Load bytes of the packet into the registers, from the 32-bit ``word`` on."""
    return _expression("payload", register=_FIRST_REGISTER + word, base=header, offset=offset, length=length)


def mask(bits: int) -> bytes:
    """Clear all other bits of the loaded 32-bit word. The kernel inlines a mask of no other length."""
    kept = _fields(value=bits.to_bytes(4))
    flipped = _fields(value=bytes(4))
    return _expression("bitwise", source=_FIRST_REGISTER, target=_FIRST_REGISTER, length=4, mask=kept, xor=flipped)


def compare(value: int, length: int = 1, operator: int = EQUAL) -> bytes:
    """End the rule unless the loaded number compares so with ``value``."""
    return _expression("cmp", register=_FIRST_REGISTER, operator=operator, data=_fields(value=value.to_bytes(length)))


def count_in(set_name: str) -> bytes:
    """Count the packet under the loaded key, and renew the element's timeout."""
    counter = _fields(name="counter", data=b"")
    return _expression(
        "dynset", name=set_name, id=None, is_update=1, key=_FIRST_REGISTER, data=None, timeout=None, expression=counter
    )


def accept() -> bytes:
    """End this chain. Other tables still see the packet."""
    return _expression("immediate", register=0, data=_fields(value=None, verdict=_fields(code=1)))


def _message(family: str, kind: int, flags: int, attributes: bytes, resource: int = 0) -> bytes:
    body = struct.pack("!BBH", FAMILIES[family], 0, resource) + attributes
    return _HEADER.pack(_HEADER.size + len(body), kind, _REQUEST | flags, 0, 0) + body


def new_set(family: str, table: str, name: str, key_type: int, key_length: int) -> bytes:
    attributes = _fields(
        table=table,
        name=name,
        flags=_DYNAMIC_WITH_TIMEOUT,
        key_type=key_type,
        key_length=key_length,
        data_type=None,
        data_length=None,
        policy=None,
        description=_fields(size=MAX_ELEMENTS),
        id=1,
        timeout=(RETENTION_SECONDS * 1000).to_bytes(8),
        gc_interval=GC_SECONDS * 1000,
    )
    return _message(family, _NEW_SET, _CREATE, attributes)


def new_chain(family: str, table: str, name: str, hook: int, priority: int, rules: Sequence[bytes]) -> bytes:
    chain = _fields(table=table, handle=None, name=name, hook=_fields(number=hook, priority=priority))
    bodies = (_fields(table=table, chain=name, handle=None, expressions=rule) for rule in rules)
    additions = (_message(family, _NEW_RULE, _CREATE | _APPEND, body) for body in bodies)
    return _message(family, _NEW_CHAIN, _CREATE, chain) + b"".join(additions)


class Table:
    """The tables of one name in the creating thread's network namespace, which this keeps alive.

    The kernel handles a request while it is sent, so no reply needs to be waited for. Methods raise ``OSError``.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_NETFILTER)

    def close(self) -> None:
        self._socket.close()

    def ensure(self, family: str, contents: bytes) -> None:
        """Create the table with its sets and chains in one transaction, unless it exists."""
        name = _fields(name=self._name)
        try:
            list(self._ask(_message(family, GET_TABLE, 0, name)))
        except FileNotFoundError:
            begin, end = (_message(family, kind, 0, b"", _SUBSYSTEM) for kind in (_BATCH_BEGIN, _BATCH_END))
            list(self._ask(begin + _message(family, _NEW_TABLE, _CREATE, name) + contents + end))

    def read(self, family: str, set_name: str, key_length: int, now: float) -> dict[bytes, Tally]:
        """Return a set's elements by key. A pod with NET_ADMIN can have replaced the set, so its form is checked."""
        replies = self._ask(_message(family, _GET_ELEMENTS, _DUMP, _fields(table=self._name, set=set_name)))
        elements = (element for reply in replies for _, element in attributes_in(_nested(reply, 3)))
        tallies = {}
        for element in islice(elements, 4 * MAX_ELEMENTS):  # a dump can repeat elements
            key = _nested(element, 1, 1)  # KEY, VALUE
            if len(key) != key_length:
                raise OSError(errno.EINVAL, f"the set {set_name} was replaced")
            packets = int.from_bytes(_nested(element, 7, 2, 2))  # EXPR, DATA, PACKETS
            seconds_left = int.from_bytes(_nested(element, 5)) / 1000  # EXPIRATION
            tallies[key] = Tally(packets, now - max(0, RETENTION_SECONDS - seconds_left))
        return tallies

    def _ask(self, request: bytes) -> Iterator[bytes]:
        """Send a request, and yield the attributes of each reply."""
        self._socket.send(request)
        while True:
            try:
                data = self._socket.recv(1 << 16)
            except BlockingIOError:
                return
            while data:
                length, kind, *_ = _HEADER.unpack_from(data)
                if kind not in (_ERROR, _DONE):
                    yield data[_HEADER.size + 4 : length]
                elif code := -struct.unpack_from("=i", data, _HEADER.size)[0]:
                    raise OSError(code, os.strerror(code))
                data = data[length + -length % 4 :]


def _nested(data: bytes, *path: int) -> bytes:
    for kind in path:
        data = dict(attributes_in(data)).get(kind, b"")
    return data
