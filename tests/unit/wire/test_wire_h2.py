"""The HTTP/2 core without sockets: transcripts people can read, and one line per rule that a peer may break."""

import os
from collections import deque
from pathlib import Path

import pytest

from sextant._shared.wire.http.h2.frames import PREFACE
from sextant._shared.wire.http.h2.stream import keep
from sextant._shared.wire.http.hpack import encode_plain
from sextant._shared.wire.limits import H2Limits
from tests.support.h2_text import Player, frame_of, output

TRANSCRIPTS = sorted(Path(__file__).parent.joinpath("transcripts").glob("*.txt"))
REQUEST = ":method=POST :scheme=http :path=/ :authority=a"
GET = ":method=GET :scheme=http :path=/ :authority=a"


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=[path.stem for path in TRANSCRIPTS])
def test_transcript(path: Path):
    """Play the ``>`` (peer) and ``=`` (user) lines; the rest is what must follow. SEXTANT_REWRITE=1 writes it anew."""
    lines = path.read_text().splitlines()
    player = Player(is_client="client" in path.stem, limits=H2Limits(stream_window=65535, connection_window=65535))
    found = []
    for line in lines:
        if line[:1] in {">", "="}:
            found += [line, *player.play(line)]
        elif line[:1] in {"#", ""}:
            found.append(line)
    if os.environ.get("SEXTANT_REWRITE"):
        path.write_text("\n".join(found) + "\n")
    assert found == lines


def opened(*lines: str, is_client=False, limits=None) -> Player:
    player = Player(is_client=is_client, limits=limits)
    if not is_client:
        player.play("> preface")
    player.play("> SETTINGS")
    for line in lines:
        player.play(line)
    return player


