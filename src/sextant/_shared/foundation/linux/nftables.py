"""Noticing that an nftables table is changed or gone, as after a firewall's ``nft flush ruleset``.

Upstream counterpart: the canary chain of kube-proxy's ``iptables.Monitor``.
"""

import asyncio
import contextlib
import errno
import logging
import socket
import weakref
from collections.abc import Callable

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.linux.nftables_seal import (
    FAMILIES,
    GET_TABLE,
    NETLINK_NETFILTER,
    TABLE_NAME,
    TableSeal,
    messages,
    name_attribute,
    query,
    read_generation,
)
from sextant._shared.foundation.programs import ProgramError, output_of

CHECK_SECONDS = 20.0
GLANCE_SECONDS = 2.0
"""The interval between netlink checks for the table, which start no process, where the kernel sends no events.

``nft`` is run to confirm that a table is missing, and to check where netlink cannot.
"""
_EVENTS_GROUP = 1 << 6
_DELETIONS = (0xA02, 0xA05, 0xA08, 0xA0E)  # of a table, a chain, a rule and an element

logger = logging.getLogger("sextant.nftables")


def is_in_kernel(table: str) -> bool:
    """Whether the kernel has the nftables ``table``, a family and a name. False if the kernel cannot be queried."""
    family, _, name = table.partition(" ")
    return bool(query(GET_TABLE, FAMILIES[family], name_attribute(TABLE_NAME, name)))


def generation() -> int | None:
    """Return the number that the kernel raises with each change of the ruleset; None if it cannot be queried."""
    return read_generation()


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
        link = stack.enter_context(socket.socket(socket.AF_NETLINK, kind, NETLINK_NETFILTER))
        link.bind((0, _EVENTS_GROUP))
        stack.pop_all()
        return link
    return None


def _reports_deletion(link: socket.socket, table: str) -> bool:
    """Read all pending nftables events, and return whether the table, or something in it, may have been deleted."""
    name = name_attribute(TABLE_NAME, table.partition(" ")[2])
    found = False
    while True:
        try:
            data = link.recv(1 << 16)
        except BlockingIOError:
            return found
        except OSError as error:
            if error.errno != errno.ENOBUFS:
                raise
            found = True  # events were lost
        else:
            found = found or any(kind in _DELETIONS and event.startswith(name) for kind, event in messages(data))


class TableWatch:
    """Notices the loss of an nftables table by the kernel's events, and by polls however often the caller wakes.

    A table whose ``seal`` is broken counts as lost.
    """

    def __init__(
        self, table: str, clock: Clock, is_expected: Callable[[], bool] = lambda: True, seal: TableSeal | None = None
    ) -> None:
        self._seal = seal or TableSeal(table)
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
        """Wait for ``changed``, a deletion in the table, or ``seconds``; return whether ``changed`` was set."""

        def read(events: socket.socket) -> None:
            if _reports_deletion(events, self._table):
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
            if self._seal.is_broken():
                return True
            if now < self._due and (self._is_there or not was_there):
                continue
            self._due = now + CHECK_SECONDS
            if self._is_expected() and not self._is_there and await is_lost(self._table):
                return True
