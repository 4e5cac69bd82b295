"""A mirror of the cluster's store, which sees every change to objects of every kind with a single watch."""

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.etcd import engine as store
from sextant._systems.kubernetes.apiserver.persistence.keys import ROOT
from sextant._tools.explore.records import Lifetime, ObjectId, Record

_RANGE = (ROOT.encode(), store.prefix_end(ROOT.encode()))
_BOOKKEEPING = tuple(
    f"{ROOT}{path}/".encode()
    for path in (
        *("events", "leases", "masterleases", "ranges", "ipaddresses", "flowschemas", "prioritylevelconfigurations"),
        *("kopf.dev/kopfpeerings", "kopf.dev/clusterkopfpeerings"),
    )
)
_DERIVED_LABELS = {
    ("kubernetes.io/bootstrapping", "rbac-defaults"),
    ("endpoints.kubernetes.io/managed-by", "endpoint-controller"),
    ("endpointslice.kubernetes.io/managed-by", "endpointslice-controller.k8s.io"),
}


class Mirror:
    """Keeps the current objects, and their lifetimes in ``record``. Events, leases and the like are left out."""

    def __init__(self, engine: store.Engine, record: Record) -> None:
        self.objects: dict[bytes, JSONObject] = {}
        self.changes = 0
        self.last_changed: ObjectId | None = None
        self._engine, self._record = engine, record

    async def follow(self) -> None:
        listed = await self._engine.range(store.RangeRequest(*_RANGE))
        for kv in listed.kvs:
            self._put(kv)
        watch = await self._engine.watch(store.WatchRequest(*_RANGE, start_revision=listed.revision + 1))
        try:
            while True:
                for event in (await watch.next()).events:
                    if event.type is store.EventType.PUT:
                        self._put(event.kv)
                    elif obj := self.objects.pop(event.kv.key, None):
                        self._note(obj, is_deleted=True)
        finally:
            watch.cancel()

    async def revision(self) -> int:
        return (await self._engine.range(store.RangeRequest(_RANGE[0]))).revision

    async def skip_revisions(self, count: int) -> None:
        """Shift all later resourceVersions, so that copies of them differ between clean runs and are masked."""
        for _ in range(count):
            await self._engine.put(store.PutRequest(b"/explore"))

    async def rewrite(self, key: bytes) -> None:
        """Give an object a new resourceVersion and a watch event, as a storage migration does."""
        for kv in (await self._engine.range(store.RangeRequest(key))).kvs:
            unchanged = store.Compare(key, store.CompareTarget.MOD, store.CompareResult.EQUAL, kv.mod_revision)
            await self._engine.txn(store.TxnRequest((unchanged,), (store.PutRequest(key, kv.value, kv.lease),)))

    def _put(self, kv: store.KeyValue) -> None:
        if kv.key.startswith(_BOOKKEEPING) or not kv.value.startswith(b'{"apiVersion"'):
            return
        obj = orjson.loads(kv.value)
        if _DERIVED_LABELS.isdisjoint((obj["metadata"].get("labels") or {}).items()):
            self.objects[kv.key] = obj
            self._note(obj, is_deleted="deletionTimestamp" in obj["metadata"])

    def _note(self, obj: JSONObject, *, is_deleted: bool) -> None:
        metadata, step = obj["metadata"], len(self._record.steps) - 1
        self.changes += 1
        self.last_changed = ObjectId.of(obj)
        lifetime = self._record.lifetimes.setdefault(metadata["uid"], Lifetime(self.last_changed, step))
        lifetime.generate_name = metadata.get("generateName", "")
        owners = metadata.get("ownerReferences") or ()
        lifetime.is_replaceable = any(owner["apiVersion"] in {"apps/v1", "batch/v1"} for owner in owners)
        if is_deleted and lifetime.deleted is None:
            lifetime.deleted = step
