"""The DNS wire format (RFC 1035, EDNS0 of RFC 6891): parsing queries and encoding replies. No I/O."""

import struct
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Address, IPv6Address
from itertools import chain

A, NS, CNAME, SOA, PTR, TXT, AAAA, SRV, OPT, ANY = 1, 2, 5, 6, 12, 16, 28, 33, 41, 255
CLASS_IN = 1
NOERROR, FORMERR, SERVFAIL, NXDOMAIN, NOTIMP, REFUSED = range(6)

MAX_NAME = 255
MAX_LABEL = 63
PLAIN_UDP_SIZE = 512
MAX_UDP_SIZE = 1232
MAX_TCP_SIZE = 65535
_HEADER = struct.Struct("!6H")
_POINTER_TO_QUESTION = b"\xc0\x0c"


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
    size = _edns_size(data, offset + 4) if additionals else None
    return Query(
        id=message_id,
        name=name,
        type=question_type,
        recursion_desired=bool(flags & 0x0100),
        opcode=flags >> 11 & 0xF,
        question=data[_HEADER.size : offset + 4],
        udp_size=max(PLAIN_UDP_SIZE, min(size or PLAIN_UDP_SIZE, MAX_UDP_SIZE)),
        has_edns=size is not None,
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


def parse_answers(reply: bytes) -> list[Record]:
    """Parse the address and CNAME records of a reply, decompressing names.

    Raises:
        DNSFormatError: it is truncated, or has a compression loop.

    """
    import dns.exception  # noqa: PLC0415 - slow to load, and only ExternalName services need it
    import dns.message  # noqa: PLC0415

    try:
        response = dns.message.from_wire(reply, one_rr_per_rrset=True, ignore_trailing=True)
    except dns.exception.DNSException as error:
        raise DNSFormatError(str(error)) from error
    return [
        Record(decode_name(rrset.name.to_digestable()), int(rrset.rdtype), rdata.to_digestable(), rrset.ttl)
        for rrset in response.answer
        if rrset.rdtype in (A, AAAA, CNAME)
        for rdata in rrset
    ]


def _edns_size(data: bytes, offset: int) -> int | None:
    """Return the EDNS0 UDP payload size from the OPT record that follows the question; None if there is none."""
    if len(data) >= offset + 11 and data[offset] == 0 and data[offset + 1 : offset + 3] == OPT.to_bytes(2, "big"):
        return int.from_bytes(data[offset + 3 : offset + 5], "big")
    return None


def encode_name(name: str) -> bytes:
    """Encode a domain name in DNS wire format, without compression."""
    labels = [label.encode("latin-1") for label in name.split(".") if label]
    return b"".join(bytes([len(label)]) + label for label in labels) + b"\0"


def build_reply(query: Query, answer: Answer, *, limit: int | None = None) -> bytes:
    """Encode the DNS reply to ``query``.

    If it exceeds ``limit`` bytes, only the question is kept and the TC bit is set. Without a limit the reply is for
    TCP, where a client cannot ask again: it keeps the records that fit in a message.
    """
    room = (MAX_TCP_SIZE if limit is None else limit) - len(_encode(query, Answer(), truncated=False))
    for count, record in enumerate(chain(answer.records, answer.authority)):
        room -= len(_encode_record(query, record))
        if room < 0:
            kept = answer.records[:count] if limit is None else ()
            return _encode(query, replace(answer, records=kept, authority=()), truncated=True)
    return _encode(query, answer, truncated=False)


def _encode(query: Query, answer: Answer, *, truncated: bool) -> bytes:
    flags = 0x8000 | query.opcode << 11 | answer.rcode | 0x0080
    flags |= 0x0400 * answer.is_authoritative | 0x0200 * truncated | 0x0100 * query.recursion_desired
    header = _HEADER.pack(query.id, flags, 1, len(answer.records), len(answer.authority), int(query.has_edns))
    records = (_encode_record(query, record) for record in (*answer.records, *answer.authority))
    opt = b"\0" + struct.pack("!HHIH", OPT, MAX_UDP_SIZE, 0, 0) if query.has_edns else b""
    return header + query.question + b"".join(records) + opt


def _encode_record(query: Query, record: Record) -> bytes:
    name = _POINTER_TO_QUESTION if record.name == query.name else encode_name(record.name)
    return name + struct.pack("!HHIH", record.type, CLASS_IN, record.ttl, len(record.data)) + record.data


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
