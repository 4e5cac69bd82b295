"""The thread that opens, reads and shrinks the log, so that the event loop never waits for the disk."""

import asyncio
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from sextant._systems.etcd.disk.frame_hash import hash_frames
from sextant._systems.etcd.disk.wal import SegmentLog
from sextant._systems.etcd.engine import KeyValue, RangeRequest
from sextant._systems.etcd.hashing import hash_keys
from sextant._systems.etcd.log import Log, Row
from sextant._systems.etcd.mvcc import HistoryLimits
from sextant._systems.etcd.ranges import wants_all
from sextant._systems.etcd.recovery import Booted, boot


class LogThread:
    """Runs one job at a time. Appending to the log is the job of ``GroupCommit``."""

    def __init__(self, log: Log, history: HistoryLimits) -> None:
        self._log = log
        self._history = history
        self._executor = ThreadPoolExecutor(1, thread_name_prefix="store-reader")

    async def open(self) -> Booted:
        try:
            return await self.run(boot, self._log, self._history)
        except BaseException:
            self._executor.shutdown()
            # who was cancelled has opened it all the same
            self._log.close()
            raise

    async def reopen(self) -> Booted:
        def boot_again() -> Booted:
            self._log.close()
            return boot(self._log, self._history)

        return await self.run(boot_again)

    async def close(self) -> None:
        await self.run(self._log.close)
        self._executor.shutdown()

    async def read_at(self, request: RangeRequest) -> list[KeyValue]:
        return await self.run(self._log.read_at, request.key, request.range_end, request.revision)

    async def read_page(self, request: RangeRequest) -> tuple[list[KeyValue], int]:
        """Return at least the keys that ``ranges.finish`` needs for a request, and how many its range had."""
        if isinstance(self._log, SegmentLog) and (request.count_only or (request.limit > 0 and not wants_all(request))):
            limit = 0 if request.count_only else request.limit + 1
            return await self.run(self._log.read_page, request.key, request.range_end, request.revision, limit)
        kvs = await self.read_at(request)
        return kvs, len(kvs)

    def hash_keys(self, compact_revision: int, revision: int) -> int:
        """Compute HashKV. It blocks, and may run on any thread."""
        if isinstance(self._log, SegmentLog):
            return hash_frames(self._log.frames, compact_revision, revision)
        return hash_keys(self._log.scan, compact_revision, revision)

    async def read_changes(
        self, key: bytes, range_end: bytes, first: int, last: int, max_rows: int, *, previous: bool
    ) -> tuple[Sequence[Row], dict[bytes, KeyValue]]:
        """Return a range's rows in the revisions ``first`` to ``last`` and, with ``previous``, its keys before them."""
        rows = await self.run(self._log.read_changes, key, range_end, first, last, max_rows)
        if not previous or not rows:
            return rows, {}
        before = await self.run(self._log.read_at, key, range_end, first - 1)
        return rows, await self.run(lambda: {kv.key: kv for kv in before})

    async def run[T](self, work: Callable[..., T], *arguments: Any) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._executor, work, *arguments)
