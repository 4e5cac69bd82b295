"""The HTTP/1.1 core: bytes in, events out, whatever way the bytes are cut."""

import itertools

import httptools
import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.wire.http.chunked import END, ChunkedBody, ProtocolError, frame
from sextant._shared.wire.http.h1 import RequestHead, RequestParser, ResponseHead, ResponseParser
from sextant._shared.wire.http.heads import check_fields, reply_head, request_head
from sextant._shared.wire.limits import HeadLimits

LIMITS = HeadLimits(target_bytes=100, head_bytes=1000, fields=10)


def events_of(parser, pieces, *, eof=False):
    """Feed ``pieces`` one by one; consecutive body pieces are joined, a ProtocolError ends the list as its status."""
    events = []
    try:
        for piece in [*pieces, None]:
            if piece is not None:
                parser.receive(piece)
            elif eof:
                parser.receive_eof()
            while (event := parser.next_event()) is not None:
                if isinstance(event, bytes) and events and isinstance(events[-1], bytes):
                    events[-1] += event
                else:
                    events.append(event)
                if eof and piece is None and event is END:
                    break
    except ProtocolError as error:
        events.append(error.status)
    return events


def readable(events):
    shown = []
    for event in events:
        if isinstance(event, RequestHead):
            shown.append((event.method, event.target))
        elif isinstance(event, ResponseHead):
            shown.append(event.status)
        else:
            shown.append("end" if event is END else event)
    return shown


def requests(data: bytes):
    return readable(events_of(RequestParser(LIMITS), [data]))


GET = b"GET / HTTP/1.1\r\nHost: a\r\n"
POST = b"POST /p HTTP/1.1\r\nHost: a\r\n"
CHUNKED = POST + b"Transfer-Encoding: chunked\r\n\r\n"

GOOD = {
    "plain": (GET + b"\r\n", [("GET", "/"), "end"]),
    "no reason to wait for more": (GET + b"\r\n" + b"GE", [("GET", "/"), "end"]),
    "two pipelined": (GET + b"\r\n" + POST + b"\r\n", [("GET", "/"), "end", ("POST", "/p"), "end"]),
    "length": (POST + b"Content-Length: 3\r\n\r\nabcGET", [("POST", "/p"), b"abc", "end"]),
    "length 0": (POST + b"Content-Length: 0\r\n\r\n", [("POST", "/p"), "end"]),
    "incomplete body": (POST + b"Content-Length: 3\r\n\r\nab", [("POST", "/p"), b"ab"]),
    "chunks": (CHUNKED + b"3\r\nabc\r\n2;x=y\r\nde\r\n0\r\n\r\n", [("POST", "/p"), b"abcde", "end"]),
    "chunk size in upper case, zeros": (
        CHUNKED + b"00A\r\n0123456789\r\n000\r\n\r\n",
        [("POST", "/p"), b"0123456789", "end"],
    ),
    "trailers are dropped": (CHUNKED + b"1\r\na\r\n0\r\nX-A: b\r\nHost: c\r\n\r\n", [("POST", "/p"), b"a", "end"]),
    "request after chunks": (
        CHUNKED + b"1\r\na\r\n0\r\n\r\n" + GET + b"\r\n",
        [("POST", "/p"), b"a", "end", ("GET", "/"), "end"],
    ),
    "empty lines before": (b"\r\n\r\n" + GET + b"\r\n", [("GET", "/"), "end"]),
    "absolute form": (b"GET http://h:1/a?b HTTP/1.1\r\nHost: H:1\r\n\r\n", [("GET", "/a?b"), "end"]),
    "absolute form without a path": (b"GET http://h?b HTTP/1.1\r\nHost: h\r\n\r\n", [("GET", "/?b"), "end"]),
    "asterisk": (b"OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n", [("OPTIONS", "*"), "end"]),
    "HTTP/1.0 without host": (b"GET / HTTP/1.0\r\n\r\n", [("GET", "/"), "end"]),
    "value with bytes over 127": (GET + b"X: \xe9\r\n\r\n", [("GET", "/"), "end"]),
    "empty value": (GET + b"X:\r\n\r\n", [("GET", "/"), "end"]),
    "not the end yet": (GET, []),
    "upgrade": (GET + b"Connection: x, Upgrade\r\nUpgrade: foo\r\n\r\n", [("GET", "/"), "end"]),
}

