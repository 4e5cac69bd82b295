"""Storage operations of one resource: single keys with optimistic concurrency, and ranges at a revision."""

import asyncio
from typing import TYPE_CHECKING, NamedTuple

from sextant._shared.kube.apimachinery import status
from sextant._systems.etcd.engine import (
    CompactedError,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    FutureRevisionError,
    KeyValue,
    PutRequest,
    RangeRequest,
    RangeResponse,
    TxnRequest,
    prefix_end,
)
from sextant._systems.kubernetes.apiserver.persistence.backend import Backend
from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject
from sextant._systems.kubernetes.apiserver.persistence.encryption import EncryptedBackend
from sextant._systems.kubernetes.apiserver.persistence.keys import namespace_prefix, object_key

if TYPE_CHECKING:
    from sextant._systems.kubernetes.apiserver.persistence.leases import LeasePool


class Page(NamedTuple):
    """One page of a range read. It ends at ``last_key``, and ``remaining`` keys follow."""

    items: list[StoredObject]
    revision: int
    remaining: int


async def latest_revision(engine: Backend) -> int:
    """Return the store's current revision, using a linearizable read.

    A status request is not enough, because each cluster member reports only its own progress.
    """
    return (await engine.range(RangeRequest(b"\0", count_only=True))).revision


class ObjectStorage:
    """Reads and writes the objects of one resource, which share a key prefix in the store."""

    def __init__(self, engine: Backend, prefix: bytes, leases: LeasePool | None = None) -> None:
        self.engine = engine
        self.abandoned_writes = 0
        """How many writes were left to the store by a request that ended. They may be committed yet."""
        self.prefix = prefix
        self._leases = leases
        self._creations: dict[bytes, asyncio.Event] = {}

    def key(self, namespace: str, name: str) -> bytes:
        return object_key(self.prefix, namespace, name)

    async def get(self, key: bytes) -> StoredObject | None:
        """Read the latest stored object at ``key``; return None if there is none."""
        response = await self.engine.range(RangeRequest(key))
        return stored_of(response.kvs[0]) if response.kvs else None

    async def get_for_update(self, key: bytes) -> StoredObject | None:
        """Like ``get``, but do not overtake a ``create`` of the key that has begun.

        client-go patches a repeated Event without waiting for its creation, and after a 404 pauses for ten seconds.
        """
        if (creation := self._creations.get(key)) is not None:
            await creation.wait()
        return await self.get(key)

    async def is_stale(self, key: bytes) -> bool:
        """Whether an unchanged value should be rewritten, to rotate its encryption key."""
        return isinstance(self.engine, EncryptedBackend) and await self.engine.is_stale(key)

    async def current_revision(self) -> int:
        return await latest_revision(self.engine)

    async def create(self, key: bytes, value: bytes, conditions: tuple[Compare, ...] = ()) -> int | None:
        """Create a key and return the new revision. Returns None if the key exists or one of ``conditions`` fails."""
        absent = Compare(key, CompareTarget.VERSION, CompareResult.EQUAL, 0)
        creation = self._creations[key] = asyncio.Event()
        try:
            put = PutRequest(key, value, lease=await self._lease())
            response = await self.engine.txn(TxnRequest(compare=(absent, *conditions), success=(put,)))
        finally:
            self._creations.pop(key, None)
            creation.set()
        return response.revision if response.succeeded else None

    async def replace(
        self, key: bytes, value: bytes, revision: int, conditions: tuple[Compare, ...] = ()
    ) -> int | None:
        """Compare-and-swap a key and return the new revision.

        Returns None if the key is no longer at ``revision`` or one of ``conditions`` fails.
        """
        put = PutRequest(key, value, lease=await self._lease())
        response = await self.engine.txn(TxnRequest(compare=(_unchanged(key, revision), *conditions), success=(put,)))
        return response.revision if response.succeeded else None

    async def remove(self, key: bytes, revision: int) -> int | None:
        """Delete a key and return the revision of the deletion.

        Returns None if the key is no longer at ``revision``.
        """
        response = await self.engine.txn(
            TxnRequest(compare=(_unchanged(key, revision),), success=(DeleteRangeRequest(key),))
        )
        return response.revision if response.succeeded else None

    async def wait_for_writes(self) -> None:
        """Wait for the writes that the store has taken, by queueing one behind them whose condition never holds."""
        await self.remove(self.prefix, 1)

    async def page(self, namespace: str, *, start: bytes = b"", limit: int = 0, revision: int = 0) -> Page:
        """Read one page of a namespace's objects, starting at the key ``start``. Revision 0 means the latest.

        Raises:
            StatusError: 400, ``start`` is outside the namespace; 410, the revision is compacted; 504, it does not exist
              yet.

        """
        prefix = namespace_prefix(self.prefix, namespace)
        if start and not start.startswith(prefix):
            # Tokens come from clients: one of another namespace would begin the list outside what was authorized.
            raise status.bad_request("continue key is not valid: it is not of this namespace")
        request = RangeRequest(start or prefix, prefix_end(prefix), limit=limit, revision=revision)
        response = await self._range(request)
        items = [stored_of(kv) for kv in response.kvs]
        return Page(items, revision or response.revision, response.count - len(items))

    async def _lease(self) -> int:
        return await self._leases.lease() if self._leases is not None else 0

    async def _range(self, request: RangeRequest) -> RangeResponse:
        try:
            return await self.engine.range(request)
        except CompactedError as exc:
            raise status.gone_expired(
                f"The provided resource version is too old: {request.revision} ({exc.compact_revision})"
            ) from exc
        except FutureRevisionError as exc:
            raise status.too_large_resource_version(request.revision, await self.current_revision()) from exc


def _unchanged(key: bytes, revision: int) -> Compare:
    return Compare(key, CompareTarget.MOD, CompareResult.EQUAL, revision)


def stored_of(kv: KeyValue) -> StoredObject:
    if not kv.value.startswith(b"{"):
        cause = "is encrypted with a key that is not configured, or was written by another server than this one"
        raise status.internal(f'the value of "{kv.key.decode()}" {cause}')
    return StoredObject(kv.key, kv.mod_revision, kv.value)
