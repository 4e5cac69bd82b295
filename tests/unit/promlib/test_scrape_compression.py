"""Compressed replies, of one member or of very many."""

import asyncio
import gzip
import random

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.promlib.httpclient.compression import unpacked
from sextant._shared.promlib.httpclient.errors import RequestError

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("sizes", [(0, 1, 7), (32_750, 100_000)])
async def test_members_are_joined_wherever_they_end(sizes):
    rng = random.Random(1)
    parts = [rng.randbytes(rng.choice(sizes)) for _ in range(min(400_000 // max(sizes), 5000))] + [bytes(1 << 20)] * 2
    body = b"".join(gzip.compress(part, 1) for part in parts)
    assert await unpacked(body, "gzip", 1 << 30, SystemClock()) == b"".join(parts)
    with pytest.raises(RequestError, match="unexpected end"):
        await unpacked(gzip.compress(parts[-1])[:-3], "gzip", 1 << 30, SystemClock())


async def test_a_million_empty_members_do_not_hold_the_event_loop():
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(unpacked(gzip.compress(b"") * 1_000_000, "gzip", 100, SystemClock()), 0.01)