OPEN = f"> HEADERS 1 end_headers | {REQUEST}"
ENDED = f"> HEADERS 1 end_headers end_stream | {GET}"
CONNECTION = {
    "settings first": (["> preface", "> PING | 12345678"], "PROTOCOL_ERROR"),
    "settings first, no ack": (["> preface", "> SETTINGS ack"], "PROTOCOL_ERROR"),
    "preface": (["> raw 505249202a20485454502f312e31"], "PROTOCOL_ERROR"),
    "frame too large": (["@", "> DATA 1 | 16385 bytes"], "FRAME_SIZE_ERROR"),
    "data on stream 0": (["@", "> DATA | abc"], "PROTOCOL_ERROR"),
    "data on an idle stream": (["@", "> DATA 1 | abc"], "PROTOCOL_ERROR"),
    "data on a stream of the server": (["@", "> DATA 2 | abc"], "PROTOCOL_ERROR"),
    "data with too much padding": (["@", OPEN, "> DATA 1 padded | hex 04616263"], "PROTOCOL_ERROR"),
    "padded data without pad length": (["@", OPEN, "> DATA 1 padded"], "FRAME_SIZE_ERROR"),
    "headers on stream 0": (["@", f"> HEADERS end_headers | {GET}"], "PROTOCOL_ERROR"),
    "headers on an even stream": (["@", f"> HEADERS 2 end_headers | {GET}"], "PROTOCOL_ERROR"),
    "headers with too much padding": (["@", "> HEADERS 1 padded end_headers | hex 0582"], "PROTOCOL_ERROR"),
    "headers too short for priority": (["@", "> HEADERS 1 priority end_headers | hex 0000"], "FRAME_SIZE_ERROR"),
    "stream ids must grow": (
        ["@", f"> HEADERS 5 end_headers | {GET}", f"> HEADERS 3 end_headers | {GET}"],
        "PROTOCOL_ERROR",
    ),
    "headers on an ended stream": (["@", ENDED, "= headers 1 end | :status=200", ENDED], "STREAM_CLOSED"),
    "another frame within a block": (["@", "> HEADERS 1 | :method=GET", "> PING | 12345678"], "PROTOCOL_ERROR"),
    "another stream within a block": (
        ["@", "> HEADERS 1 | :method=GET", "> CONTINUATION 3 end_headers"],
        "PROTOCOL_ERROR",
    ),
    "an unknown frame within a block": (["@", "> HEADERS 1 | :method=GET", "> 0xf0"], "PROTOCOL_ERROR"),
    "continuation without headers": (["@", "> CONTINUATION 1 end_headers"], "PROTOCOL_ERROR"),
    "broken block": (["@", "> HEADERS 1 end_headers | hex 80"], "COMPRESSION_ERROR"),
    "broken block on a refused stream": (
        ["@", ENDED, "= headers 1 end | :status=200", "> HEADERS 1 end_headers | hex 80"],
        "COMPRESSION_ERROR",
    ),
    "priority on stream 0": (["@", "> PRIORITY | hex 0000000000"], "PROTOCOL_ERROR"),
    "reset on stream 0": (["@", "> RST_STREAM | CANCEL"], "PROTOCOL_ERROR"),
    "reset on an idle stream": (["@", "> RST_STREAM 1 | CANCEL"], "PROTOCOL_ERROR"),
    "reset of a wrong size": (["@", OPEN, "> RST_STREAM 1 | hex 000000"], "FRAME_SIZE_ERROR"),
    "settings on a stream": (["@", "> SETTINGS 1"], "PROTOCOL_ERROR"),
    "settings of a wrong size": (["@", "> SETTINGS | hex 00"], "FRAME_SIZE_ERROR"),
    "settings ack with a payload": (["@", "> SETTINGS ack | 1=1"], "FRAME_SIZE_ERROR"),
    "push of 2": (["@", "> SETTINGS | ENABLE_PUSH=2"], "PROTOCOL_ERROR"),
    "window too large": (["@", "> SETTINGS | INITIAL_WINDOW_SIZE=2147483648"], "FLOW_CONTROL_ERROR"),
    "frame size too small": (["@", "> SETTINGS | MAX_FRAME_SIZE=16383"], "PROTOCOL_ERROR"),
    "frame size too large": (["@", "> SETTINGS | MAX_FRAME_SIZE=16777216"], "PROTOCOL_ERROR"),
    "settings that overflow a window": (
        ["@", OPEN, "> WINDOW_UPDATE 1 | 2147418112", "> SETTINGS | INITIAL_WINDOW_SIZE=65536"],
        "FLOW_CONTROL_ERROR",
    ),
    "push promise": (["@", OPEN, "> PUSH_PROMISE 1 end_headers"], "PROTOCOL_ERROR"),
    "ping on a stream": (["@", "> PING 1 | 12345678"], "PROTOCOL_ERROR"),
    "ping of a wrong size": (["@", "> PING | 1234567"], "FRAME_SIZE_ERROR"),
    "goaway on a stream": (["@", "> GOAWAY 1 | 0 NO_ERROR"], "PROTOCOL_ERROR"),
    "goaway of a wrong size": (["@", "> GOAWAY | hex 00000000"], "FRAME_SIZE_ERROR"),
    "window update of 0": (["@", "> WINDOW_UPDATE | 0"], "PROTOCOL_ERROR"),
    "window update on an idle stream": (["@", "> WINDOW_UPDATE 1 | 1"], "PROTOCOL_ERROR"),
    "window update of a wrong size": (["@", "> WINDOW_UPDATE | hex 000000"], "FRAME_SIZE_ERROR"),
    "window update that overflows": (["@", "> WINDOW_UPDATE | 2147483647"], "FLOW_CONTROL_ERROR"),
}


@pytest.mark.parametrize(("lines", "code"), CONNECTION.values(), ids=CONNECTION.keys())
def test_connection_errors(lines, code):
    if lines[0] == "@":
        player = opened(*lines[1:-1])
    else:
        player = Player()
        for line in lines[:-1]:
            player.play(line)
    assert player.core.failure is None
    after = player.play(lines[-1])
    assert any(line.startswith(f"! failed {code} ") for line in after), after
    assert after[-1].startswith("< GOAWAY ")
    assert f" {code}" in after[-1]
    assert player.core.is_finished
    for stream in player.streams.values():
        stream.release()
    assert not player.core.streams
    assert player.play("> PING | 12345678") == []


