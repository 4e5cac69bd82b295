"""Noticing that an nftables table is gone, as all are when a firewall is reloaded with ``nft flush ruleset``.

Upstream counterpart: the canary chain of kube-proxy's ``iptables.Monitor``.
"""

import asyncio
import contextlib
import errno
import logging
import socket
import struct
import weakref
from collections.abc import Callable

from sextant.foundation.clock import Clock, timeout
from sextant.foundation.programs import ProgramError, output_of

CHECK_SECONDS = 20.0
GLANCE_SECONDS = 2.0
"""The interval between netlink checks for the table, which start no process, where the kernel sends no events.

``nft`` is run to confirm that a table is missing, and to check where netlink cannot.
"""
_NETLINK_NETFILTER, _NEW_TABLE, _GET_TABLE, _REQUEST, _TABLE_NAME = 12, 0xA00, 0xA01, 1, 1
_DELETE_TABLE, _EVENTS_GROUP = 0xA02, 1 << 6
_NEW_GENERATION, _GET_GENERATION = 0xA0F, 0xA10
_FAMILIES = {"inet": 1, "ip": 2, "bridge": 7, "ip6": 10}

logger = logging.getLogger("sextant.nftables")


def is_in_kernel(table: str) -> bool:
    """Whether the kernel has the nftables ``table``, a family and a name. False if the kernel cannot be queried."""
    family, _, name = table.partition(" ")
    attribute = struct.pack("=HH", len(name) + 5, _TABLE_NAME) + name.encode().ljust(len(name) // 4 * 4 + 4, b"\0")
    return _query(_GET_TABLE, struct.pack("=BBH", _FAMILIES[family], 0, 0) + attribute, _NEW_TABLE) is not None


def generation() -> int | None:
    """Return the number that the kernel raises with each change of the ruleset; None if it cannot be queried."""
    reply = _query(_GET_GENERATION, bytes(4), _NEW_GENERATION)
    return None if reply is None else int.from_bytes(reply[8:12])  # the first attribute, NFTA_GEN_ID


def _query(request: int, body: bytes, expected: int) -> bytes | None:
    """Send a netlink request, and return the reply's body if its type is ``expected``."""
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, _NETLINK_NETFILTER) as link:
            link.send(struct.pack("=IHHII", 16 + len(body), request, _REQUEST, 0, 0) + body)
            reply = link.recv(4096)
    except OSError:
        return None
    return reply[16:] if struct.unpack_from("=IH", reply)[1] == expected else None


async def is_lost(table: str, nft: str = "nft") -> bool:
    """Whether the nftables ``table`` (family and name) is missing, according to ``list tables`` of the program ``nft``.

    False if the check fails.
    """
    try:
        listing = await output_of(nft, "list", "tables")
    except ProgramError as error:
        logger.warning("nftables table %s cannot be checked: %s", table, error)
        return False
    if f"table {table}".encode() in listing.splitlines():
        return False
    logger.warning("nftables table %s was removed by another program and is written again", table)
    return True


def _subscribe() -> socket.socket | None:
    """Return a socket that receives the kernel's nftables events, as ``nft monitor`` does, or None if it sends none."""
    with contextlib.suppress(OSError, AttributeError), contextlib.ExitStack() as stack:
        kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
        link = stack.enter_context(socket.socket(socket.AF_NETLINK, kind, _NETLINK_NETFILTER))
        link.bind((0, _EVENTS_GROUP))
        stack.pop_all()
        return link
    return None


def _reports_deletion(link: socket.socket) -> bool:
    """Read all pending nftables events, and return whether some table may have been deleted."""
    found = False
    while True:
        try:
            data, offset = link.recv(1 << 16), 0
        except BlockingIOError:
            return found
        except OSError as error:
            if error.errno != errno.ENOBUFS:
                raise
            data, offset, found = b"", 0, True  # events were lost
        while offset + 16 <= len(data) and not found:
            length, kind = struct.unpack_from("=IH", data, offset)
            offset, found = offset + max(16, (length + 3) & ~3), kind == _DELETE_TABLE


class TableWatch:
    """Notices the loss of an nftables table by the kernel's events, and by polls however often the caller wakes."""

    def __init__(self, table: str, clock: Clock, is_expected: Callable[[], bool] = lambda: True) -> None:
        self._table = table
        self._clock = clock
        self._is_expected = is_expected
        self._due = clock.monotonic() + CHECK_SECONDS
        self._glance_due, self._is_there = 0.0, False
        self._events = _subscribe()
        self._saw_deletion = False
        if self._events is not None:
            weakref.finalize(self, self._events.close)

    async def _wait(self, changed: asyncio.Event, seconds: float) -> bool:
        """Wait for ``changed``, the deletion of any table, or ``seconds``; return whether ``changed`` was set."""

        def read(events: socket.socket) -> None:
            if _reports_deletion(events):
                self._saw_deletion = True
                woken.cancel()

        loop, woken = asyncio.get_running_loop(), asyncio.ensure_future(changed.wait())
        if self._events is not None:
            loop.add_reader(self._events, read, self._events)
        try:
            with contextlib.suppress(TimeoutError):
                async with timeout(self._clock, seconds):
                    await asyncio.wait([woken])
        finally:
            woken.cancel()
            if self._events is not None:
                loop.remove_reader(self._events)
        return changed.is_set()

    async def lost_before(self, changed: asyncio.Event) -> bool:
        """Wait until the nftables table disappears (return True) or ``changed`` is set (return False)."""
        while True:
            left = min(self._due, self._glance_due) - self._clock.monotonic()
            if left > 0 and not self._saw_deletion and await self._wait(changed, left):
                return False
            now, was_there = self._clock.monotonic(), self._is_there or self._saw_deletion
            self._glance_due = now + (GLANCE_SECONDS if self._events is None else CHECK_SECONDS)
            self._is_there, self._saw_deletion = is_in_kernel(self._table), False
            if now < self._due and (self._is_there or not was_there):
                continue
            self._due = now + CHECK_SECONDS
            if self._is_expected() and not self._is_there and await is_lost(self._table):
                return True
