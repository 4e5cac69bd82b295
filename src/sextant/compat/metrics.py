"""What only earlier releases' callers of the metrics server need."""

from collections.abc import Iterator
from pathlib import Path

from sextant.metrics.tsdb.prometheus.indexfile import IndexedSeries, IndexReader
from sextant.prometheus.discovery.dns_messages import Answer, MessageError, answer_of, make_query


def read_index(path: Path) -> Iterator[IndexedSeries]:
    """Yield the series of a version 1 or 2 index, in order.

    Raises:
        CorruptionError: the file is not an index, or is corrupt.

    """
    index = IndexReader(path)
    for ref, _, _ in index.scan():
        yield index.series(ref)


def parse_answer(data: bytes, number: int) -> Answer:
    """Parse the response to the query with the id ``number``.

    Raises:
        MessageError: it is malformed, or answers another query.

    """
    import dns.message  # noqa: PLC0415

    try:
        response = dns.message.from_wire(data, one_rr_per_rrset=True, ignore_trailing=True)
    except dns.exception.DNSException as error:
        raise MessageError(str(error)) from error
    if response.id != number or not response.flags & dns.flags.QR:
        raise MessageError("not an answer to this question")
    return answer_of(response)


def question(number: int, name: str, type_: str) -> bytes:
    """Return a recursive DNS query in wire format, with the message id ``number``."""
    query = make_query(name, type_)
    query.id = number
    return query.to_wire()
