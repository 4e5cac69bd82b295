"""The Engine interface of every key-value store, modelled on the etcd v3 API.

Everything here can be expressed in etcd's protocol, so the embedded engine and a real etcd cluster are interchangeable.
An empty store has revision 1; each mutating transaction adds one, shared by all its operations. A range end of ``b""``
selects the single key and a single NUL byte every key from ``key`` on; see ``prefix_end``.
"""

from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple, Protocol


class KeyValue(NamedTuple):
    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int = 0


class EventType(Enum):
    PUT = 0
    DELETE = 1


class Event(NamedTuple):
    """A watch event. A delete has only the key and its mod_revision; ``prev_kv`` is set if the watch requested it."""

    type: EventType
    kv: KeyValue
    prev_kv: KeyValue | None = None


class SortOrder(Enum):
    NONE = 0
    ASCEND = 1
    DESCEND = 2


class SortTarget(Enum):
    KEY = 0
    VERSION = 1
    CREATE = 2
    MOD = 3
    VALUE = 4


@dataclass(frozen=True, slots=True)
class RangeRequest:
    key: bytes
    range_end: bytes = b""
    limit: int = 0
    revision: int = 0
    sort_order: SortOrder = SortOrder.NONE
    sort_target: SortTarget = SortTarget.KEY
    serializable: bool = False
    keys_only: bool = False
    count_only: bool = False
    min_mod_revision: int = 0
    max_mod_revision: int = 0
    min_create_revision: int = 0
    max_create_revision: int = 0


@dataclass(frozen=True, slots=True)
class RangeResponse:
    """A range result. ``revision`` is the store's current one; ``count`` is the number of keys, ignoring the limit."""

    revision: int
    kvs: list[KeyValue]
    count: int
    more: bool = False


class PutRequest(NamedTuple):
    key: bytes
    value: bytes = b""
    lease: int = 0
    prev_kv: bool = False
    ignore_value: bool = False
    ignore_lease: bool = False


class PutResponse(NamedTuple):
    revision: int
    prev_kv: KeyValue | None = None


@dataclass(frozen=True, slots=True)
class DeleteRangeRequest:
    key: bytes
    range_end: bytes = b""
    prev_kv: bool = False


@dataclass(frozen=True, slots=True)
class DeleteRangeResponse:
    revision: int
    deleted: int
    prev_kvs: list[KeyValue] = field(default_factory=list)


class CompareTarget(Enum):
    VERSION = 0
    CREATE = 1
    MOD = 2
    VALUE = 3
    LEASE = 4


class CompareResult(Enum):
    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


@dataclass(frozen=True, slots=True)
class Compare:
    """A condition of an etcd transaction: compares the field ``target`` of every key in a range with ``operand``.

    ``result`` is the comparison operator. A missing key has zero values.
    """

    key: bytes
    target: CompareTarget
    result: CompareResult
    operand: int | bytes
    range_end: bytes = b""


@dataclass(frozen=True, slots=True)
class TxnRequest:
    compare: tuple[Compare, ...] = ()
    success: tuple[Operation, ...] = ()
    failure: tuple[Operation, ...] = ()


Operation = RangeRequest | PutRequest | DeleteRangeRequest | TxnRequest


@dataclass(frozen=True, slots=True)
class TxnResponse:
    revision: int
    succeeded: bool
    responses: list[RangeResponse | PutResponse | DeleteRangeResponse | TxnResponse]


@dataclass(frozen=True, slots=True)
class WatchRequest:
    """A watch request. ``start_revision`` 0 watches only transactions after the watch is created."""

    key: bytes
    range_end: bytes = b""
    start_revision: int = 0
    prev_kv: bool = False
    no_put: bool = False
    no_delete: bool = False
    progress_notify: bool = False


@dataclass(frozen=True, slots=True)
class WatchBatch:
    """Watch events in revision order. A revision is never split across batches.

    An empty batch is a progress notification: everything up to ``revision`` has been delivered.
    """

    revision: int
    events: list[Event]


class Watch(Protocol):
    """An open etcd watch, which delivers the events of a key range in batches."""

    async def next(self) -> WatchBatch:
        """Wait for and return the next batch of events.

        Raises:
            CompactedError: the watch fell behind a compaction and has ended.
            WatchClosedError: the watch was cancelled or the store stopped.

        """
        ...

    def request_progress(self) -> None:
        """Request a progress notification: an empty batch with the revision that this watch has fully received."""
        ...

    def cancel(self) -> None: ...


@dataclass(frozen=True, slots=True)
class LeaseStatus:
    """A lease's granted and remaining TTL, in seconds. ``remaining`` is -1 if the lease does not exist."""

    id: int
    granted_ttl: int
    remaining: int
    keys: list[bytes] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class EngineStatus:
    revision: int
    compact_revision: int
    size_bytes: int
    size_in_use_bytes: int
    version: str
    quota_bytes: int = 0
    alarms: tuple[Alarm, ...] = ()


class Alarm(Enum):
    """An etcd alarm. While one is active, the store rejects writes that would make it grow."""

    NOSPACE = 1
    CORRUPT = 2


class Engine(Protocol):
    """The store interface used by the API server and the etcd API. It is started and stopped as a component."""

    async def range(self, request: RangeRequest) -> RangeResponse: ...

    async def put(self, request: PutRequest) -> PutResponse: ...

    async def delete_range(self, request: DeleteRangeRequest) -> DeleteRangeResponse: ...

    async def txn(self, request: TxnRequest) -> TxnResponse: ...

    async def watch(self, request: WatchRequest) -> Watch: ...

    async def compact(self, revision: int, *, physical: bool = False) -> None: ...

    async def lease_grant(self, ttl: int, lease_id: int = 0) -> LeaseStatus: ...

    async def lease_revoke(self, lease_id: int) -> int:
        """Revoke a lease and delete its keys. Returns the store's revision after the deletion."""
        ...

    async def lease_keep_alive(self, lease_id: int) -> LeaseStatus: ...

    async def lease_time_to_live(self, lease_id: int, *, keys: bool = False) -> LeaseStatus: ...

    async def leases(self) -> list[int]:
        """Return the ids of all leases, ordered by expiry."""
        ...

    async def status(self) -> EngineStatus: ...


class StoreError(Exception):
    """The base class of all store errors. ``str()`` returns etcd's error message."""


class CompactedError(StoreError):
    """The requested revision has been compacted."""

    def __init__(self, compact_revision: int) -> None:
        super().__init__("etcdserver: mvcc: required revision has been compacted")
        self.compact_revision = compact_revision


class FutureRevisionError(StoreError):
    """The requested revision does not exist yet."""

    def __init__(self) -> None:
        super().__init__("etcdserver: mvcc: required revision is a future revision")


class WatchClosedError(StoreError):
    """The watch was cancelled or the store stopped."""


def prefix_end(prefix: bytes) -> bytes:
    """Return the etcd ``range_end`` that, with ``prefix`` as the key, selects every key starting with ``prefix``."""
    for index in range(len(prefix) - 1, -1, -1):
        if prefix[index] < 0xFF:
            return prefix[:index] + bytes([prefix[index] + 1])
    return b"\0"
