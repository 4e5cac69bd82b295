"""Giving a saved store revisions that no client has seen.

``etcdutl snapshot restore --bump-revision --mark-compacted`` moves only the store's revision. Here each key also gets
a new one, so that no object's resource version goes back either. Every earlier revision counts as compacted.
"""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from sextant._cluster.ha.founding import REVISION_BUMP
from sextant._shared.foundation.reporting import report_warning
from sextant._systems.etcd.disk.wal import holds_store
from sextant._systems.etcd.errors import CorruptLogError
from sextant._systems.etcd.local import FileLog
from sextant._systems.etcd.log import FILLER_KEY, PUT, TOMBSTONE, Contents, Row
from sextant._systems.etcd.mvcc import HistoryLimits, row_id
from sextant._systems.etcd.recovery import Booted, boot
from sextant._systems.etcd.snapshot import make_log


def read_store(directory: Path) -> Booted:
    """Return the keys, leases, meta values and documents of a store that is not in use."""
    with contextlib.closing(log := FileLog(directory)):
        return boot(log, HistoryLimits())


def last_revision(directory: Path, known: int) -> int:
    """Return a revision that the store in ``directory`` has not exceeded, even if it is damaged or deleted.

    ``known`` is the latest that it is otherwise known to have had.
    """
    try:
        if holds_store(directory):
            return max(known, read_store(directory)[0].revision)
    except CorruptLogError as error:
        report_warning(f"the store that is replaced is damaged: {error}")
    return known + REVISION_BUMP


def write_store(saved: Booted, directory: Path, after: int) -> int:
    """Write the ``saved`` store into an empty directory with revisions above ``after``, and return the last."""
    state, leases, meta, documents = saved
    pairs = sorted(state.current.values(), key=lambda pair: pair.mod_revision)
    last = after + len(pairs) + 2  # a watch from ``after`` begins with the next revision, which must be gone too

    def rows() -> Iterator[Row]:
        for revision, pair in enumerate(pairs, after + 1):
            yield Row(row_id(revision, 0), pair.key, pair.value, pair.create_revision, pair.version, pair.lease, PUT)
        yield Row(row_id(last, 0), FILLER_KEY, b"", 0, 0, 0, TOMBSTONE)

    make_log(Contents({**meta, "compact_revision": last}, dict(leases), documents, rows), directory / "00000001.log")
    return last
