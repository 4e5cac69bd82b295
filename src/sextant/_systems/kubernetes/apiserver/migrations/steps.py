"""The ordered steps that an API server takes when it opens a store. See docs/format/migrations.md.

Each step may be interrupted and repeated, also by several servers at once, and writes only what the previous release
reads. The key ``STAMP`` counts the steps that need not run again.
"""

import logging
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._systems.etcd.engine import PutRequest, RangeRequest, StoreError
from sextant._systems.kubernetes.apiserver.migrations import (
    crd_schemas,
    early_ingresses,
    facades,
    spellings,
    storage_class,
)
from sextant._systems.kubernetes.apiserver.migrations.stored import StoredObjects
from sextant._systems.kubernetes.apiserver.server import ApiServer

type Step = Callable[[StoredObjects], Awaitable[None]]

STAMP: Final = b"/sextant/migrations/v1/objects"
SETTLED_STEPS: Final[tuple[Step, ...]] = (
    spellings.respell_objects,
    crd_schemas.drop_mistyped_keywords,
    storage_class.allow_expansion,
    early_ingresses.annotate_ingresses,
)
"""They run once, as the previous release no longer writes the old form. Only append to them."""
REPEATED_STEPS: Final[tuple[Step, ...]] = (facades.remove_facades,)
"""They run at every start, as the previous release writes the old form again: after a rollback, or on another machine
of the cluster. At the next release they join the settled steps."""
RETRY_SECONDS = 5.0

_log = logging.getLogger("sextant.apiserver")


class _Stamp(msgspec.Struct):
    steps: int


async def migrate_objects(server: ApiServer, *, is_supervised: bool) -> None:
    """Take the steps that are due. If the store rejects writes, go on trying in the background.

    The server must start on a full store, since objects are deleted through it.
    """
    try:
        await _take_steps(StoredObjects(server, is_supervised=is_supervised))
    except (StatusError, StoreError) as error:
        _log.warning("the stored objects were not migrated, trying again: %s", error)
        server.spawn(_retry(server, is_supervised=is_supervised), "migration of objects")


async def _retry(server: ApiServer, *, is_supervised: bool) -> None:
    async for attempt in every(RETRY_SECONDS, "migration of objects", server.clock, _log):
        with attempt:
            await _take_steps(StoredObjects(server, is_supervised=is_supervised))
            return


async def _take_steps(objects: StoredObjects) -> None:
    engine = objects.server.engine
    stamps = (await engine.range(RangeRequest(STAMP))).kvs
    taken = msgspec.json.decode(stamps[0].value, type=_Stamp).steps if stamps else 0
    for step in (*SETTLED_STEPS[taken:], *REPEATED_STEPS):
        await step(objects)
    # A later release's stamp is lowered, so that it repeats its steps for what this release writes.
    is_later = taken > len(SETTLED_STEPS)
    is_complete = taken < len(SETTLED_STEPS) and not objects.has_undecryptable
    if is_later or is_complete:
        await engine.put(PutRequest(STAMP, msgspec.json.encode(_Stamp(len(SETTLED_STEPS)))))
