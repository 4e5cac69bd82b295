"""The dialer of every TCP client. It races the addresses of a host, as in Happy Eyeballs (RFC 8305).

An address that leads nowhere, such as one behind a dead IPv6 route, therefore delays a connection but does not fail it.
asyncio can do this too, but not under uvloop, nor for addresses that an egress policy has resolved and checked.
An address in a rootless node's pod network is dialled only there, never on the host's network.
"""

import asyncio
import socket
import ssl
import sys
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from ipaddress import ip_address
from itertools import zip_longest
from typing import Any

from sextant._shared.foundation.platform.sockets import for_transport
from sextant._shared.wire import machine_loopback
from sextant._shared.wire.lent_ports import is_lendable, mark_as_own
from sextant._shared.wire.pod_network import pod_route

ATTEMPT_DELAY_SECONDS = 0.3
"""How long a connection attempt runs before the next one starts beside it. The value is Go's."""


async def connect[P: asyncio.Protocol](
    make: Callable[[], P],
    host: str,
    port: int,
    *,
    addresses: Sequence[str] = (),
    context: ssl.SSLContext | None = None,
    server_name: str | None = None,
) -> tuple[asyncio.Transport, P]:
    """Connect to ``host``, like ``loop.create_connection``. If ``addresses`` are given, only they are dialled.

    With ``context``, TLS is spoken to the address that wins, whose certificate must name ``server_name`` or ``host``.

    Raises:
        OSError: the name has no address, the handshake failed, or every attempt failed; then it is the first's error.

    """
    loop, name = asyncio.get_running_loop(), (server_name or host) if context else None
    addresses = addresses or await look_up(host, port)
    if len(addresses) == 1 and _takes_any_socket(addresses[0], port):
        return await loop.create_connection(make, addresses[0], port, ssl=context, server_hostname=name)
    attempts = [partial(_attempt, address, port) for address in _interleaved(addresses)]
    winner = await race(attempts, lambda loser: loser.close(), ATTEMPT_DELAY_SECONDS)
    return await loop.create_connection(make, sock=winner, ssl=context, server_hostname=name)


def _takes_any_socket(address: str, port: int) -> bool:
    return not (pod_route(address) or is_lendable(address, port) or machine_loopback.is_chosen_for(address))


async def open_stream(
    host: str, port: int, *, context: ssl.SSLContext | None = None, server_name: str | None = None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect as ``connect`` does, and return a pair of streams, like ``asyncio.open_connection``."""
    reader = asyncio.StreamReader()
    transport, protocol = await connect(
        lambda: asyncio.StreamReaderProtocol(reader), host, port, context=context, server_name=server_name
    )
    return reader, asyncio.StreamWriter(transport, protocol, reader, asyncio.get_running_loop())


async def look_up(host: str, port: int) -> list[str]:
    """Return the addresses of ``host`` in the resolver's order of preference. An IP address is its own."""
    try:
        ip_address(host)
    except ValueError:
        answers = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
        return list(dict.fromkeys(_with_zone(answer[4]) for answer in answers))
    return [host]


def _with_zone(socket_address: Sequence[object]) -> str:
    address, zone = str(socket_address[0]), socket_address[3] if len(socket_address) == 4 else 0
    return f"{address}%{zone}" if zone and "%" not in address else address


def _family(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def _interleaved(addresses: Sequence[str]) -> list[str]:
    """Alternate between the address families, beginning with that of the first address (RFC 8305, section 4)."""
    preferred = [address for address in addresses if _family(address) == _family(addresses[0])]
    others = [address for address in addresses if address not in preferred]
    return [address for pair in zip_longest(preferred, others) for address in pair if address]


async def race[T](
    starts: Sequence[Callable[[], Coroutine[Any, Any, T]]], close: Callable[[T], None], delay_seconds: float
) -> T:
    """Return the first connection that an attempt makes, and ``close`` the others.

    The attempts start in order, ``delay_seconds`` apart. A failure starts the next one at once. If all fail, the error
    of the first is raised.
    """
    waiting = list(starts)
    attempts: list[asyncio.Task[T]] = []
    running: set[asyncio.Task[T]] = set()
    try:
        while waiting or running:
            if waiting:
                attempts.append(asyncio.create_task(waiting.pop(0)()))
                running.add(attempts[-1])
            delay = delay_seconds if waiting else None
            done, running = await asyncio.wait(running, timeout=delay, return_when=asyncio.FIRST_COMPLETED)
            if winner := next((attempt for attempt in done if attempt.exception() is None), None):
                attempts.remove(winner)
                return winner.result()
        return attempts[0].result()  # raises its error
    finally:
        for loser in attempts:
            if not (loser.cancel() or loser.cancelled() or loser.exception()):
                close(loser.result())


async def _attempt(address: str, port: int) -> socket.socket:
    if route := pod_route(address):
        address = route.address
        connection = await route.open_socket()
    elif machine_loopback.is_chosen_for(address):
        connection = await machine_loopback.open_socket()
    else:
        connection = socket.socket(_family(address), socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        connection = for_transport(connection)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if is_lendable(address, port):
            mark_as_own(connection)
        await asyncio.get_running_loop().sock_connect(connection, (address, port))
    except BaseException as error:
        connection.close()
        if sys.platform == "win32" and isinstance(error, OSError):  # elsewhere, asyncio names the address
            error.strerror = f"{error.strerror} {(address, port)}"
        raise
    return connection
