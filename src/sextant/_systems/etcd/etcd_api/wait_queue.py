"""The wait queue shared by locks and elections.

Each waiter puts its own key under a prefix. The oldest key is the owner, and the others wait for their predecessor's
deletion.
"""

from sextant._systems.etcd.engine import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    Engine,
    EventType,
    KeyValue,
    PutRequest,
    RangeRequest,
    RangeResponse,
    SortOrder,
    SortTarget,
    TxnRequest,
    TxnResponse,
    WatchRequest,
    prefix_end,
)

_OLDEST = {"limit": 1, "sort_order": SortOrder.ASCEND, "sort_target": SortTarget.CREATE}


def oldest(prefix: bytes) -> RangeRequest:
    """Return the range request for the oldest key under ``prefix``, which belongs to the lock's owner or the leader."""
    return RangeRequest(prefix, prefix_end(prefix), **_OLDEST)  # type: ignore[arg-type]  # a dictionary of mixed types


def is_absent(key: bytes) -> Compare:
    return Compare(key, CompareTarget.CREATE, CompareResult.EQUAL, 0)


def is_unchanged(key: bytes, create_revision: int) -> Compare:
    return Compare(key, CompareTarget.CREATE, CompareResult.EQUAL, create_revision)


def joining(prefix: bytes, key: bytes, value: bytes, lease: int) -> TxnRequest:
    """Return the transaction that joins the wait queue of the lock or election whose keys are under ``prefix``.

    It creates the waiter's ``key`` with ``value`` and ``lease`` unless it exists. Its last two operations read that key
    and the oldest key under ``prefix``, which is the owner's.
    """
    asked = (RangeRequest(key), oldest(prefix))
    return TxnRequest((is_absent(key),), (PutRequest(key, value, lease), *asked), asked)


def joined(response: TxnResponse) -> tuple[KeyValue, KeyValue]:
    """Return the waiter's and the owner's KeyValue from the response to the transaction that joined a wait queue."""
    own, owner = response.responses[-2:]
    assert isinstance(own, RangeResponse)
    assert isinstance(owner, RangeResponse)
    return own.kvs[0], owner.kvs[0]


async def wait_for_older(engine: Engine, prefix: bytes, create_revision: int) -> None:
    """Wait until every key under ``prefix`` that was created before ``create_revision`` has been deleted."""
    newest_first = RangeRequest(
        prefix,
        prefix_end(prefix),
        limit=1,
        sort_order=SortOrder.DESCEND,
        sort_target=SortTarget.CREATE,
        max_create_revision=create_revision - 1,
    )
    while True:
        found = await engine.range(newest_first)
        if not found.kvs:
            return
        await wait_for_deletion(engine, found.kvs[0].key, found.revision + 1)


async def wait_for_deletion(engine: Engine, key: bytes, revision: int) -> None:
    """Wait until ``key`` is deleted at or after ``revision``."""
    watch = await engine.watch(WatchRequest(key, start_revision=revision, no_put=True))
    try:
        while True:
            batch = await watch.next()
            if any(event.type is EventType.DELETE for event in batch.events):
                return
    finally:
        watch.cancel()


async def leave(engine: Engine, key: bytes, create_revision: int) -> int:
    """Leave the wait queue of a lock or election by deleting ``key``, and return the store's new revision.

    The key is deleted only if it still has ``create_revision``, so that a newer key of the same name is kept.
    """
    own = (is_unchanged(key, create_revision),)
    return (await engine.txn(TxnRequest(own, (DeleteRangeRequest(key),)))).revision
