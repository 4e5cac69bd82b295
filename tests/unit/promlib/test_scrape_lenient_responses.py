"""Scrapes accept the malformed responses that Go's HTTP client accepts, and other clients do not."""

import asyncio
import random

import pytest

from sextant._shared.wire.http.h1 import END, ProtocolError, ResponseHead, ResponseParser
from sextant._shared.wire.http.h1_lenient import LenientResponseParser
from sextant._shared.wire.limits import HeadLimits
from tests.support.waits import until
from tests.unit.promlib.test_scrape_manager import job, scraping, values

OK = b"HTTP/1.1 200 OK\r\n"
CHUNKS = b"Transfer-Encoding: chunked\r\n\r\n4\r\na 1\n\r\n0\r\n\r\n"
SIZED = b"Content-Length: 4\r\n\r\na 1\n"
TOLERATED = [
    b"HTTP/1.1 200 OK\nContent-Type: text/plain\nContent-Length: 4\n\na 1\n",
    b"HTTP/1.0 200\n\na 1\n",
    b"HTTP/1.1 100 Continue\n\nHTTP/1.1   200 OK\r\n" + SIZED,
    OK + b"Content-Length: 4\r\n" + SIZED,
    OK + b"Content-Length: 9\r\n" + CHUNKS,
    OK + b"Content-Length:\r\n\t4\r\n\r\na 1\n",
    OK + b"Served by : me\r\n" + SIZED,
    OK + CHUNKS.replace(b"4\r", b"4  \r"),
]
REFUSED = [
    b"a 1\n\n",
    OK + b"Content-Length: 5\r\n" + SIZED,
    OK + b"Content-Length: +4\r\n\r\na 1\n",
    OK + b" folded: first\r\n" + SIZED,
    OK + b"no colon\r\n" + SIZED,
    OK + b"A: b\rc\r\n" + SIZED,
    OK + b"Transfer-Encoding: gzip\r\n" + CHUNKS,
    OK + CHUNKS.replace(b"4\r", b"4"),
    OK + SIZED[:-1],
    OK + b"A: " + b"b" * 300 + b"\r\n" + SIZED,
    OK + b"A: b\r\n" * 9 + SIZED,
    b"HTTP/1.1 100 Continue\n\n" * 17 + OK + SIZED,
]


def read(parser_class, response: bytes, seed: int) -> tuple[ResponseHead, bytes]:
    """Parse a response that arrives in random pieces and is followed by the end of the connection."""
    parser, sizes, events = parser_class(HeadLimits(head_bytes=256, fields=8)), random.Random(seed), []
    parser.expect("GET")
    while (event := parser.next_event()) is not END:
        if event is not None:
            events.append(event)
        elif response:
            size = sizes.randint(1, 1 + seed * seed)
            parser.receive(response[:size])
            response = response[size:]
        else:
            parser.receive_eof()
    return events[0], b"".join(events[1:])


@pytest.mark.parametrize("response", TOLERATED)
def test_a_tolerated_response_is_read_however_it_is_split(response: bytes) -> None:
    for seed in range(12):
        head, body = read(LenientResponseParser, response, seed)
        assert (head.status, body) == (200, b"a 1\n")
    with pytest.raises(ProtocolError):
        read(ResponseParser, response, 0)


@pytest.mark.parametrize("response", REFUSED)
def test_an_ambiguous_or_oversized_response_is_refused(response: bytes) -> None:
    for seed in range(12):
        with pytest.raises(ProtocolError):
            read(LenientResponseParser, response, seed)


def test_a_connection_is_not_reused_after_conflicting_framing() -> None:
    assert read(LenientResponseParser, OK + CHUNKS, 0)[0].keep_alive
    assert not read(LenientResponseParser, OK + b"Content-Length: 9\r\n" + CHUNKS, 0)[0].keep_alive


async def test_a_hand_written_exporter_is_up() -> None:
    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            if await reader.read(65536):
                writer.write(b"HTTP/1.1 200 OK\nContent-Type: text/plain\nContent-Encoding: UTF-8\n\na 1\n\0")
        finally:
            writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        async with scraping(job(url, ", scrape_interval: 1m, scrape_timeout: 1m")) as (_, sink):
            await until(lambda: any(values(batch).get("a") == 1 for batch in sink.all()))
