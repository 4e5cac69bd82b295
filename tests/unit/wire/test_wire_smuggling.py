"""Requests that two parsers might cut differently: a table of tricks, and a fuzzer that asks a second parser (h11).

What we take, h11 must read as the same requests with the same bodies: then nobody can hide a request from either of us.
``SEXTANT_EFFORT=200`` asks for a long run.
"""

import random

import h11
import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from sextant._shared.wire.http.chunked import END, ProtocolError
from sextant._shared.wire.http.h1 import RequestHead, RequestParser
from sextant._shared.wire.limits import HeadLimits
from tests.support.effort import scaled

EXAMPLES = scaled(2000)
SEEDS = settings(max_examples=EXAMPLES, deadline=None, suppress_health_check=list(HealthCheck), database=None)
HIDDEN = b"GET /hidden HTTP/1.1\r\nHost: a\r\n\r\n"

Found = list[tuple[bytes, bytes, bytes]]


def ours(pieces: list[bytes]) -> tuple[Found, bool]:
    """Return the requests that are complete, as method, target and body, and whether all of the input was taken."""
    parser = RequestParser(HeadLimits())
    found: Found = []
    head, body = None, b""
    try:
        for piece in pieces:
            parser.receive(piece)
            while (event := parser.next_event()) is not None:
                if isinstance(event, RequestHead):
                    head, body = event, b""
                elif event is END:
                    found.append((head.method.encode(), head.target.encode(), body))
                    if not head.keep_alive or head.upgrade or head.is_http10:  # h11 keeps no connection of HTTP/1.0
                        return found, True
                else:
                    body += event
    except ProtocolError:
        return found, False
    return found, True


def _reading(data: bytes) -> h11.Connection:
    """Skip empty lines before a request, as RFC 9112, 2.2 asks of servers: h11 does not."""
    while data.startswith(b"\r\n"):
        data = data[2:]
    connection = h11.Connection(h11.SERVER, max_incomplete_event_size=10**6)
    if data:
        connection.receive_data(data)
    return connection


def theirs(data: bytes) -> tuple[Found, bool]:
    """Return the same by h11."""
    connection = _reading(data)
    found: Found = []
    head, body = None, b""
    try:
        while not isinstance(event := connection.next_event(), type(h11.NEED_DATA) | type(h11.PAUSED)):
            match event:
                case h11.Request():
                    head, body = event, b""
                case h11.Data():
                    body += event.data
                case h11.EndOfMessage():
                    found.append((head.method, b"/" + head.target.removeprefix(b"http://a").removeprefix(b"/"), body))
                    connection.send(h11.Response(status_code=200, headers=[("content-length", "0")]))
                    connection.send(h11.EndOfMessage())
                    if connection.our_state is not h11.DONE:
                        return found, True
                    connection = _reading(connection.trailing_data[0])
    except h11.RemoteProtocolError:
        return found, False
    return found, True


