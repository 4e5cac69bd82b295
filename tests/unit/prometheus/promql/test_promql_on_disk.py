"""Upstream's PromQL scripts give the same results from the TSDB, after flushes, a compaction and a restart."""

import asyncio
import os
from itertools import count, islice

import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.tsdb import Options, Storage
from sextant._systems.prometheus.tsdb.core.options import DAY
from sextant._tools.testkit.promqltest import run_script, runner
from tests.support.peers import shared_files

pytestmark = pytest.mark.slow

SCRIPTS = [path for path in shared_files("promqltest", "*.test") if path.stem != "start_timestamps"]
"""The TSDB does not store start timestamps."""
OPTIONS = Options(retention_time=0, min_block_duration=30 * DAY, out_of_order_window=1000 * DAY)


async def stored(directory, samples):
    """Return a restarted storage that has the older samples in a compacted block, and the newest in its WAL."""
    times = sorted({sample.time for sample in samples})
    cuts = [times[len(times) * part // 5] for part in (0, 2, 4)] + [times[-1] + 1]
    first, second, third = ([one for one in samples if cuts[at] <= one.time < cuts[at + 1]] for at in range(3))
    async with StandaloneHost("metrics") as host:
        storage = Storage(directory, OPTIONS)
        await storage.start(host)
        assert storage.append(first) == []
        await storage.write_blocks()
        # A later sample closes the time range of the blocks, so that they are compacted.
        assert storage.append([*second, Sample((("__name__", "later"),), 31 * DAY, 0.0)]) == []
        await storage.write_blocks()
        assert not (first and second) or storage.blocks()[0].compaction.level > 0
        assert storage.append(third) == []
        await storage.stop()
    async with StandaloneHost("metrics") as host:
        storage = Storage(directory, OPTIONS)
        await storage.start(host)
        await storage.stop()
    return storage


class OnDisk(MemoryStorage):
    """Answers queries from a new data directory with all the samples that were loaded so far."""

    def __init__(self, directories):
        super().__init__()
        self._directories = directories
        self._samples = []
        self._storage = None

    def append(self, samples):
        self._samples += samples
        self._storage = None
        return []

    def select(self, matchers, start, end):
        if not self._samples:
            return []
        if self._storage is None:
            self._storage = asyncio.run(stored(next(self._directories), self._samples))
        return self._storage.select(matchers, start, end)


@pytest.mark.skipif(not SCRIPTS, reason="test scripts absent: set SEXTANT_SHARED_DATA")
@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.stem)
@pytest.mark.long(but_every=8)
def test_upstreams_scripts_pass_on_disk(path, tmp_path, monkeypatch):
    monkeypatch.setattr("sextant._systems.prometheus.tsdb.disk.blocks.MAX_LATE_BLOCKS", 1)  # compact blocks of any size
    if not os.environ.get("SEXTANT_LONG"):  # skip the repetitions with "@", which read the same samples
        asks = runner._asks
        monkeypatch.setattr(runner, "_asks", lambda *arguments: islice(asks(*arguments), 1))
    directories = (tmp_path / str(number) for number in count())
    outcome = run_script(path.read_text(), new_storage=lambda: OnDisk(directories))
    assert outcome.failures == []
    assert outcome.passed > 0
