"""The subset of the store's Engine that a resource needs. Encryption and extension sources implement it too."""

from typing import Protocol

from sextant._systems.etcd.engine import (
    LeaseStatus,
    RangeRequest,
    RangeResponse,
    TxnRequest,
    TxnResponse,
    Watch,
    WatchRequest,
)


class Backend(Protocol):
    async def range(self, request: RangeRequest) -> RangeResponse: ...

    async def txn(self, request: TxnRequest) -> TxnResponse:
        """Run a transaction. It always contains exactly one put or delete, of the first key that it compares.

        Further keys are compared only on a shared store, for writes of Services, Nodes and objects under a quota.
        """
        ...

    async def watch(self, request: WatchRequest) -> Watch: ...

    async def lease_grant(self, ttl: int, lease_id: int = 0) -> LeaseStatus: ...
