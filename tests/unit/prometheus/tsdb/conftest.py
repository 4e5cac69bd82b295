from contextlib import asynccontextmanager

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.prometheus.tsdb import Storage


@pytest.fixture
def open_storage(tmp_path):
    """Open the storage of this test's directory, again and again if wanted."""

    @asynccontextmanager
    async def opened(options=None, clock=None, directory=tmp_path / "data"):
        clock = clock or SystemClock()
        storage = Storage(directory, options)
        async with StandaloneHost("metrics", clock) as host:
            await storage.start(host)
            try:
                yield storage
            finally:
                await storage.stop()

    return opened


@pytest.fixture
async def storage(open_storage):
    async with open_storage() as opened:
        yield opened
