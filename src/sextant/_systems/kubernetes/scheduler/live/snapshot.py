"""The scheduler cache: the node table, kept current by informers, and pods' volume and spreading data."""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Protocol

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import Requirement, Selector
from sextant._shared.kube.apimachinery.meta import key_of
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.cache.indexer import Indexer, split_key
from sextant._shared.kube.client.cache.informer import EventHandler, drop_managed_fields, last_state
from sextant._shared.kube.client.discovery import is_served
from sextant._shared.kube.client.resources import (
    CSINODES,
    DEVICECLASSES,
    DEVICETAINTRULES,
    NAMESPACES,
    NODES,
    PERSISTENTVOLUMECLAIMS,
    PERSISTENTVOLUMES,
    PODDISRUPTIONBUDGETS,
    PODGROUPS,
    PODS,
    REPLICASETS,
    REPLICATIONCONTROLLERS,
    RESOURCECLAIMS,
    RESOURCESLICES,
    SERVICES,
    STATEFULSETS,
    VOLUMEATTACHMENTS,
    ResourceType,
)
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.kubernetes.scheduler.columns import Columns, CsiState
from sextant._systems.kubernetes.scheduler.devices.manager import DeviceManager
from sextant._systems.kubernetes.scheduler.fields import NODE_FIELDS, trimmed, trimmed_pod, values_at
from sextant._systems.kubernetes.scheduler.framework import Change, Event, Plugin
from sextant._systems.kubernetes.scheduler.gangs import PodGroup
from sextant._systems.kubernetes.scheduler.plugins.volume_binding import volumes_on
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo, is_final
from sextant._systems.kubernetes.scheduler.preemption import DisruptionBudget
from sextant._systems.kubernetes.scheduler.selectors import label_selector
from sextant._systems.kubernetes.scheduler.volume_requirements import VolumeNeeds
from sextant._systems.kubernetes.scheduler.volumes.storage import AssumedBinding, Storage, claim_of

SPREAD_OWNERS = {
    "ReplicaSet": REPLICASETS,
    "StatefulSet": STATEFULSETS,
    "ReplicationController": REPLICATIONCONTROLLERS,
}

type Follower = Callable[[JSONObject | None, JSONObject | None], None]
"""A callback with an object's old and new state; either may be None."""


class Listener(Protocol):
    def happened(self, change: Change) -> None: ...

    def waits(self, pod: PodInfo) -> None:
        """Called when an unscheduled pod is added or updated."""

    def settled(self, uid: str, node: str) -> None:
        """Called when a pod is bound, or, with no ``node``, deleted."""

    def group_changed(self, key: str) -> None: ...


