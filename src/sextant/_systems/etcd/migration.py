"""Data migration between stores, such as from an embedded store to etcd and back.

Keys, values and leases are copied. Revisions cannot be, but keys are written in mod_revision order, so their order is
preserved. Watchers must relist.
"""

import hashlib
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass

from sextant._systems.etcd.engine import Engine, KeyValue, PutRequest, RangeRequest, StoreError, TxnRequest
from sextant._systems.etcd.ranges import TO_THE_END

PAGE_KEYS = 500
BATCH_KEYS = 100
BATCH_BYTES = 1 << 20
FIRST_KEY = b"\0"


class MigrationError(StoreError):
    """The target is not empty, or differs from the source after the migration."""


@dataclass(frozen=True, slots=True)
class MigrationResult:
    """The result of a migration. ``digest`` is the SHA-256 of the keys and values, equal on both sides."""

    keys: int
    leases: int
    digest: str


async def migrate(source: Engine, target: Engine) -> MigrationResult:
    """Copy the current contents of ``source`` into the empty store ``target``, and verify the copy.

    Keys whose lease ends while they are read are left out, since the source has deleted them.

    Raises:
        MigrationError: the target is not empty, or differs from the source afterwards.

    """
    if (await target.range(RangeRequest(FIRST_KEY, TO_THE_END, count_only=True))).count:
        raise MigrationError("the target store is not empty")
    revision = (await source.range(RangeRequest(FIRST_KEY, TO_THE_END, count_only=True))).revision
    kvs = [kv async for kv in contents(source, revision)]
    leases = await _copy_leases(source, target, {kv.lease for kv in kvs if kv.lease})
    kvs = [kv for kv in kvs if not kv.lease or kv.lease in leases]
    for batch in _batches(sorted(kvs, key=lambda kv: kv.mod_revision)):
        await target.txn(
            TxnRequest(success=tuple(PutRequest(kv.key, kv.value, leases.get(kv.lease, 0)) for kv in batch))
        )
    state = hashlib.sha256()
    for kv in kvs:
        state.update(_hashed(kv))
    expected, found = state.hexdigest(), await digest(target, 0)
    if expected != found:
        raise MigrationError(f"the target differs: its digest is {found}, the source's {expected}")
    return MigrationResult(len(kvs), len(leases), found)


async def digest(engine: Engine, revision: int) -> str:
    """Return the SHA-256 of all keys and values, in key order, at ``revision``. 0 means the current revision."""
    state = hashlib.sha256()
    async for kv in contents(engine, revision):
        state.update(_hashed(kv))
    return state.hexdigest()


def _hashed(kv: KeyValue) -> bytes:
    return b"%d:%d:%b%b" % (len(kv.key), len(kv.value), kv.key, kv.value)


async def contents(engine: Engine, revision: int) -> AsyncIterator[KeyValue]:
    """Yield every key at ``revision``, in key order, reading in pages. 0 means the revision of the first page."""
    start = FIRST_KEY
    while True:
        page = await engine.range(RangeRequest(start, TO_THE_END, limit=PAGE_KEYS, revision=revision))
        revision = revision or page.revision
        for kv in page.kvs:
            yield kv
        if not page.more:
            return
        start = page.kvs[-1].key + b"\0"


async def _copy_leases(source: Engine, target: Engine, used: set[int]) -> dict[int, int]:
    """Grant the ``used`` leases that still exist in the target store, with the same ids and their full TTLs.

    Returns a map from source lease id to target lease id.
    """
    granted = {}
    for lease_id in sorted(used):
        status = await source.lease_time_to_live(lease_id)
        if status.granted_ttl > 0:
            granted[lease_id] = (await target.lease_grant(status.granted_ttl, lease_id)).id
    return granted


def _batches(kvs: Sequence[KeyValue]) -> list[list[KeyValue]]:
    batches: list[list[KeyValue]] = []
    size = 0
    for kv in kvs:
        grows = len(kv.key) + len(kv.value)
        if not batches or len(batches[-1]) >= BATCH_KEYS or size + grows > BATCH_BYTES:
            batches.append([])
            size = 0
        batches[-1].append(kv)
        size += grows
    return batches
