from contextlib import asynccontextmanager

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.etcd.local import local_engine
from sextant._tools.testkit.store_recording import RecordingEngine, is_verifying


@pytest.fixture
def open_store(tmp_path):
    """Open the store of this test's directory, any number of times; what was done with it is checked at the end."""

    @asynccontextmanager
    async def opened(clock=None, options=None, directory=tmp_path / "store"):
        clock = clock or SystemClock()
        engine = local_engine(directory, clock, options)
        async with StandaloneHost("store", clock) as host:
            await engine.start(host)
            try:
                recording = await RecordingEngine.over(engine) if is_verifying() else None
                yield recording or engine
                if recording is not None:
                    await recording.check()
            finally:
                await engine.stop()

    return opened


@pytest.fixture
async def store(open_store):
    async with open_store() as engine:
        yield engine
