"""gRPC's forms on the wire, one line per rule: messages, timeouts, status texts, metadata, what errors become."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.wire.grpc import framing
from sextant._shared.wire.grpc.framing import GrpcError, MessageReader, Status, frame, frame_compressed
from sextant._shared.wire.http.h2.fields import check_field


@pytest.mark.slow
@given(st.lists(st.binary(max_size=40), max_size=8), st.lists(st.integers(0, 400), max_size=5))
def test_messages_survive_any_cut(messages, places):
    data = b"".join(frame(message) for message in messages)
    reader, found = MessageReader(40), []
    cuts = sorted(min(place, len(data)) for place in places)
    for start, end in zip([0, *cuts], [*cuts, len(data)], strict=True):
        found += reader.feed(data[start:end])
    assert found == messages
    assert reader.is_between


@pytest.mark.parametrize("split", [5, 100])
@pytest.mark.parametrize(
    ("data", "encoding", "code", "text"),
    [
        (
            b"\0\0\0\0\x0b" + b"x" * 11,
            b"",
            Status.RESOURCE_EXHAUSTED,
            "message of 11 bytes is larger than the limit of 10",
        ),
        (b"\2\0\0\0\1x", b"", Status.INTERNAL, "invalid flag 2"),
        (b"\1\0\0\0\1x", b"", Status.INTERNAL, "without grpc-encoding"),
        (b"\1\0\0\0\1x", b"gzip", Status.INTERNAL, "cannot be decompressed"),
        (frame(b"abcde").replace(b"\0", b"\1", 1), b"zstd", Status.INTERNAL, "cannot be decompressed"),
        (b"\1\xff\xff\xff\xff", b"gzip", Status.RESOURCE_EXHAUSTED, "4294967295"),
    ],
)
def test_broken_messages(data, encoding, code, text, split):
    reader = MessageReader(10, encoding)

    def feed():
        for start in range(0, len(data), split):
            reader.feed(data[start : start + split])

    with pytest.raises(GrpcError, match=text) as failure:
        feed()
    assert failure.value.code is code


def test_decompressed_messages_have_the_same_limit():
    with pytest.raises(GrpcError, match="decompressed message is larger") as failure:
        MessageReader(1000, b"gzip").feed(frame_compressed(b"x" * 1001, b"gzip"))
    assert failure.value.code is Status.RESOURCE_EXHAUSTED


@pytest.mark.parametrize(
    ("value", "seconds"),
    [(b"1H", 3600), (b"2M", 120), (b"3S", 3), (b"4m", 0.004), (b"5u", 5e-6), (b"6n", 6e-9), (b"99999999S", 99999999)]
    + [(value, None) for value in (b"", b"1", b"S", b"123456789S", b"-1S", b"1s", b"1.5S", b" 1S")],
)
def test_timeouts_are_read(value, seconds):
    assert framing.parse_timeout(value) == (None if seconds is None else pytest.approx(seconds))


@pytest.mark.parametrize(
    ("seconds", "value"), [(-1, b"1u"), (0, b"1u"), (1.5, b"1500000u"), (100, b"100000m"), (1e6, b"1000000S")]
)
def test_timeouts_are_written(seconds, value):
    assert framing.format_timeout(seconds) == value


def test_the_longest_timeouts():
    assert framing.format_timeout(1e9) == b"16666666M"
    assert framing.format_timeout(1e15) == b"99999999H"


@pytest.mark.slow
@given(st.text())
def test_status_texts_are_printable_on_the_way(text):
    quoted = framing.quote_message(text)
    assert all(0x20 <= octet <= 0x7E for octet in quoted)
    if "\ud800" not in text:
        assert framing.unquote_message(quoted) == text


def test_spaces_around_a_status_text_are_quoted_and_tolerated():
    assert framing.quote_message(" access denied: ") == b"%20access denied:%20"
    check_field(b"grpc-message", b"access denied: ")


def test_metadata():
    fields = framing.encode_metadata([("X-A", " 1 "), ("x-b-bin", b"\xff\xfe"), ("x-c-bin", "text"), ("x-d", b"d")])
    assert fields == [(b"x-a", b"1"), (b"x-b-bin", b"//4"), (b"x-c-bin", b"dGV4dA"), (b"x-d", b"d")]
    found = framing.decode_metadata([*fields, (b"te", b"trailers"), (b"x-e-bin", b"AA==,AQ,!"), (b":path", b"/")])
    assert found[:4] == [("x-a", "1"), ("x-b-bin", b"\xff\xfe"), ("x-c-bin", b"text"), ("x-d", "d")]
    assert found[4:] == [("x-e-bin", b"\0"), ("x-e-bin", b"\1")]


@pytest.mark.parametrize("pair", [("a b", "x"), ("", "x"), ("grpc-status", "0"), ("x", "a\nb"), ("x", "\u00e9")])
def test_metadata_that_cannot_be_sent(pair):
    with pytest.raises(ValueError, match="invalid"):
        framing.encode_metadata([pair])


@pytest.mark.parametrize(
    ("value", "code"),
    [
        (b"0", None),
        (b"5", Status.NOT_FOUND),
        (b"99", Status.UNKNOWN),
        (b"x", Status.UNKNOWN),
        (b"1000", Status.UNKNOWN),
    ],
)
def test_trailers_become_errors(value, code):
    error = framing.error_of([(b"grpc-status", value), (b"grpc-message", b"a%20b")])
    assert (error and error.code) is code
    assert error is None or error.message == "a b"


def test_trailers_without_a_status():
    assert framing.error_of([(b"x", b"y")]).code is Status.UNKNOWN


@pytest.mark.parametrize(
    ("status", "code"),
    [(400, 13), (401, 16), (403, 7), (404, 12), (429, 14), (502, 14), (503, 14), (504, 14), (200, 2), (500, 2)],
)
def test_http_statuses_become_errors(status, code):
    assert framing.error_of_http(status, b"text/html").code == code


@pytest.mark.parametrize(("reset", "code"), [(0, 13), (1, 13), (7, 14), (8, 1), (11, 8), (12, 7), (99, 13)])
def test_resets_become_errors(reset, code):
    assert framing.error_of_reset(reset, "", is_unprocessed=False).code == code
    assert framing.error_of_reset(reset, "", is_unprocessed=True).code is Status.UNAVAILABLE