BAD = {
    "both lengths": (POST + b"Content-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n", 400),
    "both lengths, other order": (POST + b"Transfer-Encoding: chunked\r\nContent-Length: 3\r\n\r\n", 400),
    "equal lengths": (POST + b"Content-Length: 3\r\nContent-Length: 3\r\n\r\nabc", 400),
    "different lengths": (POST + b"Content-Length: 3\r\nContent-Length: 4\r\n\r\nabcd", 400),
    "list of lengths": (POST + b"Content-Length: 3, 3\r\n\r\nabc", 400),
    "signed length": (POST + b"Content-Length: +3\r\n\r\nabc", 400),
    "negative length": (POST + b"Content-Length: -1\r\n\r\n", 400),
    "hexadecimal length": (POST + b"Content-Length: 0x3\r\n\r\nabc", 400),
    "empty length": (POST + b"Content-Length:\r\n\r\n", 400),
    "length beyond 64 bits": (POST + b"Content-Length: 99999999999999999999\r\n\r\n", 400),
    "chunked not last": (POST + b"Transfer-Encoding: chunked, gzip\r\n\r\n", 400),
    "chunked twice": (POST + b"Transfer-Encoding: chunked, chunked\r\n\r\n", 400),
    "chunked in two fields": (POST + b"Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n", 400),
    "almost chunked": (POST + b"Transfer-Encoding: xchunked\r\n\r\n", 400),
    "identity": (POST + b"Transfer-Encoding: identity\r\n\r\n", 400),
    "empty transfer coding": (POST + b"Transfer-Encoding:\r\n\r\n", 400),
    "coding we cannot undo": (POST + b"Transfer-Encoding: gzip, chunked\r\n\r\n", 501),
    "chunked in HTTP/1.0": (b"POST / HTTP/1.0\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n", 400),
    "obs-fold": (GET + b"X: a\r\n b\r\n\r\n", 400),
    "obs-fold with a tab": (GET + b"X: a\r\n\tb\r\n\r\n", 400),
    "bare LF in a field": (GET + b"X: a\n\r\n", 400),
    "bare LF after the request line": (b"GET / HTTP/1.1\nHost: a\r\n\r\n", 400),
    "bare LF at the end": (GET + b"\n", 400),
    "bare CR in a value": (GET + b"X: a\rb\r\n\r\n", 400),
    "NUL in a value": (GET + b"X: a\0b\r\n\r\n", 400),
    "NUL in a name": (GET + b"X\0: a\r\n\r\n", 400),
    "space before colon": (GET + b"X : a\r\n\r\n", 400),
    "no colon": (GET + b"X\r\n\r\n", 400),
    "empty name": (GET + b": a\r\n\r\n", 400),
    "blank before the first field": (b"GET / HTTP/1.1\r\n Host: a\r\n\r\n", 400),
    "no host": (b"GET / HTTP/1.1\r\n\r\n", 400),
    "two hosts": (GET + b"Host: a\r\n\r\n", 400),
    "host with a path": (b"GET / HTTP/1.1\r\nHost: a/b\r\n\r\n", 400),
    "host with user info": (b"GET / HTTP/1.1\r\nHost: a@b\r\n\r\n", 400),
    "HTTP/2.0": (b"GET / HTTP/2.0\r\nHost: a\r\n\r\n", 505),
    "HTTP/2 preface": (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 400),
    "HTTP/0.9": (b"GET /\r\n\r\n", 400),
    "no version": (b"GET / \r\nHost: a\r\n\r\n", 400),
    "unknown method": (b"FOO / HTTP/1.1\r\nHost: a\r\n\r\n", 400),
    "method in lower case": (b"get / HTTP/1.1\r\nHost: a\r\n\r\n", 400),
    "CONNECT": (b"CONNECT a:1 HTTP/1.1\r\nHost: a\r\n\r\n", 501),
    "blank in target": (b"GET /a b HTTP/1.1\r\nHost: a\r\n\r\n", 400),
    "raw bytes in target": (b"GET /\xff HTTP/1.1\r\nHost: a\r\n\r\n", 400),
    "fragment": (b"GET /a#b HTTP/1.1\r\nHost: a\r\n\r\n", 400),
    "target that is no path": (b"GET a HTTP/1.1\r\nHost: a\r\n\r\n", 400),
    "asterisk for GET": (b"GET * HTTP/1.1\r\nHost: a\r\n\r\n", 400),
    "other scheme": (b"GET ftp://a/ HTTP/1.1\r\nHost: a\r\n\r\n", 400),
    "TLS": (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", 400),
    "unknown expectation": (POST + b"Expect: 200-ok\r\n\r\n", 417),
    "long target": (b"GET /" + b"a" * 100 + b" HTTP/1.1\r\nHost: a\r\n\r\n", 414),
    "very long target": (b"GET /" + b"a" * 5000, 414),
    "many fields": (GET + b"X: a\r\n" * 10 + b"\r\n", 431),
    "long field": (GET + b"X: " + b"a" * 1000 + b"\r\n\r\n", 431),
    "field without an end": (GET + b"X: " + b"a" * 1000, 431),
    "name without an end": (GET + b"X" * 1000, 431),
    "empty lines without an end": (b"\r\n" * 501, 400),
}

BAD_CHUNKS = {
    "no size": b"\r\nabc\r\n0\r\n\r\n",
    "sign": b"+3\r\nabc\r\n",
    "minus": b"-3\r\nabc\r\n",
    "0x": b"0x3\r\nabc\r\n",
    "underscore": b"1_0\r\n",
    "blank before": b" 3\r\nabc\r\n",
    "blank after": b"3 \r\nabc\r\n",
    "too many digits": b"0" * 15 + b"1\r\na\r\n",
    "bare LF after the size": b"3\nabc\r\n",
    "bare LF in an extension": b"3;a\nb\r\nabc\r\n",
    "bare CR in an extension": b"3;a\rb\r\nabc\r\n",
    "NUL in an extension": b"3;a\0\r\nabc\r\n",
    "data longer than its size": b"3\r\nabcd\r\n",
    "data followed by LF": b"3\r\nabc\n0\r\n\r\n",
    "data followed by CR and more": b"3\r\nabc\rX0\r\n",
    "long size line": b"3;" + b"a" * 5000,
    "long extensions": (b"1;" + b"a" * 4000 + b"\r\nb\r\n") * 5,
    "folded trailer": b"0\r\nA: b\r\n c\r\n\r\n",
    "trailer without colon": b"0\r\nA\r\n\r\n",
    "trailer with bare LF": b"0\r\nA: b\n\r\n",
}


@pytest.mark.parametrize("name", GOOD)
def test_good_requests(name):
    data, expected = GOOD[name]
    assert requests(data) == expected


@pytest.mark.parametrize("name", BAD)
def test_bad_requests(name):
    data, status = BAD[name]
    assert requests(data)[-1] == status
    assert not [event for event in requests(data) if event == "end"]


@pytest.mark.parametrize("name", BAD_CHUNKS)
def test_bad_chunks(name):
    assert requests(CHUNKED + BAD_CHUNKS[name])[-1] == 400


def test_long_trailers_are_refused():
    assert requests(CHUNKED + b"0\r\n" + b"A: " + b"b" * 4000 + b"\r\n" * 2)[-1] == "end"
    assert requests(CHUNKED + b"0\r\n" + (b"A: " + b"b" * 4000 + b"\r\n") * 5)[-1] == 431


@pytest.mark.parametrize("name", [*GOOD, *BAD])
def test_byte_by_byte_is_the_same(name):
    data, _ = {**GOOD, **BAD}[name]
    whole = requests(data)
    single = readable(events_of(RequestParser(LIMITS), [data[i : i + 1] for i in range(len(data))]))
    assert single == whole


def cut(data: bytes, places: list[int]) -> list[bytes]:
    edges = [0, *sorted(place % (len(data) + 1) for place in places), len(data)]
    return [data[start:end] for start, end in itertools.pairwise(edges)]


bodies = st.one_of(
    st.just(b"\r\n"),
    st.binary(max_size=40).map(lambda body: b"Content-Length: %d\r\n\r\n%b" % (len(body), body)),
    st.lists(st.binary(min_size=1, max_size=20), max_size=4).map(
        lambda chunks: b"Transfer-Encoding: chunked\r\n\r\n" + b"".join(map(frame, chunks)) + b"0\r\n\r\n"
    ),
)
streams = st.lists(bodies.map(lambda body: POST + body), min_size=1, max_size=4).map(b"".join)


@pytest.mark.slow
@given(streams, st.lists(st.integers(0, 2000), max_size=12))
def test_events_do_not_depend_on_cuts(data, places):
    whole = events_of(RequestParser(LIMITS), [data])
    assert readable(events_of(RequestParser(LIMITS), cut(data, places))) == readable(whole)
    assert whole[-1] is END


@pytest.mark.slow
@given(streams, st.integers(0, 2000), st.binary(min_size=1, max_size=3), st.lists(st.integers(0, 2000), max_size=6))
def test_damaged_input_gives_events_or_a_protocol_error_only(data, place, damage, places):
    place %= len(data)
    damaged = data[:place] + damage + data[place + 1 :]
    whole = readable(events_of(RequestParser(LIMITS), [damaged]))
    parts = readable(events_of(RequestParser(LIMITS), cut(damaged, places)))
    assert parts == whole


@pytest.mark.slow
@given(st.binary(max_size=200))
def test_garbage_never_raises_anything_else(data):
    events_of(RequestParser(LIMITS), [data])
    parser = ResponseParser(LIMITS)
    parser.expect("GET")
    events_of(parser, [data], eof=True)


class Oracle:
    def __init__(self):
        self.body = b""
        self.ended = False

    def on_body(self, body):
        self.body += body

    def on_message_complete(self):
        self.ended = True


@pytest.mark.slow
@given(
    st.lists(st.binary(min_size=1, max_size=20), max_size=4).map(lambda chunks: b"".join(map(frame, chunks))),
    st.sampled_from(
        [b"0\r\n\r\n", b"0;a=b\r\n\r\n", b"0\r\nA: b\r\n\r\n", b"0\r\n", b"", b"1\r\n\r\n", b"g\r\n", b"0 \r\n\r\n"]
    ),
)
def test_chunked_bodies_as_llhttp_reads_them(chunks, tail):
    oracle = Oracle()
    parser = httptools.HttpRequestParser(oracle)
    parser.feed_data(CHUNKED)
    try:
        parser.feed_data(chunks + tail)
    except httptools.HttpParserError:
        verdict = "error"
    else:
        verdict = "end" if oracle.ended else "more"
    ours = requests(CHUNKED + chunks + tail)
    body = b"".join(event for event in ours if isinstance(event, bytes))
    assert body == oracle.body
    assert verdict == {400: "error", "end": "end"}.get(ours[-1], "more")


def test_head_fields():
    parser = RequestParser(LIMITS)
    parser.receive(b"GET /a?b=c HTTP/1.1\r\nHost: h:1\r\nX-A:  one\t \r\nx-a: two\r\nExpect: 100-Continue\r\n\r\n")
    head = parser.next_event()
    assert isinstance(head, RequestHead)
    assert head.headers.get_all("X-a") == ["one", "two"]
    assert (head.keep_alive, head.expects_continue, head.upgrade, head.is_http10) == (True, True, False, False)


@pytest.mark.parametrize(
    ("version", "connection", "expected"),
    [
        ("1.1", "", True),
        ("1.1", "close", False),
        ("1.1", "Keep-Alive, CLOSE", False),
        ("1.0", "", False),
        ("1.0", "keep-alive", True),
    ],
)
def test_keep_alive(version, connection, expected):
    parser = RequestParser(LIMITS)
    field = f"Connection: {connection}\r\n" if connection else ""
    parser.receive(f"GET / HTTP/{version}\r\nHost: a\r\n{field}\r\n".encode())
    assert parser.next_event().keep_alive is expected


def test_bytes_after_an_upgrade_are_kept():
    parser = RequestParser(LIMITS)
    parser.receive(POST + b"Content-Length: 2\r\nConnection: Upgrade\r\nUpgrade: foo\r\n\r\nokEARLY")
    head = parser.next_event()
    assert head.upgrade
    assert [parser.next_event(), parser.next_event()] == [b"ok", END]
    assert parser.take_rest() == b"EARLY"
    assert parser.buffered == 0


def test_later_requests_stay_unparsed_until_asked_for():
    parser = RequestParser(LIMITS)
    parser.receive(GET + b"\r\n" + b"\x00garbage\r\n\r\n")
    assert isinstance(parser.next_event(), RequestHead)
    assert parser.next_event() is END
    assert parser.buffered == len(b"\x00garbage\r\n\r\n")
    with pytest.raises(ProtocolError):
        parser.next_event()


def replies(method: str, data: bytes, *, eof: bool = False):
    parser = ResponseParser(LIMITS)
    parser.expect(method)
    return readable(events_of(parser, [data], eof=eof))


OK = b"HTTP/1.1 200 OK\r\n"

REPLIES = {
    "length": ("GET", OK + b"Content-Length: 2\r\n\r\nab", False, [200, b"ab", "end"]),
    "chunked": ("GET", OK + b"Transfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n", False, [200, b"ab", "end"]),
    "HEAD has no body": ("HEAD", OK + b"Content-Length: 2\r\n\r\n", False, [200, "end"]),
    "HEAD, chunked": ("HEAD", OK + b"Transfer-Encoding: chunked\r\n\r\n", False, [200, "end"]),
    "204": ("GET", b"HTTP/1.1 204 No Content\r\n\r\n", False, [204, "end"]),
    "304 with a length": ("GET", b"HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n", False, [304, "end"]),
    "until close": ("GET", OK + b"\r\nab", True, [200, b"ab", "end"]),
    "not closed yet": ("GET", OK + b"\r\nab", False, [200, b"ab"]),
    "cut body": ("GET", OK + b"Content-Length: 3\r\n\r\nab", True, [200, b"ab", 400]),
    "cut chunk": ("GET", OK + b"Transfer-Encoding: chunked\r\n\r\n3\r\nab", True, [200, b"ab", 400]),
    "no last chunk": ("GET", OK + b"Transfer-Encoding: chunked\r\n\r\n2\r\nab\r\n", True, [200, b"ab", 400]),
    "cut head": ("GET", OK + b"Content-", True, [400]),
    "nothing": ("GET", b"", True, [400]),
    "no reason phrase": ("GET", b"HTTP/1.1 200\r\nContent-Length: 0\r\n\r\n", False, [200, "end"]),
    "interim replies": (
        "POST",
        b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\n" + OK + b"Content-Length: 0\r\n\r\n",
        False,
        [200, "end"],
    ),
    "endless interim replies": ("POST", b"HTTP/1.1 100 Continue\r\n\r\n" * 20, False, [400]),
    "switching": ("GET", b"HTTP/1.1 101 S\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\nRAW", False, [101, "end", 400]),
    "switching without upgrade": ("GET", b"HTTP/1.1 101 S\r\n\r\n", False, [101, "end"]),
    "both lengths": ("GET", OK + b"Content-Length: 2\r\nTransfer-Encoding: chunked\r\n\r\n", False, [400]),
    "different lengths": ("GET", OK + b"Content-Length: 2\r\nContent-Length: 3\r\n\r\n", False, [400]),
    "unasked second reply": ("GET", OK + b"Content-Length: 0\r\n\r\n" + OK, False, [200, "end", 400]),
    "not HTTP": ("GET", b"SSH-2.0-OpenSSH\r\n\r\n", False, [400]),
    "unknown coding": ("GET", OK + b"Transfer-Encoding: gzip\r\n\r\n", False, [400]),
    "many fields": ("GET", OK + b"X: a\r\n" * 11 + b"\r\n", False, [431]),
}


@pytest.mark.parametrize("name", REPLIES)
def test_replies(name):
    method, data, eof, expected = REPLIES[name]
    assert replies(method, data, eof=eof) == expected


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (OK + b"Content-Length: 0\r\n\r\n", True),
        (OK + b"Content-Length: 0\r\nConnection: close\r\n\r\n", False),
        (OK + b"\r\n", False),
        (b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n", False),
    ],
)
def test_replies_that_leave_the_connection_open(data, expected):
    parser = ResponseParser(LIMITS)
    parser.expect("GET")
    parser.receive(data)
    assert parser.next_event().keep_alive is expected


