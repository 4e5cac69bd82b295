"""The DNS wire format (RFC 1035, EDNS0 of RFC 6891): parsing queries and encoding replies. No I/O."""

import struct
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Address, IPv6Address
from typing import Any

A, NS, CNAME, SOA, PTR, TXT, AAAA, SRV, OPT, ANY = 1, 2, 5, 6, 12, 16, 28, 33, 41, 255
MX, DNAME, IXFR, AXFR = 15, 39, 251, 252
CLASS_IN = 1
NOERROR, FORMERR, SERVFAIL, NXDOMAIN, NOTIMP, REFUSED = range(6)
BADVERS = 16

MAX_NAME = 255
MAX_LABEL = 63
PLAIN_UDP_SIZE = 512
MAX_UDP_SIZE = 1232
"""The size of replies that this server takes from others over UDP."""
MAX_DATAGRAM = 65507
MAX_TCP_SIZE = 65535
_HEADER = struct.Struct("!6H")
_FIXED = struct.Struct("!HHIH")
"""A record's type, class, TTL and length of data."""
_POINTER_TO_QUESTION = b"\xc0\x0c"
_POINTER, _MAX_POINTED = 0xC000, 0x3FFF
_TARGET_OFFSETS = {NS: 0, CNAME: 0, SOA: 0, PTR: 0, DNAME: 0, MX: 2, SRV: 6}
"""Where a record's data has a name, by type."""


class DNSFormatError(ValueError):
    """A malformed DNS message: truncated, with a bad label, or without exactly one question."""


@dataclass(frozen=True, slots=True)
class Query:
    """A DNS query. ``name`` is lower case without the final dot; ``udp_size`` is the client's maximum reply size."""

    id: int
    name: str
    type: int
    recursion_desired: bool
    opcode: int
    question: bytes
    udp_size: int
    has_edns: bool
    edns_version: int = 0
    dnssec_ok: bool = False
    checking_disabled: bool = False


@dataclass(frozen=True, slots=True)
class Record:
    """A resource record. ``data`` is its wire form."""

    name: str
    type: int
    data: bytes
    ttl: int = 30


@dataclass(frozen=True, slots=True)
class Answer:
    """A DNS response. ``authority`` carries the SOA of negative answers."""

    rcode: int = NOERROR
    records: Sequence[Record] = field(default_factory=tuple)
    authority: Sequence[Record] = field(default_factory=tuple)
    is_authoritative: bool = True
    additional: Sequence[Record] = field(default_factory=tuple)
    recursion_available: bool = False

    def mapped(self, change: Callable[[Record], Record]) -> Answer:
        """Return the response with ``change`` applied to the records of all sections."""
        records, authority = [*map(change, self.records)], [*map(change, self.authority)]
        additional = [*map(change, self.additional)]
        return Answer(self.rcode, records, authority, self.is_authoritative, additional, self.recursion_available)


FAILURE = Answer(SERVFAIL, is_authoritative=False)


def parse_query(data: bytes) -> Query:
    """Parse a DNS query from its wire format.

    Raises:
        DNSFormatError: it is not a query with exactly one question.

    """
    if len(data) < _HEADER.size:
        raise DNSFormatError(f"message of {len(data)} bytes is shorter than a header")
    message_id, flags, questions, answers, authorities, additionals = _HEADER.unpack_from(data)
    if flags & 0x8000 or questions != 1 or answers or authorities:
        raise DNSFormatError("not a query with exactly one question")
    name, offset = _read_name(data, _HEADER.size)
    if offset + 4 > len(data):
        raise DNSFormatError("the question is cut short")
    question_type = int.from_bytes(data[offset : offset + 2], "big")
    edns = _read_opt(data, offset + 4) if additionals else None
    size, edns_flags = edns or (0, 0)
    return Query(
        id=message_id,
        name=name,
        type=question_type,
        recursion_desired=bool(flags & 0x0100),
        opcode=flags >> 11 & 0xF,
        question=data[_HEADER.size : offset + 4],
        udp_size=max(PLAIN_UDP_SIZE, min(size, MAX_DATAGRAM)),
        has_edns=edns is not None,
        edns_version=edns_flags >> 16 & 0xFF,
        dnssec_ok=bool(edns_flags & 0x8000),
        checking_disabled=bool(flags & 0x0010),
    )


def _read_name(data: bytes, offset: int) -> tuple[str, int]:
    """Decode the uncompressed domain name at ``offset``; return it and the next offset.

    Names in questions are not compressed.
    """
    labels: list[str] = []
    total = 0
    while True:
        if offset >= len(data):
            raise DNSFormatError("a name is cut short")
        length = data[offset]
        offset += 1
        if not length:
            return ".".join(labels).lower(), offset
        total += length + 1
        if length > MAX_LABEL or total > MAX_NAME or offset + length > len(data):
            raise DNSFormatError("a name has a bad label")
        labels.append(data[offset : offset + length].decode("latin-1"))
        offset += length