class Snapshot:
    """The scheduler cache. Objects are trimmed to the fields that ``plugins`` read, unless ``whole`` is set."""

    def __init__(self, client: RestClient, listener: Listener, plugins: Sequence[Plugin], *, whole: bool) -> None:
        self._listener = listener
        self.pod_fields = sorted({path for plugin in plugins for path in plugin.pod_fields})
        node_fields = sorted({path for plugin in plugins for path in plugin.node_fields})
        self._node_paths = (*NODE_FIELDS, *node_fields)
        self.columns = Columns(node_fields)
        self.informers = informers = InformerFactory(client, sharing=(NODES, PODS))
        self.storage = Storage(informers)
        self.devices = DeviceManager(self.columns, listener.happened)
        self.pods = informers.informer(
            PODS, transform=drop_managed_fields if whole else partial(trimmed_pod, paths=self.pod_fields)
        ).store
        self.nodes = informers.informer(
            NODES, transform=drop_managed_fields if whole else partial(trimmed, paths=self._node_paths)
        ).store
        self.groups = Indexer()
        selector_only = partial(trimmed, paths=("spec.selector",))
        self.owners = {
            kind: informers.informer(one, transform=selector_only).store for kind, one in SPREAD_OWNERS.items()
        }
        self.services = informers.informer(SERVICES, transform=selector_only).store
        self.services.add_index("selects", _first_selected)
        self._budgets = informers.informer(PODDISRUPTIONBUDGETS).store
        self._csi_nodes = informers.informer(CSINODES).store
        self._attachments = informers.informer(VOLUMEATTACHMENTS).store
        self._attachments.add_index("node", lambda one: [one["spec"]["nodeName"]])

    async def fill(self) -> None:
        """Wait until the cache has synced, loading pods last. ``informers`` must be running."""
        followers: dict[ResourceType, Follower] = {
            NAMESPACES: self._namespace,
            NODES: self._node,
            CSINODES: self._csi,
            VOLUMEATTACHMENTS: self._csi,
        }
        followers |= {informer.resource: self._volume for informer in self.storage.informers}
        await self.informers.wait_synced()
        if await is_served(self.informers.client, PODGROUPS):
            self.groups = self.informers.informer(PODGROUPS).store
            followers[PODGROUPS] = self._group
        followers |= await self._device_followers()
        for resource, follower in (followers | {PODS: self._pod}).items():
            registration = self.informers.informer(resource).add_handler(_handler(follower))
            await self.informers.wait_synced()
            await registration.wait_synced()

    async def _device_followers(self) -> dict[ResourceType, Follower]:
        devices, client = self.devices, self.informers.client
        followers: dict[ResourceType, Follower] = {
            DEVICECLASSES: devices.class_changed,
            RESOURCESLICES: devices.slice_changed,
            RESOURCECLAIMS: devices.claim_changed,
        }
        for resource in followers:
            if not await is_served(client, resource):
                return {}
        devices.is_served = True
        if await is_served(client, DEVICETAINTRULES):
            followers[DEVICETAINTRULES] = devices.taint_rule_changed
        return followers

    # ------------------------------------------------------------------------------------------------ pods to be placed
    def document(self, pod: PodInfo) -> JSONObject:
        """Return the cached Pod object, or a stub with only its name, namespace and UID if it is gone."""
        found = self.pods.get(pod.key)
        if found and found["metadata"]["uid"] == pod.uid:
            return found
        return {"metadata": {"namespace": pod.namespace, "name": pod.name, "uid": pod.uid}, "spec": {}}

    def complete(self, pod: PodInfo) -> PodInfo:
        """Return the pod with its current volume constraints and default topology spread selector."""
        if pod.claims:
            pod = self.storage.complete(pod)
        siblings = () if pod.spread else self._siblings(pod)
        return replace(pod, siblings=Selector(siblings)) if siblings else pod

    def assume(self, pod: PodInfo, node: str) -> None:
        """Assume a pod on a node and reserve its volumes and devices, before it is bound."""
        if pod.devices:
            self.devices.assume(pod, pod.devices, node)
        if pod.volumes.unbound:
            chosen = volumes_on(node, pod, self.columns).items()
            self.storage.promises[pod.uid] = {
                f"{pod.namespace}/{claim}": AssumedBinding(volume, node) for claim, volume in chosen
            }
        self.columns.add_pod(pod, node)

    def retract(self, pod: PodInfo) -> None:
        """Remove an assumed pod from its node and release what it reserved. A pod seen bound meanwhile stays."""
        self.devices.retract(pod.uid)
        self.storage.promises.pop(pod.uid, None)
        if not self.document(pod)["spec"].get("nodeName"):
            self.columns.remove_pod(pod.uid)

    def group(self, key: str) -> PodGroup | None:
        document = self.groups.get(key)
        return PodGroup.of(document) if document else None

    def budgets(self) -> Iterator[DisruptionBudget]:
        for budget in self._budgets.list():
            status = budget.get("status") or {}
            yield DisruptionBudget(
                budget["metadata"]["namespace"],
                label_selector(budget["spec"].get("selector")),
                status.get("disruptionsAllowed") or 0,
                frozenset(status.get("disruptedPods") or ()),
            )

    def _siblings(self, pod: PodInfo) -> tuple[Requirement, ...]:
        """Return the combined selector of a pod's Services and controller, for default spreading."""
        wanted: dict[str, str] = {}
        for key, value in pod.labels.items():
            for service in self.services.by_index("selects", f"{pod.namespace}/{key}={value}"):
                if _selector_of(service).items() <= pod.labels.items():
                    wanted |= _selector_of(service)
        kind, name = pod.controller
        owned: tuple[Requirement, ...] = ()
        if kind in self.owners and (owner := self.owners[kind].get(f"{pod.namespace}/{name}")):
            if kind == "ReplicationController":
                wanted |= _selector_of(owner)
            else:
                owned = label_selector(_selector_of(owner)).requirements
        return (*(Requirement(key, "=", (value,)) for key, value in sorted(wanted.items())), *owned)

    # ----------------------------------------------------------------------------------------------------------- events
    def _pod(self, old: JSONObject | None, new: JSONObject | None) -> None:
        if old and (new is None or is_final(new) or old["metadata"]["uid"] != new["metadata"]["uid"]):
            self._recount(old["metadata"]["uid"], None)
        if new is None or is_final(new):
            return
        pod = PodInfo.of(new, self.pod_fields)
        if pod.node_name:
            self._recount(pod.uid, self._with_attachments(pod))
        elif pod.is_leaving:
            self._recount(pod.uid, None)
        else:
            self._listener.waits(pod)
            if pod.resource_claims:
                self.devices.pod_waits(pod)

    def _recount(self, uid: str, pod: PodInfo | None) -> None:
        before, slot = self.columns.pod_counts.find(uid) or (None, 0)
        node = self.columns.node(slot).name if before else ""
        self._listener.settled(uid, pod.node_name if pod else "")
        self.devices.pod_settled(uid)
        if self.storage.promises.pop(uid, None):
            self._listener.happened(Change(Event.VOLUME))
        if pod and before and node == pod.node_name and pod.footprint == before.footprint:
            self.columns.refresh_pod(pod)
            return
        self.columns.remove_pod(uid)
        if pod:
            self.columns.add_pod(pod, pod.node_name)
            self._listener.happened(Change(Event.POD_PLACED, pod.node_name, pod))
        if before:
            self._listener.happened(Change(Event.POD_DELETED, node, before))

    def _with_attachments(self, pod: PodInfo) -> PodInfo:
        return replace(pod, volumes=VolumeNeeds(attached=self.storage.attached(pod))) if pod.claims else pod

    def _volume(self, _old: JSONObject | None, new: JSONObject | None) -> None:
        if new and new["kind"] in (PERSISTENTVOLUMES.kind, PERSISTENTVOLUMECLAIMS.kind):
            namespace, name = split_key(claim_of(new) if new["kind"] == PERSISTENTVOLUMES.kind else key_of(new))
            for node in [self.columns.node(slot) for slot in self.columns.held.slots(("claim", namespace, name))]:
                for pod in [pod for pod in node.pods.values() if name in pod.claims]:
                    self.columns.add_pod(self._with_attachments(pod), node.name)
        self._listener.happened(Change(Event.VOLUME))

    def _node(self, old: JSONObject | None, new: JSONObject | None) -> None:
        if not old or not new or values_at(old, self._node_paths) != values_at(new, self._node_paths):
            self._set_node(key_of(new or old or {}))

    def _csi(self, old: JSONObject | None, new: JSONObject | None) -> None:
        changed = new or old or {}
        self._set_node(changed.get("spec", {}).get("nodeName") or key_of(changed))

    def _set_node(self, name: str) -> None:
        if node := self.nodes.get(name):
            self.columns.set_node(node, self._csi_state(name))
        else:
            self.columns.remove_node(name)
        self._listener.happened(Change(Event.NODE, name))

    def _csi_state(self, node: str) -> CsiState:
        drivers = (self._csi_nodes.get(node) or {}).get("spec", {}).get("drivers") or ()
        volumes = (
            attachment["spec"]["source"].get("persistentVolumeName", "")
            for attachment in self._attachments.by_index("node", node)
        )
        return CsiState(
            tuple((driver["name"], (driver.get("allocatable") or {}).get("count", math.inf)) for driver in drivers),
            frozenset(volume for name in volumes for volume in self.storage.csi_volume(name)),
        )

    def _namespace(self, old: JSONObject | None, new: JSONObject | None) -> None:
        name, labels = key_of(new or old or {}), new["metadata"].get("labels") if new else None
        if labels != self.columns.namespaces.labels_of(name):
            self.columns.namespaces.set(name, labels)
            self._listener.happened(Change(Event.NAMESPACE))

    def _group(self, old: JSONObject | None, new: JSONObject | None) -> None:
        if not old or not new or old["spec"] != new["spec"]:
            self._listener.group_changed(key_of(new or old or {}))


def _handler(follower: Follower) -> EventHandler:
    return EventHandler(
        lambda new, _initial: follower(None, new), follower, lambda gone: follower(last_state(gone), None)
    )


def _selector_of(document: JSONObject) -> JSONObject:
    return document.get("spec", {}).get("selector") or {}


def _first_selected(service: JSONObject) -> list[str]:
    return [
        f"{service['metadata']['namespace']}/{key}={value}" for key, value in sorted(_selector_of(service).items())[:1]
    ]
