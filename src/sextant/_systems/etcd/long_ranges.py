"""Reads of too many keys for one turn of the event loop: in time slices, at one revision.

They go through a ``ReadView``, so writes go on meanwhile. Writes are held back in two cases: while a transaction that
writes is evaluated, as in etcd, and while a read is repeated because its revision has left the memory.
"""

from collections.abc import Awaitable, Callable
from functools import partial

from sextant._shared.foundation.concurrency.timeslices import TimeSlice, run_in_slices
from sextant._systems.etcd.engine import KeyValue, RangeRequest, RangeResponse, TxnRequest, TxnResponse
from sextant._systems.etcd.large_revisions import LargeRevisions
from sextant._systems.etcd.lease import Lessor
from sextant._systems.etcd.long_results import finish_with_checkpoints
from sextant._systems.etcd.mvcc import Commit, State
from sextant._systems.etcd.transaction import Evaluation, History, ReadView, ViewLostError, writes_of


class LongRanges:
    """The long reads of one open log. They raise what ``State.range`` and ``Evaluation.txn`` do."""

    def __init__(self, state: State, lessor: Lessor, large: LargeRevisions) -> None:
        self._state = state
        self._lessor = lessor
        self._large = large

    async def range(self, request: RangeRequest) -> RangeResponse:
        return await self._beside_writes(partial(self._range, request))

    async def txn(self, request: TxnRequest, history: History) -> tuple[TxnResponse, Commit | None]:
        """Evaluate a transaction. Its commit must be queued in the same turn of the event loop."""
        evaluate = partial(run_in_slices, partial(self._txn, request, history), is_repeatable=True)
        if not writes_of(request):
            return await self._beside_writes(evaluate)
        async with self._large.holding_writes():
            return await evaluate()

    async def _beside_writes[T](self, read: Callable[[], Awaitable[T]]) -> T:
        try:
            return await read()
        except ViewLostError:
            async with self._large.holding_writes():
                return await read()

    async def _range(self, request: RangeRequest) -> RangeResponse:
        piece = TimeSlice()
        await piece.wait()
        view = ReadView(self._state)
        kvs: list[KeyValue] = []
        for page in view.pages(request):
            kvs += page
            await piece.next()
        return await run_in_slices(partial(finish_with_checkpoints, request, kvs, view.revision), is_repeatable=True)

    def _txn(self, request: TxnRequest, history: History) -> tuple[TxnResponse, Commit | None]:
        evaluation = Evaluation(ReadView(self._state), self._lessor.can_attach, history)
        return evaluation.txn(request), evaluation.commit
