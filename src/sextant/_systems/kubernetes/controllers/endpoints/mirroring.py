"""EndpointSlices for Endpoints that users write themselves, since proxies and DNS read slices only.

Upstream counterpart: ``pkg/controller/endpointslicemirroring``.
"""

from ipaddress import ip_address

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations, labels
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import ENDPOINTS, ENDPOINTSLICES, SERVICES
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.endpoints.desired import ports_key
from sextant._systems.kubernetes.controllers.endpoints.packing import MANAGED_BY_LABEL, SERVICE_LABEL
from sextant._systems.kubernetes.controllers.endpoints.slices import SERVICE_INDEX, by_service
from sextant._systems.kubernetes.controllers.own_writes import RETRY_SECONDS, OwnWrites
from sextant._systems.kubernetes.controllers.ownership import controller_reference

type Objects = list[JSONObject]

MANAGER = "endpointslicemirroring-controller.k8s.io"
SKIP_LABEL = "endpointslice.kubernetes.io/skip-mirror"
MAX_PER_SUBSET = 1000
_LEADER = "control-plane.alpha.kubernetes.io/leader"
_NOT_MIRRORED = frozenset(
    {"endpoints.kubernetes.io/last-change-trigger-time", "kubectl.kubernetes.io/last-applied-configuration"}
)
type SliceKey = tuple[str, bytes]


class EndpointSliceMirroringController:
    """Mirrors user-managed Endpoints objects to EndpointSlices, one per IP family and set of ports."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._recorder = context.recorder
        informers = context.informers
        endpoints, services = informers.informer(ENDPOINTS), informers.informer(SERVICES)
        slices = informers.informer(ENDPOINTSLICES)
        self._endpoints, self._services, self._slices = endpoints.store, services.store, slices.store
        self._slices.add_index(SERVICE_INDEX, by_service)
        self._writes = OwnWrites(self._slices)
        self.runner = Runner(
            "endpointslicemirroring", self.sync, context.clock, concurrency=context.concurrency("mirroring")
        )
        self.runner.watch(endpoints)
        self.runner.watch(services)
        self.runner.watch(slices, lambda one: by_service(one) if _is_ours(one) else ())

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        if self._writes.is_behind(key):
            return Result(after=RETRY_SECONDS)
        endpoints, service = self._endpoints.get(key), self._services.get(key)
        existing = [
            endpoint_slice for endpoint_slice in self._slices.by_index(SERVICE_INDEX, key) if _is_ours(endpoint_slice)
        ]
        wanted: dict[SliceKey, JSONObject] = {}
        if endpoints is not None and service is not None and is_mirrored(endpoints, service):
            wanted, skipped = make_slices(endpoints)
            if skipped:
                text = (
                    f"A max of {MAX_PER_SUBSET} addresses can be mirrored to EndpointSlices per Endpoints subset. "
                    f"{skipped} addresses were skipped"
                )
                self._recorder.warning(endpoints, "TooManyAddressesToMirror", text)
        for endpoint_slice in existing:
            await self._settle(key, endpoint_slice, wanted.pop(key_of_slice(endpoint_slice), None))
        for one in wanted.values():
            await self._create(key, one)
        return None

    async def _settle(self, key: str, present: JSONObject, wanted: JSONObject | None) -> None:
        """Update the mirrored EndpointSlice ``present`` to match ``wanted``, or delete it if ``wanted`` is None."""
        metadata = present["metadata"]
        if wanted is None:
            with suppress_status(404):
                await self._client.delete(ENDPOINTSLICES, metadata["name"], metadata["namespace"])
            return
        own = {name: wanted["metadata"].get(name) for name in ("labels", "annotations", "ownerReferences")}
        if present.get("endpoints") == wanted["endpoints"] and all(
            metadata.get(name) == value for name, value in own.items()
        ):
            return
        changed = {**present, "metadata": {**metadata, **own}, "endpoints": wanted["endpoints"]}
        self._writes.record(key, await self._client.update(ENDPOINTSLICES, changed))

    async def _create(self, key: str, one: JSONObject) -> None:
        with suppress_status("NamespaceTerminating"):
            self._writes.record(key, await self._client.create(ENDPOINTSLICES, one))


def is_mirrored(endpoints: JSONObject, service: JSONObject) -> bool:
    """Whether the Endpoints should be mirrored, because no other controller manages the Service's slices."""
    return (
        not service["spec"].get("selector")
        and not endpoints["metadata"].get("deletionTimestamp")
        and labels(endpoints).get(SKIP_LABEL) != "true"
        and _LEADER not in annotations(endpoints)
    )


def make_slices(endpoints: JSONObject) -> tuple[dict[SliceKey, JSONObject], int]:
    """Return the slices that mirror an Endpoints object, and the number of addresses that did not fit."""
    slices: dict[SliceKey, JSONObject] = {}
    seen: set[tuple[SliceKey, str]] = set()
    skipped = 0
    for subset in endpoints.get("subsets") or ():
        unready = [(address, False) for address in subset.get("notReadyAddresses") or ()]
        for address, is_ready in [*((address, True) for address in subset.get("addresses") or ()), *unready]:
            found = ip_address(address["ip"])
            family = f"IPv{found.version}"
            key = (family, ports_key(subset.get("ports")))
            made = slices.setdefault(key, _empty(endpoints, family, subset.get("ports") or []))
            if len(made["endpoints"]) == MAX_PER_SUBSET:
                skipped += 1
            elif (key, str(found)) not in seen:
                seen.add((key, str(found)))
                made["endpoints"].append(_endpoint(str(found), address, is_ready=is_ready))
    return slices, skipped


def key_of_slice(one: JSONObject) -> SliceKey:
    return one["addressType"], ports_key(one.get("ports"))


def _empty(endpoints: JSONObject, family: str, ports: Objects) -> JSONObject:
    source = endpoints["metadata"]
    metadata: JSONObject = {
        "generateName": f"{source['name']}-",
        "namespace": source["namespace"],
        "labels": {**labels(endpoints), SERVICE_LABEL: source["name"], MANAGED_BY_LABEL: MANAGER},
        "ownerReferences": [controller_reference(endpoints, ENDPOINTS)],
    }
    kept = {name: value for name, value in annotations(endpoints).items() if name not in _NOT_MIRRORED}
    if kept:
        metadata["annotations"] = kept
    return {
        "metadata": metadata,
        "addressType": family,
        "ports": [{"name": "", **port} for port in ports],
        "endpoints": [],
    }


def _endpoint(ip: str, address: JSONObject, *, is_ready: bool) -> JSONObject:
    optional = {key: address[key] for key in ("targetRef", "nodeName", "hostname") if address.get(key)}
    return {"addresses": [ip], "conditions": {"ready": is_ready}, **optional}


def _is_ours(one: JSONObject) -> bool:
    return labels(one).get(MANAGED_BY_LABEL) == MANAGER
