r"""What the cores make of bytes, as readable transcripts: ``>`` comes from the peer, ``=`` is what the user does,
``!`` is an event, ``<`` what is sent. Bytes are escaped as in Python. SEXTANT_REWRITE=1 writes the files anew.

HTTP/2 has its own words, see ``h2_text``.
"""

import os
from pathlib import Path

import pytest

from sextant._shared.wire.grpc.framing import GrpcError, MessageReader
from sextant._shared.wire.http.chunked import END, ProtocolError
from sextant._shared.wire.http.h1 import RequestHead, RequestParser, ResponseParser
from sextant._shared.wire.http.ws import Closed, WebSocketCore
from sextant._shared.wire.limits import HeadLimits

FOLDER = Path(__file__).parent / "transcripts"


def escaped(data: bytes) -> str:
    return repr(data)[2:-1].replace("\\'", "'")


def plain(text: str) -> bytes:
    return text.encode("latin-1").decode("unicode_escape").encode("latin-1")


class Http1:
    """Either side of an HTTP/1.1 connection."""

    def __init__(self, parser):
        self.parser = parser
        self.is_last = isinstance(parser, ResponseParser)

    def do(self, words: str) -> list[str]:
        match words.split():
            case ["expect", method]:
                self.parser.expect(method)
            case ["eof"]:
                self.parser.receive_eof()
                return self.events()
            case ["take", "rest"]:
                return [f"! rest {escaped(self.parser.take_rest())}"]
        return []

    def receive(self, data: bytes) -> list[str]:
        self.parser.receive(data)
        return self.events()

    def events(self) -> list[str]:
        found = []
        try:
            while (event := self.parser.next_event()) is not None:
                found.append(self.shown(event))
                if event is END and self.is_last:
                    break
        except ProtocolError as error:
            found.append(f"! error {error.status}: {error}")
        return found

    def shown(self, event) -> str:
        if event is END:
            return "! end"
        if isinstance(event, bytes):
            return f"! body {escaped(event)}"
        start = f"request {event.method} {event.target}" if isinstance(event, RequestHead) else f"reply {event.status}"
        self.is_last |= event.upgrade
        flags = [name for name in ("keep_alive", "upgrade", "expects_continue") if getattr(event, name, False)]
        return " ".join(["!", start, *flags])


class WebSocket:
    """A server's side."""

    def __init__(self):
        self.core = WebSocketCore(is_client=False, message_limit=20)

    def do(self, words: str) -> list[str]:
        action, _, text = words.partition(" ")
        data = self.core.close(1000, text) if action == "close" else self.core.send(text)
        return [f"< {escaped(data)}"]

    def receive(self, data: bytes) -> list[str]:
        events, reply = self.core.receive(data)
        found = [
            f"! closed {event.code} {event.reason}".rstrip() if isinstance(event, Closed) else f"! message {event!r}"
            for event in events
        ]
        return found + ([f"< {escaped(reply)}"] if reply else [])


class Messages:
    """gRPC's messages in a body."""

    def __init__(self):
        self.reader = MessageReader(20, b"gzip")

    def receive(self, data: bytes) -> list[str]:
        try:
            return [f"! message {escaped(message)}" for message in self.reader.feed(data)]
        except GrpcError as error:
            return [f"! {error}"]


PLAYERS = {
    "h1_server": lambda: Http1(RequestParser(HeadLimits(fields=5))),
    "h1_client": lambda: Http1(ResponseParser(HeadLimits())),
    "websocket": WebSocket,
    "grpc": Messages,
}
FILES = sorted(FOLDER.glob("*/*.txt"))


@pytest.mark.parametrize("path", FILES, ids=[f"{path.parent.name} {path.stem}" for path in FILES])
def test_transcript(path: Path):
    lines, found = path.read_text().splitlines(), []
    for line in lines:
        if line.startswith("# ") or not line:
            player = PLAYERS[path.parent.name]()  # each paragraph is a connection of its own
            found.append(line)
        elif line.startswith("> "):
            found += [line, *player.receive(plain(line[2:]))]
        elif line.startswith("= "):
            found += [line, *player.do(line[2:])]
    if os.environ.get("SEXTANT_REWRITE"):
        path.write_text("\n".join(found) + "\n")
    assert found == lines
