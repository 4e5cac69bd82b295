"""The EndpointSlice controller."""

from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import Selector, selector_from_set
from sextant._shared.kube.apimachinery.meta import key_of, labels
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.cache.indexer import Indexer
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import ENDPOINTSLICES, NODES, PODS, SERVICES
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.endpoints.desired import (
    ZONE_LABEL,
    EndpointGroup,
    address_types,
    group_by_ports,
    has_pods,
)
from sextant._systems.kubernetes.controllers.endpoints.packing import (
    MANAGED_BY_LABEL,
    MANAGER,
    SERVICE_LABEL,
    plan_slices,
    slice_labels,
)
from sextant._systems.kubernetes.controllers.endpoints.topology import assign_hints, is_topology_aware, zone_capacity
from sextant._systems.kubernetes.controllers.own_writes import RETRY_SECONDS, OwnWrites
from sextant._systems.kubernetes.controllers.ownership import controller_reference
from sextant._systems.kubernetes.controllers.selectors import SelectorIndex

type Objects = list[JSONObject]

SERVICE_INDEX = "service"


def by_service(endpoint_slice: JSONObject) -> Iterable[str]:
    name = labels(endpoint_slice).get(SERVICE_LABEL)
    return (f"{endpoint_slice['metadata']['namespace']}/{name}",) if name else ()


def services_of_pod(services: Indexer, pod: JSONObject) -> Iterable[str]:
    """Return the keys of the services that select a pod."""
    return SelectorIndex(services).keys_selecting(pod)


class EndpointSliceController:
    """Keeps the EndpointSlices of each Service that has a selector in sync with the selected pods."""

    def __init__(self, context: ControllerContext, *, follows_pods: bool = True) -> None:
        self._client, self._recorder = context.client, context.recorder
        informers = context.informers
        services, pod_informer = informers.informer(SERVICES), informers.informer(PODS)
        slices, nodes = informers.informer(ENDPOINTSLICES), informers.informer(NODES)
        self._services, self._pods, self._slices, self._nodes = (
            services.store,
            pod_informer.lister,
            slices.store,
            nodes.store,
        )
        self._slices.add_index(SERVICE_INDEX, by_service)
        self._writes = OwnWrites(self._slices)
        self.runner = Runner(
            "endpointslice", self.sync, context.clock, concurrency=context.concurrency("endpointslice")
        )
        self.runner.watch(services)
        self.runner.watch(pod_informer, self._services_of if follows_pods else lambda _pod: ())
        self.runner.watch(slices, lambda one: by_service(one) if _is_ours(one) else ())
        self.runner.watch(nodes, lambda _node: self._services.keys(), when=_has_changed_zone)
        self.runner.watch(nodes, lambda _node: self._topology_aware_services(), when=_has_changed_capacity)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        if self._writes.is_behind(key):
            return Result(after=RETRY_SECONDS)
        existing = [
            endpoint_slice for endpoint_slice in self._slices.by_index(SERVICE_INDEX, key) if _is_ours(endpoint_slice)
        ]
        service = self._services.get(key)
        if service is None or not has_pods(service):
            for obsolete in existing:
                await self._delete(obsolete)
            return None
        selector = selector_from_set(service["spec"]["selector"])
        wanted = address_types(service)
        for family in wanted:
            mine = [endpoint_slice for endpoint_slice in existing if endpoint_slice["addressType"] == family]
            await self._write_family(key, service, selector, family, mine)
        for endpoint_slice in existing:
            if endpoint_slice["addressType"] not in wanted:
                await self._delete(endpoint_slice)
        return None

    async def _write_family(
        self, key: str, service: JSONObject, selector: Selector, family: str, existing: Objects
    ) -> None:
        found = self._pods.list(service["metadata"]["namespace"], selector)
        self.runner.pace(key, len(found))
        groups = group_by_ports(service, found, family, self._zone)
        if is_topology_aware(service):
            self._assign_hints(service, family, groups.values(), existing)
        wanted_labels = slice_labels(service)

        def make(ports: Objects) -> JSONObject:
            metadata = {
                "generateName": f"{service['metadata']['name']}-",
                "namespace": service["metadata"]["namespace"],
                "labels": wanted_labels,
                "ownerReferences": [controller_reference(service, SERVICES)],
            }
            return {"metadata": metadata, "addressType": family, "ports": ports}

        plan = plan_slices(groups, existing, wanted_labels, make)
        if service["metadata"].get("deletionTimestamp"):
            plan.create.clear()
        for endpoint_slice in plan.create:
            await self._create(key, endpoint_slice)
        for changed in plan.update:
            self._writes.record(key, await self._client.update(ENDPOINTSLICES, changed))
        for obsolete in plan.delete:
            await self._delete(obsolete)

    def _assign_hints(
        self, service: JSONObject, family: str, groups: Iterable[EndpointGroup], existing: Objects
    ) -> None:
        endpoints = [endpoint for group in groups for endpoint in group.endpoints.values()]
        if obstacle := assign_hints(endpoints, self._nodes.list()):
            self._recorder.warning(service, "TopologyAwareHintsDisabled", f"{obstacle}, addressType: {family}")
        elif not any("hints" in endpoint for stored in existing for endpoint in stored.get("endpoints") or ()):
            text = f"Topology Aware Hints has been enabled, addressType: {family}"
            self._recorder.event(service, "Normal", "TopologyAwareHintsEnabled", text)

    def _services_of(self, pod: JSONObject, /) -> Iterable[str]:
        return services_of_pod(self._services, pod)

    def _topology_aware_services(self) -> list[str]:
        return [key_of(service) for service in self._services.list() if is_topology_aware(service)]

    async def _create(self, key: str, one: JSONObject) -> None:
        with suppress_status("NamespaceTerminating"):
            self._writes.record(key, await self._client.create(ENDPOINTSLICES, one))

    async def _delete(self, one: JSONObject) -> None:
        with suppress_status(404):
            await self._client.delete(ENDPOINTSLICES, one["metadata"]["name"], one["metadata"]["namespace"])

    def _zone(self, node_name: str) -> str:
        node = self._nodes.get(node_name)
        return labels(node).get(ZONE_LABEL, "") if node else ""


def _has_changed_zone(old: JSONObject | None, new: JSONObject | None) -> bool:
    return old is not None and new is not None and labels(old).get(ZONE_LABEL) != labels(new).get(ZONE_LABEL)


def _has_changed_capacity(old: JSONObject | None, new: JSONObject | None) -> bool:
    return zone_capacity(old) != zone_capacity(new)


def _is_ours(one: JSONObject) -> bool:
    return labels(one).get(MANAGED_BY_LABEL) == MANAGER
