"""Questions to DNS servers and their answers as bytes. Pure. See RFC 1035, 2782 and 6891."""

import struct
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address
from typing import Final

TYPES: Final = {"A": 1, "NS": 2, "MX": 15, "AAAA": 28, "SRV": 33}
OK: Final = 0
NO_SUCH_NAME: Final = 3
LARGEST_DATAGRAM: Final = 4096
_OPTIONS: Final = 41
_INTERNET: Final = 1
_RECURSION: Final = 0x0100
_MOST_POINTERS: Final = 64
_HEADER: Final = struct.Struct(">6H")
_RECORD: Final = struct.Struct(">HHIH")


class MessageError(ValueError):
    """The bytes are no answer to the question."""


@dataclass(frozen=True, slots=True)
class Record:
    """One answer: an address for ``A`` and ``AAAA``, else the name of a host; ``port`` only with ``SRV``."""

    type: str
    target: str
    port: int = 0


@dataclass(frozen=True, slots=True)
class Answer:
    """What a server says."""

    code: int
    is_truncated: bool
    records: tuple[Record, ...]


def question(number: int, name: str, type_: str) -> bytes:
    """Return a question for the records of a name.

    Raises:
        MessageError: this cannot be a name.

    """
    labels = [label.encode("ascii", "replace") for label in name.strip(".").split(".")]
    if not all(0 < len(label) < 64 for label in labels) or sum(map(len, labels)) + len(labels) > 254:
        raise MessageError(f"invalid domain name {name!r}")
    encoded = b"".join(bytes([len(label)]) + label for label in labels) + b"\0"
    options = b"\0" + _RECORD.pack(_OPTIONS, LARGEST_DATAGRAM, 0, 0)
    return (
        _HEADER.pack(number, _RECURSION, 1, 0, 0, 1) + encoded + struct.pack(">HH", TYPES[type_], _INTERNET) + options
    )


def parse_answer(data: bytes, number: int) -> Answer:
    """Read the answer to the question with this number.

    Raises:
        MessageError: it is none, or malformed.

    """
    try:
        found, flags, questions, answers, _, _ = _HEADER.unpack_from(data)
        if found != number or not flags & 0x8000:
            raise MessageError("not an answer to this question")
        at = _HEADER.size
        for _ in range(questions):
            _, at = _name(data, at)
            at += 4
        records: list[Record] = []
        for _ in range(answers):
            _, at = _name(data, at)
            type_, _, _, size = _RECORD.unpack_from(data, at)
            at += _RECORD.size
            if at + size > len(data):
                raise MessageError("a record goes beyond the end")
            record = _record(data, at, size, type_)
            records += [record] if record is not None else []
            at += size
    except (struct.error, IndexError) as error:
        raise MessageError("unexpected end of the message") from error
    return Answer(flags & 0xF, bool(flags & 0x0200), tuple(records))


def _record(data: bytes, at: int, size: int, type_: int) -> Record | None:
    match type_:
        case 1 if size == 4:
            return Record("A", str(IPv4Address(data[at : at + 4])))
        case 28 if size == 16:
            return Record("AAAA", str(IPv6Address(data[at : at + 16])))
        case 2:
            return Record("NS", _name(data, at)[0])
        case 15:
            return Record("MX", _name(data, at + 2)[0])
        case 33:
            (port,) = struct.unpack_from(">H", data, at + 4)
            return Record("SRV", _name(data, at + 6)[0], port)
    return None


def _name(data: bytes, at: int) -> tuple[str, int]:
    """Return the name at ``at`` with its final dot, and where it ends there."""
    labels: list[str] = []
    end = 0
    pointers = 0
    while size := data[at]:
        if size >= 0xC0:
            end = end or at + 2
            at = (size & 0x3F) << 8 | data[at + 1]
            pointers += 1
            if pointers > _MOST_POINTERS:
                raise MessageError("a name refers to itself")
            continue
        labels.append(data[at + 1 : at + 1 + size].decode("ascii", "replace"))
        at += 1 + size
    return ".".join(labels) + ".", end or at + 1