STREAM = {
    "data on a half-closed stream": ([ENDED, "> DATA 1 | abc"], "STREAM_CLOSED"),
    "headers on a half-closed stream": ([ENDED, ENDED], "STREAM_CLOSED"),
    "window update of 0": ([OPEN, "> WINDOW_UPDATE 1 | 0"], "PROTOCOL_ERROR"),
    "window update that overflows": ([OPEN, "> WINDOW_UPDATE 1 | 2147483647"], "FLOW_CONTROL_ERROR"),
    "priority of a wrong size": ([OPEN, "> PRIORITY 1 | hex 00"], "FRAME_SIZE_ERROR"),
    "priority on itself": ([OPEN, "> PRIORITY 1 | hex 0000000100"], "PROTOCOL_ERROR"),
    "trailers without end": ([OPEN, "> HEADERS 1 end_headers | a=b"], "PROTOCOL_ERROR"),
    "trailers with pseudo-headers": ([OPEN, "> HEADERS 1 end_headers end_stream | :path=/"], "PROTOCOL_ERROR"),
    "body too long": ([f"{OPEN} content-length=2", "> DATA 1 | abc"], "PROTOCOL_ERROR"),
    "body too short": ([f"{OPEN} content-length=4", "> DATA 1 end_stream | abc"], "PROTOCOL_ERROR"),
    "body too short before trailers": (
        [f"{OPEN} content-length=4", "> HEADERS 1 end_headers end_stream | a=b"],
        "PROTOCOL_ERROR",
    ),
}


@pytest.mark.parametrize(("lines", "code"), STREAM.values(), ids=STREAM.keys())
def test_stream_errors_leave_the_connection(lines, code):
    player = opened(*lines[:-1])
    after = player.play(lines[-1])
    assert f"< RST_STREAM 1 | {code}" in after
    assert any(line.startswith(f"! reset 1 by us {code}") for line in after)
    player.streams[1].release()
    assert not player.core.streams
    assert player.play("> PING | 12345678") == ["< PING ack | 12345678"]
    assert player.play(f"> HEADERS 3 end_headers end_stream | {GET}") == ["! request 3 end GET /"]


MALFORMED = {
    "upper case": f"{GET} X-A=b",
    "unknown pseudo-header": f":foo=bar {GET}",
    "status in a request": f":status=200 {GET}",
    "repeated pseudo-header": f":path=/ {GET}",
    "pseudo-header after a field": ":method=GET :scheme=http a=b :path=/",
    "no method": ":scheme=http :path=/",
    "no scheme": ":method=GET :path=/",
    "no path": ":method=GET :scheme=http",
    "empty path": ":method=GET :scheme=http :path=",
    "relative path": ":method=GET :scheme=http :path=a",
    "asterisk for GET": ":method=GET :scheme=http :path=*",
    "fragment": ":method=GET :scheme=http :path=/#a",
    "other scheme": ":method=GET :scheme=ftp :path=/",
    "connect": ":method=CONNECT :scheme=http :path=/",
    "bad method": ":method=G(T :scheme=http :path=/",
    "user info": ":method=GET :scheme=http :path=/ :authority=u@a",
    "contradicting host": f"{GET} host=b",
    "connection": f"{GET} connection=close",
    "transfer-encoding": f"{GET} transfer-encoding=chunked",
    "keep-alive": f"{GET} keep-alive=1",
    "upgrade": f"{GET} upgrade=websocket",
    "proxy-connection": f"{GET} proxy-connection=close",
    "te": f"{GET} te=gzip",
    "length of a request without body": f"{GET} content-length=1",
    "two lengths": f"{GET} content-length=0 content-length=1",
    "negative length": f"{GET} content-length=-1",
}


@pytest.mark.parametrize("fields", MALFORMED.values(), ids=MALFORMED.keys())
def test_malformed_requests_are_reset(fields):
    player = opened()
    after = player.play(f"> HEADERS 1 end_headers end_stream | {fields}")
    assert after == ["< RST_STREAM 1 | PROTOCOL_ERROR"]
    assert not player.core.streams


@pytest.mark.parametrize("value", [b"a\r\nb", b"a\nb", b"a\0b", b" a", b"a ", b"\x7f"])
def test_control_characters_in_values_are_reset(value):
    player = opened()
    block = encode_plain([(b":method", b"GET"), (b":scheme", b"http"), (b":path", b"/"), (b"a", value)])
    assert player.play("> HEADERS 1 end_headers end_stream | hex " + block.hex()) == ["< RST_STREAM 1 | PROTOCOL_ERROR"]


