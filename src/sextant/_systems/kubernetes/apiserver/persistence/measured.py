"""Counts and times a resource's requests to the store, under kube-apiserver's metric names."""

from collections.abc import Awaitable
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.instruments import PROCESS
from sextant._systems.etcd.engine import (
    CompareTarget,
    DeleteRangeRequest,
    LeaseStatus,
    RangeRequest,
    RangeResponse,
    TxnRequest,
    TxnResponse,
    Watch,
    WatchRequest,
)
from sextant._systems.kubernetes.apiserver.persistence.backend import Backend

_LABELS: Final = ("group", "operation", "resource")
_BOUNDS: Final = (0.005, 0.025, 0.1, 0.4, 1, 5, 30)
_SECONDS: Final = PROCESS.histogram("etcd_request_duration_seconds", "Time of a store request.", _BOUNDS, *_LABELS)
_TOTAL: Final = PROCESS.counter("etcd_requests_total", "Store requests.", *_LABELS)
_ERRORS: Final = PROCESS.counter("etcd_request_errors_total", "Store requests that failed or were given up.", *_LABELS)


class MeasuredBackend:
    def __init__(self, backend: Backend, group: str, plural: str, clock: Clock) -> None:
        self._backend = backend
        self._group = group
        self._plural = plural
        self._clock = clock

    async def range(self, request: RangeRequest) -> RangeResponse:
        return await self._measured("list" if request.range_end else "get", self._backend.range(request))

    async def txn(self, request: TxnRequest) -> TxnResponse:
        return await self._measured(_operation(request), self._backend.txn(request))

    async def watch(self, request: WatchRequest) -> Watch:
        return await self._backend.watch(request)

    async def lease_grant(self, ttl: int, lease_id: int = 0) -> LeaseStatus:
        return await self._backend.lease_grant(ttl, lease_id)

    async def _measured[Response](self, operation: str, call: Awaitable[Response]) -> Response:
        labels, began = (self._group, operation, self._plural), self._clock.monotonic()
        try:
            return await call
        except BaseException:
            _ERRORS.inc(*labels)
            raise
        finally:
            _TOTAL.inc(*labels)
            _SECONDS.observe(self._clock.monotonic() - began, *labels)


def _operation(request: TxnRequest) -> str:
    if isinstance(request.success[0], DeleteRangeRequest):
        return "delete"
    return "create" if request.compare[0].target is CompareTarget.VERSION else "update"
