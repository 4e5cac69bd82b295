"""The legacy Endpoints controller: one Endpoints object per Service, for clients without EndpointSlices."""

from ipaddress import ip_address

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import selector_from_set
from sextant._shared.kube.apimachinery.meta import annotations, labels
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.cache.indexer import split_key
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import ENDPOINTS, PODS, SERVICES
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.endpoints.desired import (
    EndpointGroup,
    address_types,
    group_by_ports,
    has_pods,
    is_headless,
)
from sextant._systems.kubernetes.controllers.endpoints.packing import HEADLESS_LABEL
from sextant._systems.kubernetes.controllers.endpoints.slices import services_of_pod

type Objects = list[JSONObject]

MAX_ADDRESSES = 1000
OVER_CAPACITY = "endpoints.kubernetes.io/over-capacity"
MANAGED_BY_LABEL = "endpoints.kubernetes.io/managed-by"
MANAGER = "endpoint-controller"


class EndpointsController:
    """Keeps the Endpoints object of each Service that has a selector in sync with the selected pods."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        services, pod_informer = context.informers.informer(SERVICES), context.informers.informer(PODS)
        objects = context.informers.informer(ENDPOINTS)
        self._services, self._pods, self._objects = services.store, pod_informer.lister, objects.store
        self.runner = Runner("endpoints", self.sync, context.clock, concurrency=context.concurrency("endpoints"))
        self.runner.watch(services)
        self.runner.watch(pod_informer, lambda pod: services_of_pod(self._services, pod))
        self.runner.watch(objects)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        service, existing = self._services.get(key), self._objects.get(key)
        if service is None:
            if existing is not None and labels(existing).get(MANAGED_BY_LABEL) == MANAGER:
                await self._delete(key)
            return None
        if not has_pods(service) or service["metadata"].get("deletionTimestamp"):
            return None
        found = self._pods.list(service["metadata"]["namespace"], selector_from_set(service["spec"]["selector"]))
        self.runner.pace(key, len(found))
        groups = group_by_ports(service, found, address_types(service)[0], lambda _node: "")
        wanted = make_endpoints(service, list(groups.values()))
        if existing is None:
            await self._create(wanted)
        elif not _equal(existing, wanted):
            metadata = {**existing["metadata"], "labels": wanted["metadata"]["labels"]}
            metadata["annotations"] = {
                **{name: value for name, value in annotations(existing).items() if name != OVER_CAPACITY},
                **annotations(wanted),
            }
            await self._client.update(ENDPOINTS, {**wanted, "metadata": metadata})
        return None

    async def _create(self, wanted: JSONObject) -> None:
        with suppress_status("NamespaceTerminating"):
            await self._client.create(ENDPOINTS, wanted)

    async def _delete(self, key: str) -> None:
        namespace, name = split_key(key)
        with suppress_status(404):
            await self._client.delete(ENDPOINTS, name, namespace)


def make_endpoints(service: JSONObject, groups: list[EndpointGroup]) -> JSONObject:
    """Build the Endpoints object. Terminating pods are omitted, and it is truncated to 1,000 addresses."""
    metadata = service["metadata"]
    subsets = [subset for group in groups if (subset := _subset(group))]
    total = sum(len(subset.get("addresses", ())) + len(subset.get("notReadyAddresses", ())) for subset in subsets)
    notes = {}
    if total > MAX_ADDRESSES:
        _truncate(subsets)
        notes = {OVER_CAPACITY: "truncated"}
    own = {MANAGED_BY_LABEL: MANAGER} | ({HEADLESS_LABEL: ""} if is_headless(service) else {})
    document: JSONObject = {
        "metadata": {
            "name": metadata["name"],
            "namespace": metadata["namespace"],
            "labels": {**labels(service), **own},
        }
    }
    if notes:
        document["metadata"]["annotations"] = notes
    if subsets:
        document["subsets"] = subsets
    return document


def _subset(group: EndpointGroup) -> JSONObject:
    ready: Objects = []
    unready: Objects = []
    for endpoint in group.endpoints.values():
        conditions = endpoint["conditions"]
        if conditions["terminating"] and not conditions["ready"]:
            continue
        address = {"ip": endpoint["addresses"][0], "targetRef": endpoint["targetRef"]}
        for key in ("nodeName", "hostname"):
            if key in endpoint:
                address[key] = endpoint[key]
        (ready if conditions["ready"] else unready).append(address)
    if not ready and not unready:
        return {}
    lists = {"addresses": ready, "notReadyAddresses": unready, "ports": group.ports}
    return {name: _ordered(values, name) for name, values in lists.items() if values}


def _ordered(values: Objects, name: str) -> Objects:
    if name == "ports":
        return values
    return sorted(values, key=lambda address: ip_address(address["ip"]).packed)


def _truncate(subsets: Objects) -> None:
    """Truncate the subsets to the address limit, preferring ready addresses."""
    left = MAX_ADDRESSES
    for field in ("addresses", "notReadyAddresses"):
        for subset in subsets:
            if field in subset:
                subset[field] = subset[field][:left]
                left -= len(subset[field])


def _equal(existing: JSONObject, wanted: JSONObject) -> bool:
    return (
        [_without_names(subset) for subset in existing.get("subsets") or ()]
        == [_without_names(subset) for subset in wanted.get("subsets") or ()]
        and labels(existing) == labels(wanted)
        and annotations(existing).get(OVER_CAPACITY) == annotations(wanted).get(OVER_CAPACITY)
    )


def _without_names(subset: JSONObject) -> JSONObject:
    """Drop empty port names, which the server leaves out."""
    ports = [{key: value for key, value in port.items() if value != ""} for port in subset.get("ports") or ()]
    return {**subset, "ports": ports}