def decode_name(data: bytes) -> str:
    """Decode an uncompressed domain name from a record's data."""
    return _read_name(data, 0)[0]


def build_query(name: str, kind: int) -> bytes:
    """Build a recursive DNS query for the record type ``kind``, advertising a UDP size of ``MAX_UDP_SIZE``."""
    opt = b"\0" + struct.pack("!HHIH", OPT, MAX_UDP_SIZE, 0, 0)
    return _HEADER.pack(0, 0x0100, 1, 0, 0, 1) + encode_name(name) + struct.pack("!HH", kind, CLASS_IN) + opt


def is_truncated(reply: bytes) -> bool:
    return len(reply) >= _HEADER.size and bool(reply[2] & 0x02)


def parse_reply(reply: bytes) -> Answer:
    """Parse another server's reply, decompressing names.

    Raises:
        DNSFormatError: it is cut short, or has a compression loop.

    """
    import dns.exception  # noqa: PLC0415 - slow to load, and only ExternalName services and rewrites need it
    import dns.message  # noqa: PLC0415

    def records(section: Iterable[Any]) -> list[Record]:
        return [
            Record(decode_name(rrset.name.to_digestable()), int(rrset.rdtype), rdata.to_digestable(), rrset.ttl)
            for rrset in section
            for rdata in rrset
        ]

    try:
        response = dns.message.from_wire(reply, one_rr_per_rrset=True, ignore_trailing=True)
    except dns.exception.DNSException as error:
        raise DNSFormatError(str(error)) from error
    return Answer(
        int(response.rcode()),
        records(response.answer),
        records(response.authority),
        is_authoritative=bool(response.flags & 0x0400),
        additional=records(response.additional),
        recursion_available=bool(response.flags & 0x0080),
    )


def limit_ttls(reply: bytes, seconds: int) -> bytes:
    """Return another server's reply with no TTL above ``seconds``. A damaged one is returned as it is."""
    limited = bytearray(reply)
    try:
        _, _, questions, *counts = _HEADER.unpack_from(reply)
        offset = _HEADER.size
        for _ in range(questions):
            offset = _skip_name(reply, offset) + 4
        for _ in range(sum(counts)):
            offset = _skip_name(reply, offset)
            kind, record_class, ttl, length = _FIXED.unpack_from(reply, offset)
            if kind != OPT:  # whose TTL holds flags
                _FIXED.pack_into(limited, offset, kind, record_class, min(ttl, seconds), length)
            offset += _FIXED.size + length
    except IndexError, struct.error:
        return reply
    return bytes(limited)


def _skip_name(data: bytes, offset: int) -> int:
    while 0 < data[offset] <= MAX_LABEL:
        offset += data[offset] + 1
    return offset + (2 if data[offset] else 1)


def _read_opt(data: bytes, offset: int) -> tuple[int, int] | None:
    """Return the UDP payload size and the flags of the OPT record that follows the question; None if there is none."""
    if len(data) < offset + 1 + _FIXED.size or data[offset]:
        return None
    kind, size, flags, _ = _FIXED.unpack_from(data, offset + 1)
    return (size, flags) if kind == OPT else None


def is_valid_name(name: str) -> bool:
    """Whether a name without the final dot can be encoded. The root is ""."""
    labels = name.split(".") if name else []
    return name.isascii() and len(name) <= MAX_NAME - 2 and all(0 < len(label) <= MAX_LABEL for label in labels)


def is_within(name: str, zone: str) -> bool:
    """Whether ``name`` is ``zone`` or lies below it."""
    return not zone or name == zone or name.endswith(f".{zone}")


def is_in_zones(name: str, zones: Iterable[str]) -> bool:
    return any(is_within(name, zone) for zone in zones)


def address_of_reverse(name: str) -> str:
    """Return the address that a name under in-addr.arpa or ip6.arpa stands for, or "" if it stands for none."""
    labels = name.split(".")[-3::-1]
    try:
        if name.endswith(".in-addr.arpa"):
            return str(IPv4Address(".".join(labels)))
        is_complete = name.endswith(".ip6.arpa") and [len(label) for label in labels] == [1] * 32
        return str(IPv6Address(bytes.fromhex("".join(labels)))) if is_complete else ""
    except ValueError:
        return ""


def encode_name(name: str) -> bytes:
    """Encode a domain name in DNS wire format, without compression."""
    labels = [label.encode("latin-1") for label in name.split(".") if label]
    return b"".join(bytes([len(label)]) + label for label in labels) + b"\0"