def test_ignored_frames():
    player = opened(OPEN)
    for line in ["> 0x20 1 | abc", "> 0x21 | abc", "> PRIORITY 7 | hex 0000000000", "> SETTINGS ack"]:
        assert player.play(line) == []
    player = opened(ENDED, "= headers 1 end | :status=200")
    for line in ["> WINDOW_UPDATE 1 | 1", "> RST_STREAM 1 | CANCEL", "> PRIORITY 1 | hex 0000000000"]:
        assert player.play(line) == []


def test_input_after_our_reset_is_ignored_and_credited():
    player = opened(OPEN, limits=H2Limits(stream_window=65535, connection_window=65535))
    player.play("= reset 1 CANCEL")
    player.play("= release 1")
    sent = []
    for _ in range(4):
        sent += player.play("> DATA 1 | 16000 bytes")
    assert player.play("> HEADERS 1 end_headers end_stream | a=b") == []
    assert [line for line in sent if line.startswith("< WINDOW_UPDATE |")] == ["< WINDOW_UPDATE | 32000"] * 2
    assert not any("RST" in line for line in sent)


def test_input_for_a_handler_that_has_ended_is_dropped_and_credited():
    player = opened(OPEN, "= headers 1 | :status=200", "= release 1")
    for _ in range(2000):
        assert not any(line.startswith("!") for line in player.play("> DATA 1 | 16384 bytes"))
    assert player.core.failure is None
    assert player.streams[1].held_bytes == 0


def test_data_that_breaks_a_stream_nobody_holds_is_credited():
    player = opened(f"= open | {GET}", "= release 1", is_client=True)
    granted = player.core._recv_window
    assert "< RST_STREAM 1 | PROTOCOL_ERROR" in player.play("> DATA 1 | 1000 bytes")
    assert player.core._recv_window + player.core._unreturned == granted


def test_a_table_stays_in_step_through_refused_streams():
    player = opened(limits=H2Limits(concurrent_streams=1))
    player.play(f"> HEADERS 1 end_headers end_stream | {GET}")
    indexed = encode_plain([(b":method", b"GET"), (b":scheme", b"http"), (b":path", b"/")]) + bytes.fromhex(
        "400178" + "0179"
    )
    assert player.play("> HEADERS 3 end_headers end_stream | hex " + indexed.hex()) == [
        "! refused 3",
        "< RST_STREAM 3 | REFUSED_STREAM",
    ]
    player.play("= headers 1 end | :status=200")
    player.play("= release 1")
    again = indexed[:3] + b"\xbe"
    assert player.play("> HEADERS 5 end_headers end_stream | hex " + again.hex()) == ["! request 5 end GET /"]


def test_a_stream_counts_until_its_handler_has_ended():
    player = opened(ENDED, "> RST_STREAM 1 | CANCEL", limits=H2Limits(concurrent_streams=1))
    assert "! refused 3" in player.play(f"> HEADERS 3 end_headers end_stream | {GET}")
    player.play("= release 1")
    assert player.play(f"> HEADERS 5 end_headers end_stream | {GET}") == ["! request 5 end GET /"]


def test_bodies_take_turns():
    player = opened("> WINDOW_UPDATE | 10000000", "> SETTINGS | INITIAL_WINDOW_SIZE=1000000")
    for number in (1, 3):
        player.play(f"> HEADERS {number} end_headers end_stream | {GET}")
        player.play(f"= headers {number} | :status=200")
    player.streams[1].send_data(b"x" * 200_000, end=True)
    player.streams[3].send_data(b"y" * 100_000, end=True)
    found = [line.split()[2] for line in (f"< {x}" for x in player.reader.lines(output(player.core)))]
    assert found[:8] == ["1", "1", "3", "3", "1", "1", "3", "3"]


