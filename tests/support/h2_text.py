"""HTTP/2 as readable lines: frames from words, words from frames, and a connection that plays a transcript."""

import struct

from sextant._shared.wire.http.h2 import events, frames
from sextant._shared.wire.http.h2.connection import Connection
from sextant._shared.wire.http.hpack import Decoder, encode_plain
from sextant._shared.wire.limits import H2Limits

KINDS = [
    "DATA",
    "HEADERS",
    "PRIORITY",
    "RST_STREAM",
    "SETTINGS",
    "PUSH_PROMISE",
    "PING",
    "GOAWAY",
    "WINDOW_UPDATE",
    "CONTINUATION",
]
FLAGS = {"end_stream": 1, "ack": 1, "end_headers": 4, "padded": 8, "priority": 32}
SETTINGS = {
    "HEADER_TABLE_SIZE": 1,
    "ENABLE_PUSH": 2,
    "MAX_CONCURRENT_STREAMS": 3,
    "INITIAL_WINDOW_SIZE": 4,
    "MAX_FRAME_SIZE": 5,
    "MAX_HEADER_LIST_SIZE": 6,
}
REQUEST = [(b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/"), (b":authority", b"a")]


def pairs(words):
    return [tuple(part.encode() for part in word.split("=", 1)) for word in words]


def frame_of(line: str) -> bytes:
    """Make a frame of e.g. ``HEADERS 1 end_headers end_stream | :method=GET :path=/`` or ``DATA 1 | text``."""
    if line.startswith("raw "):
        return bytes.fromhex(line[4:])
    if line == "preface":
        return frames.PREFACE
    head, _, body = line.partition(" | ")
    name, *words = head.split()
    kind = KINDS.index(name) if name in KINDS else int(name, 0)
    number = int(words.pop(0)) if words and words[0].isdigit() else 0
    flags = 0
    for word in words:
        flags |= FLAGS[word]
    return frames.frame(kind, flags, number, payload_of(name, body))


def payload_of(name: str, body: str) -> bytes:
    if body.startswith("hex "):
        return bytes.fromhex(body[4:])
    match name:
        case "HEADERS" | "CONTINUATION":
            return encode_plain(pairs(body.split()))
        case "SETTINGS":
            words = [word.split("=") for word in body.split()]
            return b"".join(struct.pack(">HL", SETTINGS.get(key) or int(key), int(value)) for key, value in words)
        case "WINDOW_UPDATE":
            return struct.pack(">L", int(body))
        case "RST_STREAM":
            return struct.pack(">L", frames.ErrorCode[body])
        case "GOAWAY":
            last, code, *debug = body.split(" ", 2)
            return struct.pack(">LL", int(last), frames.ErrorCode[code]) + "".join(debug).encode()
    size, _, unit = body.partition(" ")
    return b"x" * int(size) if unit == "bytes" else body.encode()


class Reader:
    """Says what frames mean, one line each."""

    def __init__(self):
        self._decoder = Decoder()
        self._preface = False

    def lines(self, data: bytes) -> list[str]:
        lines = []
        if data.startswith(frames.PREFACE):
            lines.append("preface")
            data = data[len(frames.PREFACE) :]
        while data:
            word, flags, number = frames.HEAD.unpack_from(data)
            size = word >> 8
            lines.append(self.line(word & 0xFF, flags, number, data[9 : 9 + size]))
            data = data[9 + size :]
        return lines

    def line(self, kind: int, flags: int, number: int, payload: bytes) -> str:
        name = KINDS[kind]
        words = [name]
        if number:
            words.append(str(number))
        known = {"DATA": ["end_stream"], "HEADERS": ["end_stream", "end_headers"], "SETTINGS": ["ack"], "PING": ["ack"]}
        words += [flag for flag in known.get(name, []) if flags & FLAGS[flag]]
        text = self.payload(name, payload)
        return " ".join(words) + (f" | {text}" if text else "")

    def payload(self, name: str, payload: bytes) -> str:
        match name:
            case "HEADERS":
                return " ".join(
                    f"{n.decode('latin-1')}={v.decode('latin-1')}" for n, v in self._decoder.decode(payload)
                )
            case "SETTINGS":
                names = {value: key for key, value in SETTINGS.items()}
                return " ".join(f"{names.get(k, k)}={v}" for k, v in struct.iter_unpack(">HL", payload))
            case "WINDOW_UPDATE":
                return str(struct.unpack(">L", payload)[0])
            case "RST_STREAM":
                return frames.code_name(struct.unpack(">L", payload)[0])
            case "GOAWAY":
                last, code = struct.unpack_from(">LL", payload)
                return f"{last} {frames.code_name(code)} {payload[8:].decode('latin-1')}".rstrip()
        return payload.decode("latin-1") if len(payload) < 40 else f"{len(payload)} bytes"


def describe(event) -> str:
    match event:
        case events.RequestReceived():
            end = " end" if event.is_end else ""
            return (
                f"request {event.stream.id}{end} {event.head.method.decode('latin-1')} "
                f"{event.head.path.decode('latin-1')}"
            )
        case events.HeadTooLarge():
            return f"head too large {event.stream.id}"
        case events.ResponseReceived():
            return f"response {event.stream.id}{' end' if event.is_end else ''} {event.status}"
        case events.DataReceived():
            return f"data {event.stream.id}{' end' if event.is_end else ''} {len(event.data)} bytes"
        case events.TrailersReceived():
            return f"trailers {event.stream.id} " + " ".join(
                f"{n.decode('latin-1')}={v.decode('latin-1')}" for n, v in event.fields
            )
        case events.StreamReset():
            who = "peer" if event.is_by_peer else "us"
            safe = " unprocessed" if event.is_unprocessed else ""
            return f"reset {event.stream.id} by {who} {frames.code_name(event.code)}{safe}: {event.message}"
        case events.StreamRefused():
            return f"refused {event.stream_id}"
        case events.SettingsReceived():
            return "settings"
        case events.PingAcknowledged():
            return f"pong {event.payload.decode('latin-1')}"
        case events.GoAwayReceived():
            return f"goaway {event.last_id} {frames.code_name(event.code)} {event.debug.decode('latin-1')}".rstrip()
        case events.ConnectionFailed():
            return f"failed {frames.code_name(event.code)} {event.abuse or '-'}: {event.message}"
    raise AssertionError(event)


def output(core: Connection, limit: int = 1 << 20) -> bytes:
    """Take everything that may be sent."""
    pieces = []
    while core.sender.has_output:
        pieces += core.sender.take(limit)
    return b"".join(pieces)


class Player:
    """A connection that is told what arrives and what its user does, and says what comes of it."""

    def __init__(self, *, is_client=False, limits=None):
        self.core = Connection(limits or H2Limits(), is_client=is_client)
        self.reader = Reader()
        self.now = 0.0
        self.streams = {}

    def play(self, line: str) -> list[str]:
        """Play one line and return what follows: ``! event`` and ``< frame`` lines."""
        kind, text = line[0], line[2:]
        found = []
        if kind == ">":
            found = [f"! {describe(event)}" for event in self.receive(frame_of(text))]
        elif kind == "=":
            self.act(*text.partition(" | ")[::2])
        sent = [f"< {frame}" for frame in self.reader.lines(output(self.core))]
        return found + sent + [f"! drained {stream.id}" for stream in self.core.sender.take_drained()]

    def receive(self, data: bytes):
        found = self.core.receive(data, self.now)
        for event in found:
            if hasattr(event, "stream"):
                self.streams[event.stream.id] = event.stream
        return found

    def act(self, head: str, body: str) -> None:
        verb, *words = head.split()
        match verb:
            case "wait":
                self.now += float(words[0])
            case "open":
                block = self.core.sender.encoder.encode(pairs(body.split()))
                stream = self.core.open(block, end="end" in words, now=self.now)
                self.streams[stream.id] = stream
            case "headers":
                self.streams[int(words[0])].send_headers(encode_plain(pairs(body.split())), end="end" in words)
            case "trailers":
                self.streams[int(words[0])].send_trailers(encode_plain(pairs(body.split())))
            case "data":
                self.streams[int(words[0])].send_data(payload_of("DATA", body), end="end" in words)
            case "reset":
                self.streams[int(words[0])].reset(frames.ErrorCode[words[1]])
            case "consumed":
                self.streams[int(words[0])].consumed(int(words[1]))
            case "watch":
                self.streams[int(words[0])].is_watched = True
            case "release":
                self.streams[int(words[0])].release()
            case "announce_end":
                self.core.announce_end()
            case "settle_end":
                self.core.settle_end()
            case _:
                raise ValueError(head)
