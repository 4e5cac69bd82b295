"""Random and mutated frame sequences, cut anywhere: no exception, no leaked stream, no window overrun, bounded memory.

``SEXTANT_EFFORT=200`` asks for a long run; hypothesis builds a hundredth of the sequences frame by
frame, so that it can shrink them, and of the others only the seed.
"""

import random

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from sextant._shared.wire.http.h2 import events, frames
from sextant._shared.wire.http.h2.connection import Connection
from sextant._shared.wire.http.hpack import encode_plain
from sextant._shared.wire.limits import H2Limits
from tests.support.effort import scaled
from tests.support.h2_text import describe

pytestmark = pytest.mark.slow

EXAMPLES = scaled(1000)
SEEDS = settings(max_examples=EXAMPLES, deadline=None, suppress_health_check=list(HealthCheck), database=None)
FUZZ = settings(SEEDS, max_examples=max(EXAMPLES // 100, 200))
LIMITS = H2Limits(
    stream_window=65535, connection_window=65535, concurrent_streams=5, header_list_bytes=2000, unsent_bytes=300_000
)

REPLY = encode_plain([(b":status", b"200")])
PLAIN_BLOCKS = (
    encode_plain([(b":method", b"GET"), (b":scheme", b"http"), (b":path", b"/"), (b":authority", b"a")]),
    encode_plain([(b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/"), (b"content-length", b"5")]),
    encode_plain([(b":status", b"200"), (b"content-type", b"application/grpc")]),
    encode_plain([(b"grpc-status", b"0")]),
    encode_plain([(b"a", b"b" * 3000)]),
    bytes.fromhex("400161016240016301be"),
    bytes.fromhex("be"),
    bytes.fromhex("20"),
    b"",
)
BLOCKS = st.sampled_from(PLAIN_BLOCKS)
IDS = st.sampled_from([0, 1, 1, 1, 2, 3, 3, 5, 7, 9, 11, 2**31 - 1])
FLAGS = st.sampled_from([0, 0, 1, 4, 5, 5, 8, 13, 32, 37, 255])
WORDS = st.sampled_from([0, 1, 100, 16384, 65535, 2**24, 2**31 - 1, 2**31, 2**32 - 1])


def _frame(kind, flags, number, payload):
    return frames.HEAD.pack(len(payload) << 8 | kind, flags, number) + payload


HEADERS = st.builds(_frame, st.just(1), FLAGS, IDS, BLOCKS | st.binary(max_size=40))
CONTINUATION = st.builds(_frame, st.just(9), FLAGS, IDS, BLOCKS | st.binary(max_size=40))
DATA = st.builds(
    _frame, st.just(0), FLAGS, IDS, st.sampled_from([0, 1, 5, 1000, 16384]).map(bytes) | st.binary(max_size=9)
)
WINDOW = st.builds(lambda number, word: _frame(8, 0, number, frames.WORD.pack(word)), IDS, WORDS)
RESET = st.builds(lambda number, word: _frame(3, 0, number, frames.WORD.pack(word)), IDS, WORDS)
SETTINGS = st.builds(
    lambda flags, pairs: _frame(4, flags, 0, b"".join(frames.SETTING.pack(*pair) for pair in pairs)),
    st.sampled_from([0, 0, 0, 1]),
    st.lists(st.tuples(st.integers(0, 8), WORDS), max_size=3),
)
PING = st.builds(_frame, st.just(6), st.sampled_from([0, 1]), st.just(0), st.binary(min_size=8, max_size=8))
GOAWAY = st.builds(frames.goaway, st.sampled_from([0, 1, 5, 2**31 - 1]), st.integers(0, 14))
ANY = st.builds(_frame, st.integers(0, 12), st.integers(0, 255), IDS, st.binary(max_size=20))
FRAMES = st.one_of(HEADERS, HEADERS, HEADERS, DATA, DATA, WINDOW, RESET, SETTINGS, PING, CONTINUATION, GOAWAY, ANY)
SEQUENCES = st.lists(FRAMES, max_size=25)


def whole_input(core: Connection, data: bytes, now: float) -> list[events.Event]:
    """Read all of ``data``, in as many shares as the connection takes it."""
    found = list(core.receive(data, now))
    while core.is_behind:
        found += core.receive(b"", now)
    return found


class Checked:
    """A connection with a user who does random things, and a peer's view of what is sent."""

    def __init__(self, *, is_client: bool, rng: random.Random) -> None:
        self.core = Connection(LIMITS, is_client=is_client)
        self.rng = rng
        self.is_client = is_client
        self.held = {}
        self.log = []
        self.now = 0.0
        self.skips_preface = is_client

    def receive(self, data: bytes) -> None:
        self.now += self.rng.random()
        for event in whole_input(self.core, data, self.now):
            self.log.append(describe(event))
            if isinstance(event, events.RequestReceived | events.HeadTooLarge):
                self.held[event.stream.id] = event.stream

    def open(self) -> None:
        """Send a request, if that is possible."""
        if self.core.can_open:
            block = encode_plain([(b":method", b"GET"), (b":scheme", b"http"), (b":path", b"/")])
            stream = self.core.open(block, end=self.rng.random() < 0.5, now=self.now)
            self.held[stream.id] = stream

    def act(self) -> None:
        """Do what a user may do, in any state."""
        if self.is_client and self.rng.random() < 0.5:
            self.open()
        for stream in list(self.held.values()):
            match self.rng.randrange(8):
                case 0:
                    stream.send_headers(REPLY)
                case 1 | 2:
                    stream.send_data(bytes(self.rng.choice([0, 1, 10, 16384, 100_000])), end=self.rng.random() < 0.3)
                case 3:
                    stream.consumed(self.rng.randrange(20_000))
                case 4:
                    stream.send_trailers(REPLY)
                case 5:
                    stream.is_watched = True
                case 6:
                    stream.reset()
                case 7:
                    stream.release()
                    del self.held[stream.id]
        self.take()

    def take(self) -> None:
        """Read what is sent as a strict peer does."""
        before = {number: stream.sent for number, stream in self.core.streams.items()}
        windows = {number: stream.send_window + stream.sent for number, stream in self.core.streams.items()}
        data = b"".join(self.core.sender.take(self.rng.choice([1, 1000, 100_000])))
        for number, stream in self.core.streams.items():
            assert stream.send_window + stream.sent == windows[number], "what is sent is taken off the window"
            assert stream.send_window >= 0 or stream.sent == before[number], "nothing is sent beyond a window"
        assert self.core.sender.window >= 0
        self.core.sender.take_drained()
        if self.skips_preface:
            assert data.startswith(frames.PREFACE)
            data, self.skips_preface = data[len(frames.PREFACE) :], False
        while data:
            word, _, _ = frames.HEAD.unpack_from(data)
            size = word >> 8
            assert size <= frames.FRAME_BYTES
            assert len(data) >= 9 + size, "a frame is handed out whole"
            data = data[9 + size :]

    def finish(self) -> None:
        """End everything: nothing may be left."""
        for event in self.core.lose("the end"):
            describe(event)
        for stream in self.held.values():
            stream.release()
        assert not self.core.streams
        assert self.core._recv_window + self.core._unreturned <= max(LIMITS.connection_window, 65535)
        if self.core.failure is None:
            assert self.core._recv_window + self.core._unreturned == LIMITS.connection_window


def cut(data: bytes, rng: random.Random) -> list[bytes]:
    pieces = []
    while data:
        size = rng.choice([1, 2, 8, 9, 10, 100, len(data)])
        pieces.append(data[:size])
        data = data[size:]
    return pieces


def play(sequence: list[bytes], *, is_client: bool, seed: int) -> Checked:
    rng = random.Random(seed)
    checked = Checked(is_client=is_client, rng=rng)
    start = frames.settings({}) if is_client else frames.PREFACE + frames.settings({})
    checked.receive(start)
    for _ in range(4 if is_client else 0):
        checked.open()
    for data in sequence:
        checked.receive(data)
        if rng.random() < 0.6:
            checked.act()
        assert len(checked.core.streams) <= LIMITS.concurrent_streams or is_client
        assert len(checked.core._rest) < frames.FRAME_BYTES + 9
        assert checked.core.sender.waiting == sum(stream.queued for stream in checked.core.streams.values())
    checked.take()
    checked.finish()
    return checked


@FUZZ
@given(SEQUENCES, st.booleans(), st.integers(0, 2**32))
@pytest.mark.long
def test_random_frames_with_a_random_user(sequence, is_client, seed):
    play(sequence, is_client=is_client, seed=seed)


@FUZZ
@given(
    SEQUENCES, st.lists(st.tuples(st.floats(0, 1), st.integers(0, 255)), max_size=6), st.booleans(), st.integers(0, 9)
)
def test_mutated_bytes(sequence, mutations, is_client, seed):
    data = bytearray(b"".join(sequence))
    for place, value in mutations:
        if data:
            data[int(place * (len(data) - 1))] = value
    play(cut(bytes(data), random.Random(seed)), is_client=is_client, seed=seed)


@FUZZ
@given(SEQUENCES, st.integers(0, 2**32))
def test_however_the_input_is_cut_the_events_are_the_same(sequence, seed):
    data = frames.PREFACE + frames.settings({}) + b"".join(sequence)
    logs = []
    for pieces in ([data], cut(data, random.Random(seed)), [data[i : i + 1] for i in range(len(data))][:3000]):
        if sum(map(len, pieces)) != len(data):
            continue
        core = Connection(LIMITS, is_client=False)
        logs.append([describe(event) for piece in pieces for event in whole_input(core, piece, 0.0)])
    assert all(log == logs[0] for log in logs)


@FUZZ
@given(st.binary(max_size=400), st.booleans())
def test_random_bytes(data, is_client):
    core = Connection(LIMITS, is_client=is_client)
    core.receive(data, 0.0)
    core.lose("the end")


REQUESTS = (*PLAIN_BLOCKS[:2], bytes.fromhex("828684410161" + "4001780179"))
STATUS = encode_plain([(b":status", b"200")])
TRAILERS = encode_plain([(b"grpc-status", b"0")])


class Course:
    """An ordinary peer of the side that is tested: what it sends is allowed, or crosses what it cannot know of yet."""

    def __init__(self, rng: random.Random, *, is_server: bool) -> None:
        self.rng = rng
        self.is_server = is_server
        self.last = 7 if is_server else -1

    def frame(self) -> bytes:
        rng = self.rng
        recent = rng.choice(range(max(self.last - 8, 1) | 1, max(self.last, 1) + 1, 2))
        match rng.choice("hhhhddddddwwwtrsp") if self.last > 0 else "h":
            case "h":
                return self.head(recent)
            case "d":
                return _frame(0, rng.choice((0, 0, 0, 1)), recent, bytes(rng.choice((0, 1, 5, 100, 5000, 16384))))
            case "w":
                return frames.window_update(rng.choice((0, recent)), rng.choice((1, 100, 16384, 65535)))
            case "t":
                return frames.headers(recent, TRAILERS, end=True)
            case "r":
                return frames.rst_stream(recent, rng.choice((0, 7, 8, 11)))
            case "s":
                return frames.settings({rng.choice((1, 4)): rng.choice((0, 100, 4096, 65535, 2**20))})
        return frames.ping(b"12345678")

    def head(self, recent: int) -> bytes:
        rng = self.rng
        if self.is_server:
            return frames.headers(recent, STATUS, end=rng.random() < 0.2)
        self.last += 2
        block, flags = rng.choice(REQUESTS), rng.choice((0, 0, 1))
        if rng.random() < 0.8:
            return _frame(1, flags | 4, self.last, block)
        place = rng.randrange(len(block))
        return _frame(1, flags, self.last, block[:place]) + _frame(9, 4, self.last, block[place:])


def _absurd_frame(rng: random.Random) -> bytes:
    number = rng.choice((1, 1, 1, 3, 3, 5, 7, 9, 11, 0, 2, 2**31 - 1))
    word = frames.WORD.pack(rng.choice((0, 1, 100, 16384, 65535, 2**24, 2**31 - 1, 2**31, 2**32 - 1)))
    flags = rng.choice((0, 0, 1, 4, 5, 5, 5, 8, 13, 32, 37, 255))
    match rng.choice((1, 1, 1, 1, 0, 0, 0, 8, 8, 3, 4, 6, 7, 9, 2, 5, 12)):
        case 0:
            return _frame(0, flags, number, bytes(rng.choice((0, 1, 5, 5, 1000, 16384))))
        case 1 | 9 as kind:
            return _frame(kind, flags, number, rng.choice(PLAIN_BLOCKS) if rng.random() < 0.9 else rng.randbytes(20))
        case 3 | 8 as kind:
            return _frame(kind, 0, number, word)
        case 4:
            pairs = [(rng.randrange(9), rng.choice((0, 1, 100, 65535, 2**20))) for _ in range(rng.randrange(3))]
            return _frame(4, rng.choice((0, 0, 0, 1)), 0, b"".join(frames.SETTING.pack(*pair) for pair in pairs))
        case 6:
            return _frame(6, rng.choice((0, 1)), 0, b"12345678")
        case 7:
            return frames.goaway(rng.choice((0, 1, 5, 2**31 - 1)), rng.randrange(14))
        case kind:
            return _frame(kind, flags, number, rng.randbytes(rng.randrange(12)))


@SEEDS
@given(st.integers(0, 2**64))
@pytest.mark.long
def test_sequences_from_seeds(seed):
    """An ordinary course with absurd frames in between; a third of them with bytes changed and cut anywhere."""
    rng = random.Random(seed)
    is_client = rng.random() < 0.3
    course, madness = Course(rng, is_server=is_client), rng.choice((0.0, 0.02, 0.1))
    sequence = [_absurd_frame(rng) if rng.random() < madness else course.frame() for _ in range(rng.randrange(1, 40))]
    if rng.random() < 0.33:
        data = bytearray(b"".join(sequence))
        for _ in range(rng.randrange(3)):
            data[rng.randrange(len(data))] = rng.randrange(256)
        sequence = cut(bytes(data), rng)
    play(sequence, is_client=is_client, seed=seed)
