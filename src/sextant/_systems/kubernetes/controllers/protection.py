"""Protection controllers: a finalizer keeps a deleted VolumeAttributesClass or PodGroup while it is in use.

Upstream counterparts: ``pkg/controller/volume/vacprotection`` and ``pkg/controller/scheduling/podgroupprotection``.
"""

from collections.abc import Iterable, Mapping

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.controller.runner import Mapper, Result, Runner
from sextant._shared.kube.client.discovery import is_served
from sextant._shared.kube.client.resources import (
    PERSISTENTVOLUMECLAIMS,
    PERSISTENTVOLUMES,
    PODGROUPS,
    PODS,
    VOLUMEATTRIBUTESCLASSES,
    ResourceType,
)
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.pods import is_finished


def with_finalizers(obj: JSONObject, finalizers: list[str]) -> JSONObject:
    """Return a copy of ``obj`` that has exactly these finalizers."""
    return {**obj, "metadata": {**obj["metadata"], "finalizers": finalizers}}


class InUseProtection:
    """Keeps ``finalizer`` on the objects of ``resource`` until they are deleted and unused.

    ``users`` maps each kind that can use such an object to a function that returns the keys of those it uses.
    """

    def __init__(
        self, context: ControllerContext, resource: ResourceType, finalizer: str, users: Mapping[ResourceType, Mapper]
    ) -> None:
        self._client, self._resource, self._finalizer = context.client, resource, finalizer
        protected = context.informers.informer(resource)
        self._protected = protected.store
        self._users = [context.informers.informer(kind).store for kind in users]
        self.runner = Runner(f"{resource.kind.lower()}-protection", self.sync, context.clock)
        self.runner.watch(protected)
        for kind, used_by in users.items():
            informer = context.informers.informer(kind)
            informer.store.add_index(finalizer, used_by)
            self.runner.watch(informer, used_by)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        obj = self._protected.get(key)
        if obj is None:
            return None
        held, is_deleted = meta.finalizers(obj), meta.deletion_timestamp(obj)
        is_used = any(store.count(self._finalizer, key) for store in self._users)
        if not is_deleted and self._finalizer not in held:
            await self._client.update(self._resource, with_finalizers(obj, [*held, self._finalizer]))
        elif is_deleted and self._finalizer in held and not is_used:
            kept = [name for name in held if name != self._finalizer]
            await self._client.update(self._resource, with_finalizers(obj, kept))
        return None


def attributes_class_protection(context: ControllerContext) -> InUseProtection:
    """Create the controller that keeps a VolumeAttributesClass while a claim or volume names it."""
    users = dict.fromkeys((PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES), _attributes_classes)
    return InUseProtection(context, VOLUMEATTRIBUTESCLASSES, "kubernetes.io/vac-protection", users)


def _attributes_classes(claim_or_volume: JSONObject) -> Iterable[str]:
    status = claim_or_volume.get("status") or {}
    names = {
        claim_or_volume["spec"].get("volumeAttributesClassName"),
        status.get("currentVolumeAttributesClassName"),
        (status.get("modifyVolumeStatus") or {}).get("targetVolumeAttributesClassName"),
    }
    return filter(None, names)


class PodGroupProtectionController:
    """Keeps a PodGroup while it has unfinished pods. Does nothing if the API server does not serve PodGroups."""

    def __init__(self, context: ControllerContext) -> None:
        self._context = context
        self._protection: InUseProtection | None = None

    async def run(self) -> None:
        if self._protection is None and await is_served(self._context.informers.client, PODGROUPS):
            finalizer = "scheduling.k8s.io/podgroup-protection"
            self._protection = InUseProtection(self._context, PODGROUPS, finalizer, {PODS: _active_group})
        if self._protection is not None:
            await self._protection.run()


def _active_group(pod: JSONObject) -> Iterable[str]:
    group = (pod["spec"].get("schedulingGroup") or {}).get("podGroupName")
    return (f"{meta.namespace(pod)}/{group}",) if group and not is_finished(pod) else ()
