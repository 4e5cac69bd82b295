"""The garbage collector's monitors: informers for all deletable resources, including ones added at run time."""

import logging
from collections.abc import Callable, Iterable

from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import TaskSet, guard
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.cache.informer import EventHandler, SharedInformer, last_state
from sextant._shared.kube.client.discovery import APIResource
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient, Selection

# Events are many, own nothing and expire by themselves.
IGNORED = {("", "events"), ("events.k8s.io", "events")}
_KEPT = ("name", "namespace", "uid", "resourceVersion", "ownerReferences", "finalizers", "deletionTimestamp")


def wanted_resources(resources: Iterable[APIResource]) -> set[ResourceType]:
    """Return the resources that the garbage collector must monitor."""
    return {
        resource.type
        for resource in resources
        if {"list", "watch", "delete"} <= resource.verbs and (resource.type.group, resource.type.plural) not in IGNORED
    }


def ownership_only(obj: JSONObject) -> JSONObject:
    """Strip an object to the metadata that the ownership graph needs."""
    metadata = {key: obj["metadata"][key] for key in _KEPT if obj["metadata"].get(key)}
    return {"apiVersion": obj["apiVersion"], "kind": obj["kind"], "metadata": metadata}


class Monitors:
    """The garbage collector's metadata informers, one per resource.

    They pass changes to the ``upsert`` and ``remove`` callbacks.
    """

    def __init__(
        self, client: RestClient, upsert: Callable[[JSONObject], None], remove: Callable[[JSONObject], None]
    ) -> None:
        self._client = client
        self._handler = EventHandler(
            on_add=lambda obj, _initial: upsert(obj),
            on_update=lambda old, new: self._replaced(old, new, upsert, remove),
            on_delete=lambda deleted: remove(last_state(deleted)),
        )
        self._logger = logging.getLogger("sextant.controller.garbage")
        self._running: dict[ResourceType, TaskSet] = {}

    def __len__(self) -> int:
        return len(self._running)

    async def sync(self, wanted: set[ResourceType], *, may_stop: bool) -> None:
        """Start a monitor for each ``wanted`` resource that has none.

        With ``may_stop``, also stop all other monitors.
        """
        for resource in self._running.keys() - wanted if may_stop else ():
            await self._stop(resource)
        for resource in sorted(wanted - self._running.keys(), key=str):
            self._start(resource)

    async def stop(self) -> None:
        for resource in list(self._running):
            await self._stop(resource)

    async def _stop(self, resource: ResourceType) -> None:
        await self._running.pop(resource).cancel()

    def _start(self, resource: ResourceType) -> None:
        informer = SharedInformer(
            self._client,
            resource,
            selection=Selection(metadata_only=True),
            transform=ownership_only,
            shares_values=True,
        )
        informer.add_handler(self._handler)
        tasks = TaskSet(lambda error: self._logger.error("monitor of %s failed: %s", resource, error))
        run = guard(str(resource), informer.run, self._client.clock, Backoff(maximum=30.0), self._logger)
        tasks.spawn(run, name=f"garbage.{resource}")
        self._running[resource] = tasks

    @staticmethod
    def _replaced(
        old: JSONObject, new: JSONObject, upsert: Callable[[JSONObject], None], remove: Callable[[JSONObject], None]
    ) -> None:
        if old["metadata"]["uid"] != new["metadata"]["uid"]:
            remove(old)
        upsert(new)
