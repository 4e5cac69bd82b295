"""How a search gets the pods' output that ``pod_logs`` receivers of this process have read and not yet sent.

Receivers send rarely, since every commit wears flash storage. A search asks for the rest, so it misses nothing.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator
from typing import Final

from sextant._shared.foundation.clock import Clock, timeout

type Send = Callable[[], Awaitable[None]]

_PATIENCE_SECONDS: Final = 2.0
_senders: list[Send] = []


@contextlib.contextmanager
def offering(send: Send) -> Iterator[None]:
    _senders.append(send)
    try:
        yield
    finally:
        _senders.remove(send)


async def request(clock: Clock) -> None:
    """Have all pending output sent. A receiver that takes long is busy, and then sends full batches by itself."""
    with contextlib.suppress(TimeoutError):
        async with timeout(clock, _PATIENCE_SECONDS):
            for send in tuple(_senders):
                await asyncio.shield(send())
