"""Whether a member's etcd runs. It serves no clients until it has caught up with a quorum, but it does serve peers."""

import asyncio

from sextant._cluster.settings import ETCD_PEER_PORT
from sextant._shared.wire.dialer import open_stream

_DIAL_SECONDS = 3.0


async def is_listening(address: str) -> bool:
    try:
        async with asyncio.timeout(_DIAL_SECONDS):
            _, writer = await open_stream(address, ETCD_PEER_PORT)
    except OSError:
        return False
    writer.close()
    return True