def build_reply(query: Query, answer: Answer, *, limit: int | None = None) -> bytes:
    """Encode the DNS reply to ``query``.

    Without a limit the reply is for TCP. One that is too long has its names compressed; if that is not enough, it keeps
    the records that fit, and the TC bit is set.
    """
    opt = b""
    if query.has_edns:
        opt = b"\0" + _FIXED.pack(OPT, query.udp_size, answer.rcode >> 4 << 24 | 0x8000 * query.dnssec_ok, 0)
    room = (MAX_TCP_SIZE if limit is None else limit) - _HEADER.size - len(query.question) - len(opt)
    records = [*answer.records, *answer.authority, *answer.additional]
    body, kept = b"".join(_encode_record(query, record) for record in records), len(records)
    if len(body) > room:
        body, kept = _compressed(query, records, room)
    answers = min(kept, len(answer.records))
    authorities = min(kept - answers, len(answer.authority))
    flags = 0x8000 | query.opcode << 11 | 0x0400 * answer.is_authoritative | 0x0200 * (kept < len(records))
    flags |= 0x0100 * query.recursion_desired | 0x0080 * answer.recursion_available
    flags |= 0x0010 * query.checking_disabled | answer.rcode & 0xF
    header = _HEADER.pack(query.id, flags, 1, answers, authorities, kept - answers - authorities + query.has_edns)
    return header + query.question + body + opt


def _encode_record(query: Query, record: Record) -> bytes:
    name = _POINTER_TO_QUESTION if record.name == query.name else encode_name(record.name)
    return name + _FIXED.pack(record.type, CLASS_IN, record.ttl, len(record.data)) + record.data


def _compressed(query: Query, records: Sequence[Record], room: int) -> tuple[bytes, int]:
    """Encode as many records as fit into ``room`` bytes after the question, and return them and their number."""
    offsets: dict[bytes, int] = {}

    def shortened(name: bytes, at: int) -> bytes:
        """Replace the longest known suffix of a name that will stand at offset ``at``, and note the longer ones."""
        start = 0
        while name[start]:
            if (known := offsets.get(name[start:])) is not None:
                return name[:start] + (_POINTER | known).to_bytes(2, "big")
            if at + start <= _MAX_POINTED:
                offsets[name[start:]] = at + start
            start += name[start] + 1
        return name

    shortened(query.question[:-4].lower(), _HEADER.size)
    body, first = bytearray(), _HEADER.size + len(query.question)
    for count, record in enumerate(records):
        owner, data = shortened(encode_name(record.name), first + len(body)), record.data
        at = first + len(body) + len(owner) + _FIXED.size
        if record.type in (NS, CNAME, PTR):
            data = shortened(data, at)
        elif record.type == SRV:  # its target is never compressed (RFC 2782), but others may point to it
            shortened(data[_TARGET_OFFSETS[SRV] :], at + _TARGET_OFFSETS[SRV])
        if at + len(data) - first > room:
            return bytes(body), count
        body += owner + _FIXED.pack(record.type, CLASS_IN, record.ttl, len(data)) + data
    return bytes(body), len(records)


def with_target(record: Record, change: Callable[[str], str]) -> Record:
    """Return the record with ``change`` applied to the name in its data, if it has one."""
    if (start := _TARGET_OFFSETS.get(record.type)) is None:
        return record
    target, end = _read_name(record.data, start)
    return replace(record, data=record.data[:start] + encode_name(change(target)) + record.data[end:])


def address_record(name: str, address: str, ttl: int = 30) -> Record:
    """Build an A record for an IPv4 address, or an AAAA record for an IPv6 address."""
    if ":" in address:
        return Record(name, AAAA, IPv6Address(address).packed, ttl)
    return Record(name, A, IPv4Address(address).packed, ttl)


def srv_record(name: str, port: int, target: str, *, weight: int = 100, ttl: int = 30) -> Record:
    return Record(name, SRV, struct.pack("!HHH", 0, weight, port) + encode_name(target), ttl)


def name_record(name: str, kind: int, target: str, ttl: int = 30) -> Record:
    """Build a DNS record whose data is a domain name, such as PTR or NS."""
    return Record(name, kind, encode_name(target), ttl)


def text_record(name: str, text: str, ttl: int = 30) -> Record:
    data = text.encode()
    return Record(name, TXT, bytes([len(data)]) + data, ttl)


def soa_record(zone: str, serial: int, ttl: int = 5) -> Record:
    data = encode_name(f"ns.dns.{zone}") + encode_name(f"hostmaster.{zone}")
    return Record(zone, SOA, data + struct.pack("!5I", serial & 0xFFFFFFFF, 7200, 1800, 86400, ttl), ttl)
