"""The store's log has tiny files here: they begin, are merged and replaced all the time."""

import pytest

from sextant._systems.etcd.disk import appender, defragmentation, wal


@pytest.fixture(autouse=True)
def _small_log_files(monkeypatch):
    monkeypatch.setattr(wal, "SEGMENT_BYTES", 1500)
    # a page more than half a file: the system writes the first commits of each by itself, the thread the others
    monkeypatch.setattr(appender, "ROOM_BYTES", 5500)
    monkeypatch.setattr(defragmentation, "BATCH_BYTES", 500)
    monkeypatch.setattr(appender, "LARGE_BYTES", 600)