def test_header_blocks_over_many_frames():
    player = opened()
    block = encode_plain([(b":method", b"GET"), (b":scheme", b"http"), (b":path", b"/"), (b"a", b"b" * 5000)])
    player.play("> HEADERS 1 end_stream | hex " + block[:2].hex())
    assert player.core.header_block_since is not None
    player.play("> CONTINUATION 1 | hex " + block[2:4000].hex())
    assert player.play("> CONTINUATION 1 end_headers | hex " + block[4000:].hex()) == ["! request 1 end GET /"]


def test_large_header_lists_are_told_and_huge_ones_end_the_connection():
    limits = H2Limits(header_list_bytes=1000, header_bomb_bytes=5000)
    player = opened(limits=limits)
    assert player.play(f"> HEADERS 1 end_headers end_stream | {GET} a={'b' * 2000}") == ["! head too large 1"]
    after = player.play(f"> HEADERS 3 end_headers end_stream | {GET} a={'b' * 6000}")
    assert any("! failed ENHANCE_YOUR_CALM header_bomb" in line for line in after)
    player = opened(limits=H2Limits(header_fields=5))
    assert player.play(f"> HEADERS 1 end_headers end_stream | {GET} a=1 b=2") == ["! head too large 1"]


def abused(player: Player, line: str, most: int, seconds: float = 0.0) -> tuple[int, str]:
    """Play ``line`` until the connection fails and return after how many times, and why."""
    for count in range(most):
        player.now += seconds
        for found in player.play(line):
            if found.startswith("! failed ENHANCE_YOUR_CALM"):
                return count, found.split()[3].rstrip(":")
    return most, ""


def test_abuse_is_bounded():
    limits = H2Limits()
    assert abused(opened(OPEN), "> DATA 1", 2000) == (1000, "idle_frames")
    assert abused(opened(OPEN), "> PRIORITY 3 | hex 0000000000", 2000) == (1000, "idle_frames")
    assert abused(opened(OPEN), "> 0x77 1 | abc", 2000) == (1000, "idle_frames")
    assert abused(opened(), "> SETTINGS", 100) == (49, "settings_flood")
    assert abused(opened(), "> SETTINGS", 100, 1.3) == (100, "")
    assert abused(opened(), "> PING | 12345678", 100) == (4, "ping_flood")
    assert abused(opened(), "> PING | 12345678", 100, limits.idle_ping_seconds) == (100, "")
    assert abused(opened(OPEN), "> PING | 12345678", 100, limits.busy_ping_seconds) == (100, "")


@pytest.mark.slow
def test_window_drips_are_bounded_while_something_waits():
    waiting = [OPEN, "= headers 1 | :status=200", "= data 1 | 100000 bytes"]
    assert abused(opened(*waiting, "> WINDOW_UPDATE | 100000"), "> WINDOW_UPDATE 1 | 1", 2000) == (1000, "idle_frames")
    assert abused(opened(*waiting, "> WINDOW_UPDATE 1 | 100000"), "> WINDOW_UPDATE | 1", 2000) == (1000, "idle_frames")
    assert abused(opened(*waiting, "> WINDOW_UPDATE 1 | 100000"), "> WINDOW_UPDATE | 1", 2000, 0.02) == (2000, "")


@pytest.mark.slow
def test_frames_that_need_no_answer_are_bounded_too():
    ended = [OPEN, "> RST_STREAM 1 | CANCEL"]
    refused = [OPEN, "= reset 1 CANCEL"]
    for lines, line in (
        ([OPEN], "> WINDOW_UPDATE 1 | 1"),
        ([OPEN], "> WINDOW_UPDATE | 1000"),
        (ended, "> WINDOW_UPDATE 1 | 1000"),
        ([], "> SETTINGS ack"),
        ([], "> PING ack | 12345678"),
        ([], "> GOAWAY | 0 NO_ERROR"),
        (refused, "> DATA 1"),
        (refused, "> DATA 1 | a"),
    ):
        count, why = abused(opened(*lines), line, 2000)
        assert (990 < count < 1050, why) == (True, "idle_frames"), line


