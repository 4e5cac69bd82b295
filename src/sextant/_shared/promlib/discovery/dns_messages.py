"""Encoding and decoding of DNS messages for service discovery. dnspython is slow to load, so it is imported lazily."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from dns.message import Message

TYPES: Final = {"A": 1, "NS": 2, "MX": 15, "AAAA": 28, "SRV": 33}
OK: Final = 0
NO_SUCH_NAME: Final = 3
LARGEST_DATAGRAM: Final = 4096


class MessageError(ValueError):
    """A DNS query cannot be encoded, or a response is malformed or does not match the query."""


@dataclass(frozen=True, slots=True)
class Record:
    """A DNS answer record: an IP address for ``A`` and ``AAAA``, else a host name.

    Only ``SRV`` records have a ``port``.
    """

    type: str
    target: str
    port: int = 0


@dataclass(frozen=True, slots=True)
class Answer:
    """A DNS server's response."""

    code: int
    is_truncated: bool
    records: tuple[Record, ...]


def make_query(name: str, type_: str) -> Message:
    """Build a recursive DNS query with a random id. ``type_`` is the record type, such as ``SRV``.

    Raises:
        MessageError: the name is invalid.

    """
    import dns.message  # noqa: PLC0415

    if not name.strip("."):
        raise MessageError(f"invalid domain name {name!r}")
    try:
        return dns.message.make_query(
            name.strip(".") + ".", dns.rdatatype.RdataType(TYPES[type_]), use_edns=0, payload=LARGEST_DATAGRAM
        )
    except dns.exception.DNSException as error:
        raise MessageError(f"invalid domain name {name!r}") from error


def answer_of(response: Message) -> Answer:
    """Convert a dnspython response to an ``Answer``: its response code and the records that can become targets."""
    from dns.flags import TC  # noqa: PLC0415

    known = (rrset for rrset in response.answer if rrset.rdtype.name in TYPES and rrset.rdclass.name == "IN")
    records = tuple(_record(rrset.rdtype.name, rdata) for rrset in known for rdata in rrset)
    return Answer(int(response.rcode()), bool(response.flags & TC), records)


def _record(type_: str, rdata: Any) -> Record:
    target = rdata.address if type_ in {"A", "AAAA"} else rdata.exchange if type_ == "MX" else rdata.target
    return Record(type_, str(target), rdata.port if type_ == "SRV" else 0)