POST = b"POST /p HTTP/1.1\r\nHost: a\r\n"
CHUNKED = POST + b"Transfer-Encoding: chunked\r\n\r\n"
REFUSED = {
    "CL.TE": POST + b"Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    "TE.CL": POST + b"Transfer-Encoding: chunked\r\nContent-Length: 5\r\n\r\n0\r\n\r\n",
    "TE.TE": POST + b"Transfer-Encoding: chunked\r\nTransfer-Encoding: x\r\n\r\n0\r\n\r\n",
    "TE and an empty one": POST + b"Transfer-Encoding: chunked\r\nTransfer-Encoding: \r\n\r\n0\r\n\r\n",
    "TE with a comma": POST + b"Transfer-Encoding: ,chunked\r\n\r\n0\r\n\r\n",
    "TE with a comma behind": POST + b"Transfer-Encoding: chunked,\r\n\r\n0\r\n\r\n",
    "TE with a parameter": POST + b"Transfer-Encoding: chunked;q=1\r\n\r\n0\r\n\r\n",
    "TE in quotes": POST + b'Transfer-Encoding: "chunked"\r\n\r\n0\r\n\r\n',
    "TE with a vertical tab": POST + b"Transfer-Encoding: \x0bchunked\r\n\r\n0\r\n\r\n",
    "TE with a no-break space": POST + b"Transfer-Encoding: chunked\xa0\r\n\r\n0\r\n\r\n",
    "TE with NEL": POST + b"Transfer-Encoding: \x85chunked\r\n\r\n0\r\n\r\n",
    "TE folded": POST + b"Transfer-Encoding:\r\n chunked\r\n\r\n0\r\n\r\n",
    "TE with a blank before the colon": POST + b"Transfer-Encoding : chunked\r\n\r\n0\r\n\r\n",
    "TE behind a bare LF": POST + b"X: a\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    "TE behind a bare CR": POST + b"X: a\rTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    "CL with a plus": POST + b"Content-Length: +5\r\n\r\nabcde",
    "CL with an underscore": POST + b"Content-Length: 1_0\r\n\r\n0123456789",
    "CL in other digits": POST + "Content-Length: \u00b2\r\n\r\nab".encode("latin-1"),
    "CL in octal or not": POST + b"Content-Length: 0o5\r\n\r\nabcde",
    "CL twice in one field": POST + b"Content-Length: 5,5\r\n\r\nabcde",
    "CL with NUL": POST + b"Content-Length: 5\0\r\n\r\nabcde",
    "CL folded": POST + b"Content-Length:\r\n 5\r\n\r\nabcde",
    "chunk size with a blank": CHUNKED + b"5 \r\nabcde\r\n0\r\n\r\n",
    "chunk size with a blank before": CHUNKED + b" 5\r\nabcde\r\n0\r\n\r\n",
    "chunk size with 0x": CHUNKED + b"0x5\r\nabcde\r\n0\r\n\r\n",
    "chunk size with a plus": CHUNKED + b"+5\r\nabcde\r\n0\r\n\r\n",
    "chunk size with a minus": CHUNKED + b"-0\r\n\r\n",
    "chunk size with an underscore": CHUNKED + b"0_5\r\nabcde\r\n0\r\n\r\n",
    "chunk size beyond 64 bits": CHUNKED + b"10000000000000005\r\nabcde\r\n0\r\n\r\n",
    "chunk size behind a bare LF": CHUNKED + b"5\nabcde\r\n0\r\n\r\n",
    "chunk extension with a bare LF": CHUNKED + b"5;a\nb\r\nabcde\r\n0\r\n\r\n",
    "chunk extension with a bare CR": CHUNKED + b"5;a\rb\r\nabcde\r\n0\r\n\r\n",
    "chunk data without CRLF": CHUNKED + b"5\r\nabcdeXX0\r\n\r\n",
    "chunk data with a bare LF": CHUNKED + b"5\r\nabcde\n0\r\n\r\n",
    "last chunk with a bare LF": CHUNKED + b"0\n\n",
    "trailer with a bare LF": CHUNKED + b"0\r\nA: b\n\r\n",
    "trailer folded": CHUNKED + b"0\r\nA: b\r\n c\r\n\r\n",
    "trailer without a colon": CHUNKED + b"0\r\nGET / HTTP/1.1\r\n\r\n",
    "two hosts": b"GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n",
    "a host in the target and another in the field": b"GET http://b/ HTTP/1.1\r\nHost: a\r\n\r\n",
    "a host behind an @": b"GET http://a@b/ HTTP/1.1\r\nHost: b\r\n\r\n",
    "two blanks in the request line": b"GET  / HTTP/1.1\r\nHost: a\r\n\r\n",
    "a tab in the request line": b"GET\t/ HTTP/1.1\r\nHost: a\r\n\r\n",
    "a blank after the version": b"GET / HTTP/1.1 \r\nHost: a\r\n\r\n",
    "another protocol": b"GET / RTSP/1.0\r\nHost: a\r\n\r\n",
    "a bare LF before the request": b"\nGET / HTTP/1.1\r\nHost: a\r\n\r\n",
    "a bare CR before the request": b"\rGET / HTTP/1.1\r\nHost: a\r\n\r\n",
    "a fold in the first field": b"GET / HTTP/1.1\r\n Host: a\r\nHost: a\r\n\r\n",
}


@pytest.mark.parametrize("name", REFUSED)
def test_tricks_are_refused_and_nothing_behind_them_is_seen(name):
    data = REFUSED[name] + HIDDEN
    for pieces in ([data], [data[i : i + 1] for i in range(len(data))]):
        assert ours(pieces) == ([], False)