@pytest.mark.slow
def test_many_small_chunks_are_linear():
    body = ChunkedBody()
    data = b"1\r\nx\r\n" * 50_000 + b"0\r\n\r\n"
    position, pieces = 0, 0
    while True:
        piece, position = body.decode(data, position)
        if piece is END:
            break
        assert piece == b"x"
        pieces += 1
    assert (pieces, position) == (50_000, len(data))


def test_heads_are_encoded():
    assert reply_head(404, [("a", "b")]) == b"HTTP/1.1 404 Not Found\r\na: b\r\n\r\n"
    assert reply_head(299, []) == b"HTTP/1.1 299 \r\n\r\n"
    assert request_head("PATCH", "/x?y=%20", [("A-B", "é")]) == b"PATCH /x?y=%20 HTTP/1.1\r\nA-B: \xe9\r\n\r\n"


@pytest.mark.parametrize("bad", ["a\r\nb", "a\nb", "a\rb", "a\0b", "\r\n", "日本"])
def test_values_that_would_break_the_head_are_refused(bad):
    with pytest.raises(ValueError, match=r"control character|latin-1"):
        reply_head(200, [("x", bad)])


@pytest.mark.parametrize("bad", ["", "a b", "a:", "a\r\n", "é"])
def test_names_that_would_break_the_head_are_refused(bad):
    with pytest.raises(ValueError, match="invalid header name"):
        reply_head(200, [(bad, "x")])


