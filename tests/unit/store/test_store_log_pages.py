"""The pages of a range at a revision that has left memory share one scan of the log."""

import pytest

from sextant.foundation.clock import SystemClock
from sextant.foundation.lifecycle import running
from sextant.store.embedded import EngineOptions
from sextant.store.engine import CompactedError, PutRequest, RangeRequest
from sextant.store.local import local_engine
from sextant.store.mvcc import HistoryLimits


async def test_pages_share_a_scan_until_their_revision_is_compacted(tmp_path, monkeypatch):
    engine = local_engine(tmp_path, SystemClock(), EngineOptions(history=HistoryLimits(max_events=1)))
    monkeypatch.setattr("sextant.store._log_pages._KEPT_SECONDS", 3600)
    async with running({"store": engine}):
        for key in (b"a", b"b", b"c", b"d"):
            revision = (await engine.put(PutRequest(key, b"old"))).revision
        for _ in range(3):
            await engine.put(PutRequest(b"b", b"new"))
        scans, scan = [], engine._log_pages._read
        engine._log_pages._read = lambda request: scans.append(request.key) or scan(request)
        pages = [await engine.range(RangeRequest(key, b"z", limit=1, revision=revision)) for key in (b"a", b"a\0")]
        found = [(kv.key, kv.value, page.count, page.more) for page in pages for kv in page.kvs]
        assert (found, scans) == ([(b"a", b"old", 4, True), (b"b", b"old", 3, True)], [b"a"])
        await engine.compact(revision + 1)
        with pytest.raises(CompactedError):
            await engine.range(RangeRequest(b"b\0", b"z", limit=1, revision=revision))
