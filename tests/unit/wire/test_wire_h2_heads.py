"""HTTP/2 header blocks at their edges: priorities, many frames, lists that are too large, on both sides."""

import pytest

from sextant._shared.wire.http.h2 import frames
from sextant._shared.wire.http.hpack import Decoder, encode_plain
from sextant._shared.wire.limits import H2Limits
from tests.support.h2_text import Player, frame_of

GET = ":method=GET :scheme=http :path=/ :authority=a"
BLOCK = frame_of(f"HEADERS 1 | {GET}")[9:].hex()


def opened(*lines, is_client=False, limits=None) -> Player:
    player = Player(is_client=is_client, limits=limits)
    for line in ("> SETTINGS",) if is_client else ("> preface", "> SETTINGS"):
        player.play(line)
    for line in lines:
        player.play(line)
    return player


@pytest.mark.parametrize(
    ("flags", "payload", "expected"),
    [
        ("priority", "00000003" + "10" + BLOCK, "! request 1 end GET /"),
        ("priority", "80000000" + "ff" + BLOCK, "! request 1 end GET /"),
        ("priority padded", "02" + "00000003" + "10" + BLOCK + "0000", "! request 1 end GET /"),
        ("priority", "00000001" + "10" + BLOCK, "< RST_STREAM 1 | PROTOCOL_ERROR"),
        ("priority", "000000", "! failed FRAME_SIZE_ERROR"),
        ("padded", "", "! failed FRAME_SIZE_ERROR"),
        ("padded", "ff" + BLOCK, "! failed PROTOCOL_ERROR"),
    ],
)
def test_priorities_and_padding(flags, payload, expected):
    found = opened().play(f"> HEADERS 1 end_headers end_stream {flags} | hex {payload}")
    assert any(line.startswith(expected) for line in found), found


def test_empty_continuations_count_and_join():
    player = opened(f"> HEADERS 1 end_stream | hex {BLOCK[:4]}", "> CONTINUATION 1")
    assert player.play(f"> CONTINUATION 1 end_headers | hex {BLOCK[4:]}") == ["! request 1 end GET /"]


@pytest.mark.parametrize("size", [100, 16_300, 16_384, 40_000])
def test_a_block_goes_out_in_as_many_frames_as_it_takes(size):
    fields = [(b":status", b"200"), (b"x", b"y" * size)]
    data, pieces, flags = frames.headers(1, encode_plain(fields), end=True), [], []
    while data:
        word, flag, number = frames.HEAD.unpack_from(data)
        assert number == 1
        assert word >> 8 <= frames.FRAME_BYTES
        assert word & 0xFF == (frames.CONTINUATION if pieces else frames.HEADERS)
        pieces.append(data[9 : 9 + (word >> 8)])
        flags.append(flag)
        data = data[9 + (word >> 8) :]
    assert Decoder().decode(b"".join(pieces)) == fields
    assert flags[0] & frames.END_STREAM
    assert [bool(flag & frames.END_HEADERS) for flag in flags] == [False] * (len(flags) - 1) + [True]


def test_lists_that_are_too_large_end_their_stream_only():
    limits = H2Limits(header_list_bytes=200)
    much = "a=" + "b" * 300
    client = opened(f"= open end | {GET}", f"= open end | {GET}", is_client=True, limits=limits)
    assert "< RST_STREAM 1 | CANCEL" in client.play(f"> HEADERS 1 end_headers | :status=200 {much}")
    assert client.play("> HEADERS 3 end_headers | :status=200") == ["! response 3 200"]
    server = opened(f"> HEADERS 1 end_headers | {GET.replace('GET', 'POST')}", limits=limits)
    assert "< RST_STREAM 1 | ENHANCE_YOUR_CALM" in server.play(f"> HEADERS 1 end_headers end_stream | {much}")
    assert server.core.failure is None


def test_streams_reset_long_ago_are_forgotten():
    """Frames for them are then errors of the connection, as for any stream that has ended."""
    player = opened(limits=H2Limits(concurrent_streams=1, idle_frame_burst=5000))
    player.play(f"> HEADERS 1 end_headers | {GET}")
    for number in range(3, 2 * 1030 + 3, 2):
        assert f"! refused {number}" in player.play(f"> HEADERS {number} end_headers | {GET}")
    assert player.play("> HEADERS 2001 end_headers end_stream | a=b") == []
    assert any("PROTOCOL_ERROR" in line for line in player.play("> HEADERS 3 end_headers end_stream | a=b"))


def test_a_stream_says_how_it_stands():
    player = opened(f"> HEADERS 1 end_headers end_stream | {GET}")
    assert repr(player.streams[1]) == "<Stream 1 half-closed (remote) window 65535 queued 0>"
    player.play("= headers 1 end | :status=200")
    assert repr(player.streams[1]).startswith("<Stream 1 closed")
    player.streams[1].reset()
    assert player.core.failure is None