def test_what_is_no_trick_is_taken():
    data = CHUNKED + b"5;a=b\r\nabcde\r\n0\r\n\r\n" + POST + b"Content-Length: 2\r\n\r\nab" + HIDDEN
    expected = [(b"POST", b"/p", b"abcde"), (b"POST", b"/p", b"ab"), (b"GET", b"/hidden", b"")]
    assert ours([data]) == theirs(data) == (expected, True)


NAMES = (b"X", b"Content-Length", b"content-length", b"Transfer-Encoding", b"transfer-ENCODING", b"Host", b"Connection")
COLONS = (b": ", b":", b" : ", b":\t", b": \x0b", b"\0: ", b":\r\n ")
VALUES = (
    b"a",
    b"5",
    b"0",
    b"5, 5",
    b"+5",
    b"05",
    b"0x5",
    b"chunked",
    b"Chunked",
    b"x, chunked",
    b"chunked, x",
    b"identity",
)
VALUES += (b"b", b"close", b"keep-alive", b"", b"chunked\xa0", b"5\0", b"chunked\t")
ENDS = (b"\r\n", b"\n", b"\r", b"\r\r\n", b" \r\n", b"\r\n ")
LINES = (
    b"POST /p HTTP/1.1",
    b"GET / HTTP/1.1",
    b"GET / HTTP/1.0",
    b"GET  / HTTP/1.1",
    b"PUT /",
    b"GET http://a/ HTTP/1.1",
)
FRAMINGS = (
    (b"", b""),
    (b"Content-Length: 5\r\n", b"abcde"),
    (b"Content-Length: 05\r\n", b"0\r\n\r\n"),
    (b"Transfer-Encoding: chunked\r\n", b"5\r\nabcde\r\n0\r\n\r\n"),
    (b"transfer-encoding:CHUNKED\r\n", b"05;x=y\r\nabcde\r\n00\r\nA: b\r\n\r\n"),
    (b"Transfer-Encoding: chunked\r\n", b"5\nabcde\r\n0\r\n\r\n"),
    (b"Transfer-Encoding: chunked\r\n", b"5 \r\nabcde\r\n0\r\n\r\n"),
    (b"Transfer-Encoding: chunked\r\n", b"fffffffffffffffff\r\n"),
)


def _mostly_first(options: tuple[bytes, ...], rng: random.Random) -> bytes:
    return options[0] if rng.random() < 0.9 else rng.choice(options)


def _request(rng: random.Random) -> bytes:
    fields, body = rng.choice(FRAMINGS)
    for _ in range(rng.choice((0, 0, 0, 1, 2))):
        pieces = (rng.choice(NAMES), _mostly_first(COLONS, rng), rng.choice(VALUES), _mostly_first(ENDS, rng))
        fields = rng.choice((fields + b"".join(pieces), b"".join(pieces) + fields))
    line = rng.choice(LINES[:3]) if rng.random() < 0.9 else rng.choice(LINES)
    return line + _mostly_first(ENDS, rng) + b"Host: a\r\n" + fields + _mostly_first((b"\r\n", b"\n"), rng) + body


def _damage(data: bytes, rng: random.Random) -> bytes:
    damaged = bytearray(data)
    for _ in range(rng.choice((0, 0, 0, 1, 2))):
        place = rng.randrange(len(damaged))
        damaged[place : place + rng.randrange(2)] = rng.choice((b"", b"\r", b"\n", b" ", b"\0", b"0", b"\t", b"\x80"))
    return bytes(damaged)


@pytest.mark.slow
@SEEDS
@given(st.integers(0, 2**64))
@example(0)
@example(494461)
def test_a_second_parser_sees_the_same_requests(seed):
    rng = random.Random(seed)
    data = _damage(b"".join(_request(rng) for _ in range(rng.randrange(1, 4))), rng) + HIDDEN
    found, _ = ours([data])
    places = sorted(rng.randrange(len(data)) for _ in range(3))
    assert ours([data[a:b] for a, b in zip([0, *places], [*places, len(data)], strict=True)])[0] == found
    expected, _ = theirs(data)
    assert found == expected[: len(found)], data
