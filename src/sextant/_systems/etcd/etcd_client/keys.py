"""The etcd client's key-value operations."""

from typing import overload

from sextant._shared.wire.proto.codec import Fields
from sextant._systems.etcd.engine import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    DeleteRangeResponse,
    KeyValue,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    TxnRequest,
    TxnResponse,
    prefix_end,
)
from sextant._systems.etcd.etcd_client.leases import Lease
from sextant._systems.etcd.etcd_client.mirror import read_all
from sextant._systems.etcd.etcd_proto import convert


def absent(key: bytes) -> Compare:
    """Return a transaction condition that is true if ``key`` does not exist."""
    return Compare(key, CompareTarget.VERSION, CompareResult.EQUAL, 0)


def unchanged(kv: KeyValue) -> Compare:
    """Return the condition that the key has not been written or deleted since ``kv`` was read."""
    return Compare(kv.key, CompareTarget.MOD, CompareResult.EQUAL, kv.mod_revision)


class Keys:
    """The client's KV methods: etcd's full requests, and shortcuts for the common cases."""

    async def call(self, path: str, fields: Fields, *, is_read: bool = False) -> Fields:
        raise NotImplementedError

    async def range(self, request: RangeRequest) -> RangeResponse:
        reply = await self.call("etcdserverpb.KV/Range", convert.request_fields(request))
        return _typed(RangeResponse, convert.reply_of("response_range", reply))

    async def delete_range(self, request: DeleteRangeRequest) -> DeleteRangeResponse:
        reply = await self.call("etcdserverpb.KV/DeleteRange", convert.request_fields(request))
        return _typed(DeleteRangeResponse, convert.reply_of("response_delete_range", reply))

    async def txn(self, request: TxnRequest, *, is_repeatable: bool = False) -> TxnResponse:
        """Run a transaction.

        It is retried until it gets a response if it is read-only or ``is_repeatable`` (idempotent).

        Raises:
            UnknownOutcomeError: it may or may not have been applied.

        """
        fields = convert.request_fields(request)
        reply = await self.call("etcdserverpb.KV/Txn", fields, is_read=is_repeatable or not _writes(request))
        return _typed(TxnResponse, convert.reply_of("response_txn", reply))

    async def compact(self, revision: int, *, physical: bool = False) -> None:
        """Compact the history: discard all versions superseded before ``revision``.

        With ``physical``, the server responds only once they have been removed from its storage.
        """
        await self.call("etcdserverpb.KV/Compact", {"revision": revision, "physical": physical})

    async def get(self, key: bytes, *, revision: int = 0, serializable: bool = False) -> KeyValue | None:
        """Return a key, currently or at ``revision``, or None if it does not exist.

        A ``serializable`` read is cheaper, because one member serves it locally, but may be stale.
        """
        found = await self.range(RangeRequest(key, revision=revision, serializable=serializable))
        return found.kvs[0] if found.kvs else None

    async def get_prefix(self, prefix: bytes) -> list[KeyValue]:
        """Return every key that starts with ``prefix``, in key order, read at a single revision."""
        return (await read_all(self, prefix)).kvs

    @overload
    async def put(self, request: PutRequest) -> PutResponse: ...

    @overload
    async def put(self, request: bytes, value: bytes, *, lease: Lease | int = 0) -> PutResponse: ...

    async def put(self, request: PutRequest | bytes, value: bytes = b"", *, lease: Lease | int = 0) -> PutResponse:
        """Set a key, as ``put(key, value)`` or with a complete ``PutRequest`` as ``request``.

        With ``lease``, the key is deleted when the lease ends.

        Raises:
            UnknownOutcomeError: the key may or may not have been set.

        """
        if not isinstance(request, PutRequest):
            request = PutRequest(request, value, id_of(lease))
        reply = await self.call("etcdserverpb.KV/Put", convert.request_fields(request))
        return _typed(PutResponse, convert.reply_of("response_put", reply))

    async def create(self, key: bytes, value: bytes, *, lease: Lease | int = 0) -> bool:
        """Set a key only if it does not exist, and return whether it was set.

        With ``lease``, the key is deleted when the lease ends.
        """
        put = PutRequest(key, value, id_of(lease))
        return (await self.txn(TxnRequest((absent(key),), (put,)))).succeeded

    async def replace(self, old: KeyValue, value: bytes) -> bool:
        """Compare-and-swap: set the key of ``old``, a KeyValue read earlier, to ``value`` unless it has changed since.

        Returns whether it was set. The key keeps its lease.
        """
        put = PutRequest(old.key, value, ignore_lease=True)
        return (await self.txn(TxnRequest((unchanged(old),), (put,)))).succeeded

    async def delete(self, key: bytes) -> bool:
        """Delete a key; return whether it was there."""
        return (await self.delete_range(DeleteRangeRequest(key))).deleted > 0

    async def delete_prefix(self, prefix: bytes) -> int:
        """Delete every key that starts with ``prefix``; return how many there were."""
        return (await self.delete_range(DeleteRangeRequest(prefix or b"\0", prefix_end(prefix)))).deleted


def id_of(lease: Lease | int) -> int:
    return lease.id if isinstance(lease, Lease) else lease


def _typed[R](kind: type[R], reply: object) -> R:
    assert isinstance(reply, kind)
    return reply


def _writes(request: TxnRequest) -> bool:
    return any(
        _writes(operation) if isinstance(operation, TxnRequest) else not isinstance(operation, RangeRequest)
        for operation in (*request.success, *request.failure)
    )