@pytest.mark.parametrize("bad", ["", "/a b", "/a\r\nX: y", "/é"])
def test_targets_that_would_break_the_head_are_refused(bad):
    with pytest.raises(ValueError, match="invalid request target"):
        request_head("GET", bad, [])


# What the inputs that end within a request lack.
REST = {
    "no reason to wait for more": b"T / HTTP/1.1\r\nHost: a\r\n\r\n",
    "length": b" / HTTP/1.1\r\nHost: a\r\n\r\n",
    "incomplete body": b"c",
    "not the end yet": b"\r\n",
}


@pytest.mark.parametrize("first", sorted(GOOD))
@pytest.mark.parametrize("second", sorted(GOOD))
def test_a_request_means_the_same_whatever_came_before(first, second):
    """The parser keeps the fields of the last request: they must never colour the next one."""
    (before, _), (data, _) = GOOD[first], GOOD[second]
    parser = RequestParser(LIMITS)
    assert events_of(parser, [GET + b"\r\n", GET + b"\r\n", before + REST.get(first, b"")])[-1] is END
    assert (parser.buffered, parser.is_in_message) == (0, False)
    warm = events_of(parser, [data])
    assert repr(warm) == repr(events_of(RequestParser(LIMITS), [data]))


@pytest.mark.parametrize(
    "line",
    [
        b"GET  / HTTP/1.1",
        b"GET / HTTP/1.0",
        b"GET /%s HTTP/1.1" % (b"a" * 100),
        b"GET /#a HTTP/1.1",
        b"CONNECT / HTTP/1.1",
        b"GET http://a/b HTTP/1.1",
        b"get / HTTP/1.1",
        b"GET /\t HTTP/1.1",
        b"GET / HTTP/1.1 ",
        b'GET /a"<> HTTP/1.1',
    ],
)
def test_known_fields_do_not_excuse_a_first_line(line):
    data = line + b"\r\nHost: a\r\n\r\n"
    parser = RequestParser(LIMITS)
    assert len(events_of(parser, [GET + b"\r\n"])) == 2
    assert repr(events_of(parser, [data])) == repr(events_of(RequestParser(LIMITS), [data]))


