"""A store that is smaller than one segment reclaims its space too."""

from contextlib import closing

from sextant._systems.etcd.disk.wal import Durability, FileOptions
from sextant._systems.etcd.local import FileLog
from sextant._systems.etcd.log import LogBatch, Row

VALUE = bytes(1_100_000)


def test_the_disk_holds_only_the_history_that_is_not_compacted(tmp_path):
    with closing(FileLog(tmp_path, FileOptions(Durability.RELAXED))) as log:
        log.open()
        for revision in range(2, 9):
            log.commit(LogBatch([Row(revision << 12, b"key", VALUE, 2, revision - 1, 0, 0)]))
            log.commit(LogBatch(meta={"compact_revision": revision - 1}))
            log.commit(LogBatch(deleted_rows=[(revision - 2) << 12] if revision > 3 else []))
            while log.checkpoint():
                pass
            *ended, _ = sorted(tmp_path.glob("*.log"))
            assert sum(file.stat().st_size for file in ended) < 1.1 * len(VALUE)
            assert log.size().total < 2.1 * len(VALUE)
        log.close()
        log.open()
        assert [row.revision for row in log.rows()] == [7, 8]
