"""SPDY/3.1 on bytes: what a client's library sends, cut anywhere, and what we answer."""

import hashlib
import struct
import zlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.wire.http.spdy import (
    DICTIONARY,
    DataReceived,
    Event,
    GoneAway,
    SpdyError,
    SpdyServer,
    StreamOpened,
    StreamReset,
)


class Client:
    """Frames as a client makes them, with its own compression context."""

    def __init__(self) -> None:
        self._deflate = zlib.compressobj(zdict=DICTIONARY)

    def open(self, stream: int, headers: dict[str, str], flags: int = 0) -> bytes:
        words = b"".join(struct.pack("!I", len(w)) + w.encode() for pair in headers.items() for w in pair)
        block = self._deflate.compress(struct.pack("!I", len(headers)) + words) + self._deflate.flush(zlib.Z_SYNC_FLUSH)
        return control(1, struct.pack("!IIH", stream, 0, 0) + block, flags)


def control(kind: int, payload: bytes, flags: int = 0, version: int = 3) -> bytes:
    return struct.pack("!HHI", 0x8000 | version, kind, flags << 24 | len(payload)) + payload


def data(stream: int, payload: bytes, flags: int = 0) -> bytes:
    return struct.pack("!II", stream, flags << 24 | len(payload)) + payload


def conversation() -> bytes:
    client = Client()
    return b"".join(
        [
            client.open(1, {"streamType": "error", "port": "80"}, flags=1),
            client.open(3, {"streamType": "data", "port": "80"}),
            data(3, b"hello"),
            control(6, b"\0\0\0\1"),
            data(3, b"", flags=1),
            control(3, struct.pack("!II", 3, 5)),
            control(7, struct.pack("!II", 3, 0)),
        ]
    )


EXPECTED: list[Event] = [
    StreamOpened(1, {"streamtype": "error", "port": "80"}, is_ended=True),
    StreamOpened(3, {"streamtype": "data", "port": "80"}, is_ended=False),
    DataReceived(3, b"hello", is_ended=False),
    DataReceived(3, b"", is_ended=True),
    StreamReset(3),
    GoneAway(),
]


def test_the_dictionary_is_the_standard_one() -> None:
    digest = hashlib.sha256(DICTIONARY).hexdigest()
    assert (len(DICTIONARY), digest) == (1423, "51d27341373f923f3cd88e1eb7162aeaa3723d7585ff2399201dc06498407f02")


@pytest.mark.slow
@given(st.lists(st.integers(1, 40), max_size=60))
def test_a_conversation_cut_anywhere(cuts: list[int]) -> None:
    server, raw, events = SpdyServer(), conversation(), []
    for size in cuts:
        events += server.receive(raw[:size])
        raw = raw[size:]
    events += server.receive(raw)
    assert events == EXPECTED
    assert server.take() == control(6, b"\0\0\0\1")


def test_replies_and_data_are_framed() -> None:
    server = SpdyServer()
    server.receive(Client().open(1, {}))
    server.reply(1)
    reply = server.take()
    assert reply[:4] == b"\x80\x03\x00\x02"
    assert zlib.decompressobj(zdict=DICTIONARY).decompress(reply[12:]) == b"\0\0\0\0"
    server.send(1, b"x" * 40000, end=True)
    sent = server.take()
    assert struct.unpack("!II", sent[:8]) == (1, 32768)
    assert struct.unpack("!II", sent[8 + 32768 : 16 + 32768]) == (1, 1 << 24 | 40000 - 32768)


@pytest.mark.parametrize(
    "raw",
    [
        control(1, b"short"),
        control(1, struct.pack("!IIH", 2, 0, 0)),
        control(6, b"", version=2),
        control(1, struct.pack("!IIH", 1, 0, 0) + b"not zlib"),
        struct.pack("!II", 1, 0xFFFFFF),
    ],
)
def test_broken_frames_are_refused(raw: bytes) -> None:
    with pytest.raises(SpdyError):
        SpdyServer().receive(raw)


def test_a_header_bomb_is_refused() -> None:
    with pytest.raises(SpdyError, match="expands"):
        SpdyServer().receive(Client().open(1, {"x": "a" * 200_000}))


@pytest.mark.slow
@given(st.binary(max_size=200))
def test_garbage_never_crashes(raw: bytes) -> None:
    try:
        SpdyServer().receive(raw)
    except SpdyError:
        return
