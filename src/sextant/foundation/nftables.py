"""Noticing that an nftables table is gone, as all are when a firewall is reloaded with ``nft flush ruleset``.

Upstream counterpart: the canary chain of kube-proxy's ``iptables.Monitor``.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable

from sextant.foundation.clock import Clock, timeout
from sextant.foundation.programs import ProgramError, output_of

CHECK_SECONDS = 20.0

logger = logging.getLogger("sextant.nftables")


async def is_lost(table: str, nft: str = "nft") -> bool:
    """Whether ``table``, a family and a name, is known to be missing."""
    try:
        listing = await output_of(nft, "list", "tables")
    except ProgramError as error:
        logger.warning("nftables table %s cannot be checked: %s", table, error)
        return False
    if f"table {table}".encode() in listing.splitlines():
        return False
    logger.warning("nftables table %s was removed by another program and is written again", table)
    return True


class TableWatch:
    """Polls for an nftables table at a fixed interval, regardless of how often the caller wakes."""

    def __init__(self, table: str, clock: Clock, is_expected: Callable[[], bool] = lambda: True) -> None:
        self._table = table
        self._clock = clock
        self._is_expected = is_expected
        self._due = clock.monotonic() + CHECK_SECONDS

    async def lost_before(self, changed: asyncio.Event) -> bool:
        """Wait until the table is lost (True) or ``changed`` is set (False)."""
        while True:
            if (left := self._due - self._clock.monotonic()) > 0:
                with contextlib.suppress(TimeoutError):
                    async with timeout(self._clock, left):
                        await changed.wait()
                    return False
            self._due = self._clock.monotonic() + CHECK_SECONDS
            if self._is_expected() and await is_lost(self._table):
                return True
