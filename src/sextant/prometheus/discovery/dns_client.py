"""Asks DNS servers as the system's settings say: by datagrams, and by a stream where the answer is too long for one."""

import asyncio
import contextlib
import secrets
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final, cast

from sextant.prometheus.discovery.dns_messages import (
    NO_SUCH_NAME,
    OK,
    Answer,
    MessageError,
    Record,
    parse_answer,
    question,
)

SETTINGS_FILE: Final = Path("/etc/resolv.conf")
TIMEOUT_SECONDS: Final = 2.0


@dataclass(frozen=True, slots=True)
class ResolverSettings:
    """Which servers are asked, and what is appended to names."""

    servers: tuple[str, ...] = ()
    port: int = 53
    search: tuple[str, ...] = ()
    dots: int = 1
    """Names with as many dots are asked for as they are first."""

    @classmethod
    def read(cls, path: Path = SETTINGS_FILE) -> "ResolverSettings":
        """Read the system's settings.

        Raises:
            OSError: there are none.

        """
        servers: list[str] = []
        search: tuple[str, ...] = ()
        dots = 1
        for line in path.read_text().splitlines():
            match line.split():
                case ["nameserver", server, *_]:
                    servers.append(server)
                case ["search" | "domain", *names]:
                    search = tuple(names)
                case ["options", *options]:
                    given = [option[6:] for option in options if option.startswith("ndots:")]
                    dots = int(given[-1]) if given and given[-1].isdecimal() else dots
        return cls(tuple(servers), search=search, dots=dots)

    def names(self, name: str) -> Iterator[str]:
        """Yield what to ask for, in order."""
        if name.endswith("."):
            yield name
            return
        searched = [f"{name}.{domain}" for domain in self.search]
        yield from [name, *searched] if name.count(".") >= self.dots else [*searched, name]


class ResolutionError(Exception):
    """No server says whether the name exists."""


async def resolve(name: str, type_: str, settings: ResolverSettings) -> tuple[Record, ...]:
    """Return the records of a name, none if it does not exist.

    Raises:
        ResolutionError: it is not known whether it does.

    """
    problems: list[str] = []
    for candidate in settings.names(name):
        try:
            answer = await _ask_any(candidate, type_, settings)
        except ResolutionError as error:
            problems.append(str(error))
        else:
            if answer.code == OK:
                return answer.records
    if problems:
        raise ResolutionError(f"could not resolve {name!r}: {'; '.join(problems)}")
    return ()


async def _ask_any(name: str, type_: str, settings: ResolverSettings) -> Answer:
    problems = []
    for server in settings.servers:
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                answer = await _ask(name, type_, server, settings.port)
        except (OSError, MessageError, asyncio.IncompleteReadError) as error:
            problems.append(f"{server}: {str(error) or type(error).__name__}")
            continue
        if answer.code in (OK, NO_SUCH_NAME):
            return answer
        problems.append(f"{server}: response code {answer.code}")
    raise ResolutionError(f"{name}: no servers returned a viable answer ({', '.join(problems) or 'there are none'})")


async def _ask(name: str, type_: str, server: str, port: int) -> Answer:
    number = secrets.randbelow(1 << 16)
    message = question(number, name, type_)
    _, protocol = await asyncio.get_running_loop().create_datagram_endpoint(_Datagrams, remote_addr=(server, port))
    with contextlib.closing(protocol):
        protocol.send(message)
        while True:
            data = await protocol.received.get()
            if isinstance(data, Exception):
                raise data
            try:
                answer = parse_answer(data, number)
            except MessageError:
                continue  # somebody else's answer, or a forged one: the right one may still come
            break
    return await _ask_by_stream(message, number, server, port) if answer.is_truncated else answer


async def _ask_by_stream(message: bytes, number: int, server: str, port: int) -> Answer:
    reader, writer = await asyncio.open_connection(server, port)
    try:
        writer.write(len(message).to_bytes(2, "big") + message)
        size = int.from_bytes(await reader.readexactly(2), "big")
        return parse_answer(await reader.readexactly(size), number)
    finally:
        writer.close()


class _Datagrams(asyncio.DatagramProtocol):
    def __init__(self) -> None:
        self.received: asyncio.Queue[bytes | Exception] = asyncio.Queue()
        self._transport: asyncio.DatagramTransport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.DatagramTransport", transport)  # uvloop's is not registered as one

    def datagram_received(self, data: bytes, addr: object) -> None:  # noqa: ARG002 - the socket is connected
        self.received.put_nowait(data)

    def error_received(self, exc: Exception) -> None:
        self.received.put_nowait(exc)

    def send(self, data: bytes) -> None:
        self._transport.sendto(data)

    def close(self) -> None:
        self._transport.close()
