"""The fast path for plain puts, the most frequent write, from request to commit queue."""

from collections.abc import Callable
from collections.abc import Set as AbstractSet
from typing import Final

from sextant._shared.foundation.clock import SystemClock
from sextant._systems.etcd.commit import Entry, GroupCommit, Settle
from sextant._systems.etcd.engine import Alarm, PutRequest, PutResponse
from sextant._systems.etcd.lease import Lessor
from sextant._systems.etcd.stats import StoreStats
from sextant._systems.etcd.transaction import Pending, evaluate_put

# what a queued write takes besides its keys and values
ENTRY_BYTES: Final = 100


class Puts:
    """The fast path for puts outside transactions, bound to one open log.

    ``alarms`` is the engine's own set of active alarms, not a copy. ``check`` raises if a put is not allowed.
    """

    def __init__(
        self,
        pending: Pending,
        writer: GroupCommit,
        lessor: Lessor,
        alarms: AbstractSet[Alarm],
        quota_bytes: int,
        max_request_bytes: int,
        check: Callable[[PutRequest], None],
        measures: StoreStats | None = None,
    ) -> None:
        self._stats = measures or StoreStats(SystemClock())
        self._pending = pending
        self._writer = writer
        self._can_attach = lessor.can_attach
        self._alarms = alarms
        self._quota_bytes = quota_bytes
        self._max_bytes = max_request_bytes - ENTRY_BYTES
        self._check = check

    def _is_clear(self, request: PutRequest) -> bool:
        """Whether a put is certainly allowed, by a quick test. After False, the full validation must decide."""
        key, value, _, _, ignore_value, ignore_lease = request
        size = len(key) + len(value)
        return (
            len(key) > 0
            and size <= self._max_bytes
            and not (ignore_value or ignore_lease or self._alarms)
            and self._writer.is_clear
            and self._writer.size.in_use + size + ENTRY_BYTES <= self._quota_bytes
        )

    def begin(self, request: PutRequest, settle: Settle) -> PutResponse:
        """Evaluate and queue a put, and return the response that it will have once committed.

        ``settle`` is called in a later event loop iteration, with None if the put is durable, or else with the error.
        """
        if not self._is_clear(request):
            self._check(request)
        response, commit = evaluate_put(self._pending, request, self._can_attach)
        self._stats.puts += 1
        self._pending.add(commit)
        self._writer.submit(Entry(settle, commit, len(request[0]) + len(request[1]) + ENTRY_BYTES))
        return response
