"""An Ingress, a route or a VirtualService names a Service, a port or a subset that does not exist."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.services import NO_PORT, Route, backends, mesh_host, port_names, routes, service_port
from sextant._tools.diagnosis.snapshot import Snapshot, group
from sextant._tools.diagnosis.wording import kubectl, label_text, listing, near_misses


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for route in snapshot.derived(routes):
        owner = ObjectRef.of(route.owner)
        target = route.service
        service = snapshot.find(route.service)
        rule = Evidence("spec", f"it sends {route} there", owner)
        if snapshot.lacks("Service", target.namespace, target.name):
            cause = f"its backend Service {target.name} does not exist in namespace {target.namespace}"
            step = f"Create the Service in that namespace, or correct the name: {kubectl('edit', owner)}"
            yield Finding(owner, cause, step, (rule, *near_misses(snapshot, target)), (target,))
        elif route.port == NO_PORT and owner.kind == "Route":
            cause = f"its backend Service {target.name} has no target port {route.owner['spec']['port']['targetPort']}"
            step = f"Use the name of the Service's port, or the number of the pod's: {kubectl('edit', owner)}"
            yield Finding(owner, cause, step, (rule,), (target,))
        elif service and service["spec"].get("type") != "ExternalName" and not service_port(service, route.port):
            cause = f"its backend Service {target.name} has no port {route.port}"
            ports = Evidence("spec", f"the Service's ports: {listing(port_names(service))}", target)
            step = f"Use the Service's port, not the pod's: {kubectl('edit', owner)}"
            yield Finding(owner, cause, step, (rule, ports), (target,))
        elif service and route.subset and snapshot.has_read("DestinationRule", target.namespace):
            yield from _check_subset(snapshot, route, service)


def _subsets(snapshot: Snapshot) -> dict[ObjectRef | None, list[tuple[JSONObject, JSONObject]]]:
    return group(
        (mesh_host(rule["spec"].get("host", "*"), meta.namespace(rule)), (rule, subset))
        for rule in snapshot.all("DestinationRule")
        for subset in (rule.get("spec") or {}).get("subsets") or ()
    )


def _check_subset(snapshot: Snapshot, route: Route, service: JSONObject) -> Iterator[Finding]:
    subsets = snapshot.derived(_subsets).get(route.service, [])
    pods = backends(snapshot, service)
    owner = ObjectRef.of(route.owner)
    for rule, subset in subsets:
        if subset.get("name") == route.subset:
            labels = subset.get("labels") or {}
            if pods and not any(labels.items() <= meta.labels(pod).items() for pod in pods):
                cause = f"its subset {route.subset} ({label_text(labels)}) matches no pod of {route.service}"
                evidence = Evidence(
                    "spec", f"a pod's labels: {label_text(meta.labels(pods[0]))}", ObjectRef.of(pods[0])
                )
                step = "Correct the subset's labels, or deploy that version."
                yield Finding(ObjectRef.of(rule), cause, step, (evidence,), (owner, route.service))
            return
    cause = f"it routes to the subset {route.subset} of {route.service}, which no DestinationRule defines"
    evidence = Evidence("spec", f"the defined subsets: {listing(subset.get('name') for _, subset in subsets)}")
    yield Finding(owner, cause, "Define the subset, or correct its name.", (evidence,), (route.service,))