@pytest.mark.slow
def test_a_reader_that_gives_room_back_in_small_pieces_is_honest():
    player = opened("> SETTINGS | INITIAL_WINDOW_SIZE=10000000", "> WINDOW_UPDATE | 10000000", OPEN)
    player.play("= headers 1 | :status=200")
    player.play("= data 1 | 8000000 bytes")
    assert abused(player, "> WINDOW_UPDATE 1 | 4096", 2000) == (2000, "")
    assert abused(player, "> WINDOW_UPDATE | 4096", 2000) == (2000, "")
    for _ in range(2000):
        player.play("= data 1 | event")
        for line in ("> WINDOW_UPDATE 1 | 5", "> WINDOW_UPDATE | 5"):
            player.play(line)
    assert player.core.failure is None


def test_streams_are_refused_while_much_waits_to_be_read():
    player = opened(OPEN, limits=H2Limits(unsent_bytes=100_000))
    player.play("= headers 1 | :status=200")
    player.play("= data 1 end | 200000 bytes")
    again = f"> HEADERS 3 end_headers end_stream | {GET}"
    assert player.play(again) == ["! refused 3", "< RST_STREAM 3 | REFUSED_STREAM"]
    player.play("> WINDOW_UPDATE | 200000")
    player.play("> WINDOW_UPDATE 1 | 200000")
    assert player.core.sender.waiting == 0
    assert player.play(again.replace(" 3 ", " 5 ")) == ["! request 5 end GET /"]


def test_small_pieces_that_wait_cost_what_they_say():
    pieces = deque()
    for _ in range(10_000):
        keep(pieces, b"ab")
    assert b"".join(pieces) == b"ab" * 10_000
    assert len(pieces) == 5
    keep(pieces, b"x" * 16384)
    assert len(pieces) == 6


@pytest.mark.slow
def test_idle_frames_are_forgiven_where_there_is_progress():
    player = opened()
    for number in range(1, 4001, 2):
        player.play(f"> HEADERS {number} end_headers end_stream | {GET}")
        player.play(f"= headers {number} end | :status=200")
        player.play(f"= release {number}")
        assert player.play(f"> RST_STREAM {number} | NO_ERROR") == []
    assert player.core.failure is None


def test_a_ping_that_follows_data_is_free():
    player = opened(OPEN, "= headers 1 | :status=200")
    for _ in range(100):
        player.play("= data 1 | abc")
        assert player.play("> PING | 12345678") == ["< PING ack | 12345678"]


def test_rapid_resets_are_bounded():
    player = opened()
    for number in range(1, 10_000, 2):
        player.play(f"> HEADERS {number} end_headers end_stream | {GET}")
        after = player.play(f"> RST_STREAM {number} | CANCEL")
        if player.core.failure:
            break
        player.streams.pop(number).release()
    assert number == 401
    assert any("rapid_reset" in line for line in after)


@pytest.mark.slow
def test_resets_of_old_or_answered_streams_are_free():
    player = opened()
    for number in range(1, 2001, 2):
        player.play(f"> HEADERS {number} end_headers end_stream | {GET}")
        if number % 4 == 1:
            player.play(f"= headers {number} | :status=200")
        else:
            player.now += 1.0
        player.play(f"> RST_STREAM {number} | CANCEL")
        player.streams.pop(number).release()
    assert player.core.failure is None


def test_streams_that_make_us_reset_them_count_too():
    player = opened()
    for number in range(1, 10_000, 2):
        after = player.play(f"> HEADERS {number} end_headers end_stream | :method=GET")
        if player.core.failure:
            break
    assert number == 401
    assert any("rapid_reset" in line for line in after)


def test_continuation_floods_are_bounded():
    player = opened("> HEADERS 1 | :method=GET")
    count, why = abused(player, "> CONTINUATION 1 | a=b", 100)
    assert (count, why) == (16, "continuation_flood")
    player = opened("> HEADERS 1 | :method=GET", limits=H2Limits(continuation_frames=1000))
    count, why = abused(player, "> CONTINUATION 1 | a=" + "b" * 16000, 100)
    assert (count, why) == (8, "continuation_flood")


def test_answers_that_nobody_reads_are_bounded():
    player = Player(limits=H2Limits(ping_strikes=10**6))
    player.receive(PREFACE + frame_of("SETTINGS"))
    output(player.core)
    count = 0
    while player.core.failure is None:
        player.receive(frame_of("PING | 12345678"))
        count += 1
    assert count == 501
    assert player.core.failure.abuse == "unsent_answers"