def test_a_head_that_arrives_in_pieces_is_not_kept_in_part():
    parser = RequestParser(LIMITS)
    pieces = [b"GET / HTTP/1.1\r\nX-A: ", b"GET /b HTTP/1.1\r\nHost: a\r\n\r\n"]
    assert len(events_of(parser, pieces)) == 2
    head, _ = events_of(parser, [GET + b"\r\n"])
    assert list(head.headers) == [("host", "a")]


def test_headers_that_a_handler_changes_are_its_own():
    parser = RequestParser(LIMITS)
    for _ in range(3):
        head, _ = events_of(parser, [GET + b"\r\n"])
        assert list(head.headers) == [("host", "a")]
        head.headers.set("host", "b")
        head.headers.add("x", "y")


def test_replies_must_have_a_status_that_exists_in_http():
    assert reply_head(599, []) == b"HTTP/1.1 599 \r\n\r\n"
    for status in (99, 1000):
        with pytest.raises(ValueError, match=f"invalid HTTP status {status}"):
            reply_head(status, [])


@pytest.mark.parametrize("field", [("a b", "x"), ("", "x"), ("a", "x\r\ny: z"), ("a", "x\0"), ("a\n", "x")])
def test_fields_are_checked_for_transports_that_frame_otherwise(field):
    check_fields([("a", "b")])
    with pytest.raises(ValueError, match="header"):
        check_fields([field])
