"""The decoded objects of the copy. They are put straight into its store, and then follow each commit."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Sequence
from functools import cache

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.cache.sharing import share_equal_values
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import LocalList
from sextant._shared.kube.client.watch import WatchEvent
from sextant._shared.kube.kinds import conversion
from sextant._shared.kube.kinds.kinds import catalog
from sextant._systems.etcd.engine import Engine, PutRequest, TxnRequest
from sextant._systems.kubernetes.apiserver.objects.verbs import Commit
from sextant._systems.kubernetes.apiserver.persistence.encoded import decode, encode
from sextant._systems.kubernetes.apiserver.persistence.keys import object_key, resource_prefix

type Subscriber = Callable[[JSONObject | None, JSONObject | None], None]

SHARED_RESOURCES = (
    resources.PODS,
    resources.REPLICASETS,
    resources.DEPLOYMENTS,
    resources.DAEMONSETS,
    resources.STATEFULSETS,
    resources.PODDISRUPTIONBUDGETS,
)
"""These change with every pod. Informers get the mirror's own objects, instead of decoding a watch each."""

_BATCH_OBJECTS = 100


class Mirror:
    """The copy's current objects, decoded.

    ``written_at`` is the monotonic time of the last write to anything but an Event.
    """

    def __init__(self, clock: Clock) -> None:
        self.subscribers: list[Subscriber] = []
        self.written_at = clock.monotonic()
        self.last_written = ""
        self.has_status_policy = False
        """Whether any admission policy so far could match a status subresource."""
        self._clock = clock
        self._objects: defaultdict[bytes, dict[bytes, JSONObject]] = defaultdict(dict)
        self._loaded: dict[ResourceType, list[JSONObject]] = {}
        self._loaded_version = ""
        self._hidden: defaultdict[bytes, dict[bytes, JSONObject]] = defaultdict(dict)
        self._watchers: defaultdict[bytes, list[asyncio.Queue[WatchEvent]]] = defaultdict(list)
        self._revision = 0
        self._failure: Exception | None = None

    async def load(
        self, engine: Engine, resource: ResourceType, objects: Sequence[JSONObject], *, hidden: bool = False
    ) -> None:
        """Store objects without admission or validation. ``hidden`` ones can be seen only through the API."""
        prefix = _prefix(resource.group, resource.version, resource.plural)
        if built_in := catalog().by_gvr(resource.group, resource.version, resource.plural):
            objects = _converted(objects, catalog().storage_of(built_in).api_version)
        self.has_status_policy |= any(map(_is_status_policy, objects))
        for start in range(0, len(objects), _BATCH_OBJECTS):
            batch = {
                object_key(prefix, meta.namespace(obj), meta.name(obj)): obj
                for obj in objects[start : start + _BATCH_OBJECTS]
            }
            puts = tuple(PutRequest(key, encode(obj)) for key, obj in batch.items())
            self._revision = (await engine.txn(TxnRequest(success=puts))).revision
            self._loaded_version = str(self._revision)
            batch = {key: _with_metadata(obj, resourceVersion=self._loaded_version) for key, obj in batch.items()}
            if built_in:
                self._loaded.setdefault(resource, []).extend(batch.values())
            (self._hidden if hidden else self._objects)[prefix] |= batch

    def initial_list(self, resource: ResourceType) -> LocalList | None:
        """Return the objects of a built-in resource for an informer, which then need not decode its own."""
        if resource not in SHARED_RESOURCES:
            loaded = _converted(self._loaded.get(resource, ()), resource.api_version)
            return LocalList(list(map(_with_metadata, loaded)), self._loaded_version) if loaded else None
        prefix = _prefix(resource.group, resource.version, resource.plural)
        self._watchers[prefix].append(queue := asyncio.Queue[WatchEvent]())
        current = (self._objects[prefix] | self._hidden[prefix]).values()
        return LocalList(list(map(_with_metadata, current)), str(self._revision), _changes(queue))

    def objects(self, resource: ResourceType) -> list[JSONObject]:
        names = resource.group, resource.version, resource.plural
        found = list(self._objects[_prefix(*names)].values())
        return _converted(found, resource.api_version) if catalog().by_gvr(*names) else found

    def get(self, resource: ResourceType, namespace: str, name: str) -> JSONObject | None:
        """Return an object in its storage version. It is shared, and must not be modified."""
        prefix = _prefix(resource.group, resource.version, resource.plural)
        return self._objects[prefix].get(object_key(prefix, namespace, name))

    def has(self, resource: ResourceType, namespace: str, name: str) -> bool:
        return self.get(resource, namespace, name) is not None

    def observe(self, commit: Commit, new: JSONObject | None = None) -> None:
        """Follow a commit. ``new`` is the object that it has stored, if the caller has that decoded."""
        resource = commit.resource
        key = commit.key
        self._revision = commit.revision
        if resource.plural != "events":
            self.written_at = self._clock.monotonic()
            self.last_written = key.decode().removeprefix("/registry/")
        prefix = _prefix(resource.group, resource.version, resource.plural)
        is_hidden = key in self._hidden[prefix]
        watchers = self._watchers[prefix]
        objects = (self._hidden if is_hidden else self._objects)[prefix]
        old = objects.get(key)
        if commit.new is None:
            objects.pop(key, None)
            assert commit.old is not None, "a removal has an old value"
            event = WatchEvent("DELETED", decode(commit.old, commit.revision))
        else:
            if new is None:
                new = share_equal_values(decode(commit.new, commit.revision), old if watchers else None)
            objects[key] = new
            self.has_status_policy |= _is_status_policy(new)
            event = WatchEvent("MODIFIED" if old else "ADDED", new)
        for queue in watchers:
            queue.put_nowait(event)
        if not is_hidden:
            self._notify(old, new)

    def _notify(self, old: JSONObject | None, new: JSONObject | None) -> None:
        try:
            for subscriber in self.subscribers:
                subscriber(old, new)
        except Exception as error:  # noqa: BLE001 - for raise_failure, since the write has succeeded
            self._failure = self._failure or error

    def raise_failure(self) -> None:
        """Raise the first exception of a subscriber, if there was one."""
        if self._failure is not None:
            raise self._failure


async def _changes(queue: asyncio.Queue[WatchEvent]) -> AsyncIterator[WatchEvent]:
    while True:
        event = await queue.get()
        yield WatchEvent(event.type, _with_metadata(event.object))


def _is_status_policy(obj: JSONObject) -> bool:
    if not obj["apiVersion"].startswith("admissionregistration.k8s.io/"):
        return False
    rules = (obj.get("spec", {}).get("matchConstraints") or {}).get("resourceRules") or ()
    return any(name.endswith(("/status", "/*")) for rule in rules for name in rule.get("resources") or ())


def _with_metadata(obj: JSONObject, **fields: str) -> JSONObject:
    return obj | {"metadata": obj["metadata"] | fields}


@cache
def _prefix(group: str, version: str, plural: str) -> bytes:
    return resource_prefix(group, plural, built_in=catalog().by_gvr(group, version, plural) is not None)


def _converted(objects: Sequence[JSONObject], api_version: str) -> list[JSONObject]:
    return [obj if obj["apiVersion"] == api_version else conversion.convert(obj, api_version) for obj in objects]