def test_windows_are_kept_and_peers_may_not_break_theirs():
    limits = H2Limits(stream_window=65535, connection_window=1 << 20)
    player = opened(OPEN, limits=limits)
    for _ in range(3):
        player.play("> DATA 1 | 16384 bytes")
    assert "< RST_STREAM 1 | FLOW_CONTROL_ERROR" in player.play("> DATA 1 | 16384 bytes")
    limits = H2Limits(stream_window=1 << 20, connection_window=65535)
    player = opened(OPEN, limits=limits)
    for _ in range(3):
        player.play("> DATA 1 | 16384 bytes")
    assert any("FLOW_CONTROL_ERROR" in line for line in player.play("> DATA 1 | 16384 bytes"))


def test_padding_counts_and_is_given_back():
    limits = H2Limits(stream_window=65535, connection_window=65535)
    player = opened(OPEN, limits=limits)
    sent = []
    for _ in range(200):
        after = player.play("> DATA 1 padded | hex " + "ff" + "61" + "00" * 255)
        assert "! data 1 1 bytes" in after
        sent += after
        player.play("= consumed 1 1")
    assert player.core.failure is None
    assert player.streams[1].recv_window > 0
    assert any(line.startswith("< WINDOW_UPDATE 1 ") for line in sent)


CLIENT_STREAM = {
    "no status": "> HEADERS 1 end_headers | a=b",
    "bad status": "> HEADERS 1 end_headers | :status=abc",
    "101": "> HEADERS 1 end_headers | :status=101",
    "request pseudo-headers": "> HEADERS 1 end_headers | :status=200 :path=/",
    "interim reply that ends": "> HEADERS 1 end_headers end_stream | :status=100",
    "upper case": "> HEADERS 1 end_headers | :status=200 A=b",
    "data first": "> DATA 1 | abc",
}


@pytest.mark.parametrize("line", CLIENT_STREAM.values(), ids=CLIENT_STREAM.keys())
def test_malformed_replies_are_reset(line):
    player = opened(f"= open end | {GET}", is_client=True)
    after = player.play(line)
    assert "< RST_STREAM 1 | PROTOCOL_ERROR" in after
    assert player.core.failure is None


CLIENT_CONNECTION = {
    "settings first": (["> PING | 12345678"], "PROTOCOL_ERROR"),
    "reply to nothing": (["> SETTINGS", "> HEADERS 1 end_headers | :status=200"], "PROTOCOL_ERROR"),
    "push": (["> SETTINGS", f"= open end | {GET}", "> PUSH_PROMISE 1 end_headers"], "PROTOCOL_ERROR"),
    "push allowed": (["> SETTINGS | ENABLE_PUSH=1"], "PROTOCOL_ERROR"),
    "data on a stream not opened": (["> SETTINGS", "> DATA 3 | abc"], "PROTOCOL_ERROR"),
}


@pytest.mark.parametrize(("lines", "code"), CLIENT_CONNECTION.values(), ids=CLIENT_CONNECTION.keys())
def test_servers_may_break_the_connection_too(lines, code):
    player = Player(is_client=True)
    for line in lines[:-1]:
        player.play(line)
    assert any(line.startswith(f"! failed {code}") for line in player.play(lines[-1]))


def test_too_many_interim_replies():
    player = opened(f"= open end | {GET}", is_client=True)
    for _ in range(16):
        assert player.play("> HEADERS 1 end_headers | :status=103") == []
    assert "< RST_STREAM 1 | PROTOCOL_ERROR" in player.play("> HEADERS 1 end_headers | :status=103")


def test_a_client_opens_no_more_than_it_may():
    player = Player(is_client=True)
    player.play("> SETTINGS | MAX_CONCURRENT_STREAMS=2")
    player.play(f"= open end | {GET}")
    assert player.core.can_open
    player.play(f"= open end | {GET}")
    assert not player.core.can_open
    player.play("> HEADERS 1 end_headers end_stream | :status=200")
    assert not player.core.can_open  # its user still holds it
    player.play("= release 1")
    assert player.core.can_open
