"""An asyncio client for etcd's v3 API. It works with a real etcd cluster and with ``sextant run etcd``.

::

    async with EtcdClient("10.0.0.1:2379,10.0.0.2:2379") as client:
        await client.put(b"key", b"value")
        kv = await client.get(b"key")                                  # kv.value, kv.mod_revision; None if absent
        if not await client.replace(kv, b"newer"): ...                 # somebody else has changed it meanwhile
        async with client.mirror(b"config/") as config:                # a mapping, kept up to date
            async for changes in config: ...
        async with client.watch(b"a/", prefix=True) as watch:          # every change, once, in order
            async for batch in watch: ...
        async with client.lease(ttl=10) as lease:                      # kept alive until the block ends
            await client.put(b"here/me", b"", lease=lease)
        async with client.lock(b"name") as lock:                       # lock.fencing_token grows with every owner
            ...
        async with client.leadership(b"election", b"me") as leader: ...
        await client.user_add("reader", "secret")                      # users, roles, members: see Administration

The full API is available as requests: ``client.range(RangeRequest(...))``, ``client.txn(TxnRequest(...))``.

An operation is retried on another endpoint only if that cannot apply it twice; a write with an unknown outcome raises
``UnknownOutcomeError`` instead. Reads are linearizable unless ``serializable`` is set. A watch resumes after a lost
connection without gaps or duplicates, or raises if it was compacted. A lost lease is reported. The client does not
cache, and does not route requests to the leader.
Upstream counterpart: etcd's Go package ``clientv3`` with its ``concurrency``.
"""

from sextant._shared.wire.tls import ClientTLS
from sextant._systems.etcd.auth.permissions import Permission, PermissionType
from sextant._systems.etcd.engine import (
    CompactedError,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    DeleteRangeResponse,
    Event,
    EventType,
    FutureRevisionError,
    KeyValue,
    LeaseStatus,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    SortOrder,
    SortTarget,
    StoreError,
    TxnRequest,
    TxnResponse,
    WatchBatch,
    WatchClosedError,
    WatchRequest,
    prefix_end,
)
from sextant._systems.etcd.errors import Reason, RefusedError
from sextant._systems.etcd.etcd_client.administration import Administration, AuthStatus, HashKV
from sextant._systems.etcd.etcd_client.client import Credentials, EtcdClient, EtcdOptions
from sextant._systems.etcd.etcd_client.concurrency import Leadership, Lock
from sextant._systems.etcd.etcd_client.engine import EtcdEngine
from sextant._systems.etcd.etcd_client.errors import (
    ClientClosedError,
    LeaseLostError,
    UnavailableError,
    UnknownOutcomeError,
)
from sextant._systems.etcd.etcd_client.keys import absent, unchanged
from sextant._systems.etcd.etcd_client.leases import Lease
from sextant._systems.etcd.etcd_client.mirror import Mirror
from sextant._systems.etcd.etcd_client.watches import ClientWatch

__all__ = [
    "Administration",
    "AuthStatus",
    "ClientClosedError",
    "ClientTLS",
    "ClientWatch",
    "CompactedError",
    "Compare",
    "CompareResult",
    "CompareTarget",
    "Credentials",
    "DeleteRangeRequest",
    "DeleteRangeResponse",
    "EtcdClient",
    "EtcdEngine",
    "EtcdOptions",
    "Event",
    "EventType",
    "FutureRevisionError",
    "HashKV",
    "KeyValue",
    "Leadership",
    "Lease",
    "LeaseLostError",
    "LeaseStatus",
    "Lock",
    "Mirror",
    "Permission",
    "PermissionType",
    "PutRequest",
    "PutResponse",
    "RangeRequest",
    "RangeResponse",
    "Reason",
    "RefusedError",
    "SortOrder",
    "SortTarget",
    "StoreError",
    "TxnRequest",
    "TxnResponse",
    "UnavailableError",
    "UnknownOutcomeError",
    "WatchBatch",
    "WatchClosedError",
    "WatchRequest",
    "absent",
    "prefix_end",
    "unchanged",
]
