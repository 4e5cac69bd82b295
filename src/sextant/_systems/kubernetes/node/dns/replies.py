"""Reads the addresses in a DNS reply, quickly enough to do so for every reply that a pod receives. No I/O."""

import struct
from typing import NamedTuple

from sextant._systems.kubernetes.node.dns.message import (
    _FIXED,
    _HEADER,
    AAAA,
    A,
    DNSFormatError,
    _read_name,
    _skip_name,
)

_IS_REPLY, _IS_TRUNCATED = 0x8000, 0x0200
_MAX_RECORDS = 32


class AddressReply(NamedTuple):
    """``addresses`` are those of IPv4. A truncated reply ``has_addresses`` even if it lists none."""

    name: str
    type: int
    has_addresses: bool
    addresses: list[str]


def read_addresses(message: bytes) -> AddressReply | None:
    """Return None unless ``message`` is a well-formed reply to a question for A or AAAA records."""
    try:
        _, flags, questions, answers, _, _ = _HEADER.unpack_from(message)
        name, offset = _read_name(message, _HEADER.size)
        asked, _ = struct.unpack_from("!HH", message, offset)
        if not flags & _IS_REPLY or questions != 1 or asked not in (A, AAAA):
            return None
        offset += 4
        found = []
        for _ in range(min(answers, _MAX_RECORDS)):
            offset = _skip_name(message, offset)
            kind, _, _, length = _FIXED.unpack_from(message, offset)
            offset += _FIXED.size + length
            if kind == asked:
                found.append(message[offset - length : offset])
    except DNSFormatError, IndexError, struct.error:
        return None
    addresses = [".".join(map(str, data)) for data in found if len(data) == 4]
    return AddressReply(name, asked, bool(found or flags & _IS_TRUNCATED), addresses)
