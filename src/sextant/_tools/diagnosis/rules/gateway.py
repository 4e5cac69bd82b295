"""A Gateway does not work, or a route is not attached to one."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import selector_from_set
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._tools.diagnosis.findings import Code, Finding, ObjectRef
from sextant._tools.diagnosis.pods import status_of
from sextant._tools.diagnosis.services import GATEWAY_ROUTES, ISTIO_GATEWAY
from sextant._tools.diagnosis.snapshot import Snapshot, group
from sextant._tools.diagnosis.wording import (
    coded_as_reported,
    from_condition,
    kubectl,
    label_text,
    near_misses,
    shorten,
)

_PROGRAMMING_SECONDS = 60
_REMEDIES = {
    "NotAllowedByListeners": "Allow the route's namespace in the listener's allowedRoutes.",
    "NoMatchingListenerHostname": "Make the route's hostnames match the listener's.",
    "NoMatchingParent": "Correct sectionName or port in parentRefs.",
    "RefNotPermitted": "Add a ReferenceGrant in the namespace of the referenced object.",
    "InvalidCertificateRef": "Create the TLS Secret that the listener names.",
}


def check(snapshot: Snapshot) -> Iterator[Finding]:
    attached: list[tuple[ObjectRef, ObjectRef]] = []
    for route in (found for kind in GATEWAY_ROUTES for found in snapshot.all(kind)):
        ref = ObjectRef.of(route)
        for parent in route["spec"].get("parentRefs") or ():
            namespace = parent.get("namespace") or ref.namespace
            gateway = ObjectRef(
                parent.get("kind", "Gateway"), namespace, parent["name"], parent.get("group", ref.group)
            )
            attached.append((gateway, ref))
            if snapshot.lacks(gateway.kind, gateway.namespace, gateway.name):
                cause = f"its parent {gateway.kind} {gateway.name} does not exist in namespace {gateway.namespace}"
                step = f"Correct parentRefs: {kubectl('edit', ref)}"
                yield Finding(ref, cause, step, near_misses(snapshot, gateway)).coded(Code.BROKEN_REFERENCE)
        for parent in status_of(route).get("parents") or ():
            yield from _refusals(route, parent, ())
    routes = group(attached)
    for found in snapshot.all("Gateway"):
        yield from _check_gateway(snapshot, found, tuple(routes.get(ObjectRef.of(found), ())))
    for virtual_service in snapshot.all("VirtualService"):
        yield from _check_istio(snapshot, virtual_service)


def _refusals(obj: JSONObject, status: JSONObject, affected: tuple[ObjectRef, ...]) -> Iterator[Finding]:
    for kind, state in (("Accepted", "False"), ("ResolvedRefs", "False"), ("Conflicted", "True")):
        found = condition({"status": status}, kind, state)
        if found and found.get("reason") != "BackendNotFound":
            cause = shorten(f"the {obj['kind']} is refused ({found.get('reason')}): {found.get('message', '')}")
            step = _REMEDIES.get(found.get("reason", ""), "Correct what the condition names.")
            yield coded_as_reported(
                Finding(ObjectRef.of(obj), cause, step, (from_condition(obj, found),), affected), found
            )
            return


def _check_gateway(snapshot: Snapshot, gateway: JSONObject, routes: tuple[ObjectRef, ...]) -> Iterator[Finding]:
    ref = ObjectRef.of(gateway)
    name = gateway["spec"].get("gatewayClassName", "")
    if snapshot.lacks("GatewayClass", "", name) and not condition(gateway, "Accepted", "True"):
        cause = f"no controller serves it: GatewayClass {name} does not exist"
        yield Finding(ref, cause, "Install that controller, or name an existing class.", (), routes).coded(
            Code.BROKEN_REFERENCE
        )
        return
    for status in (status_of(gateway), *(status_of(gateway).get("listeners") or ())):
        yield from _refusals(gateway, status, routes)
    pending = condition(gateway, "Programmed", "False") or condition(gateway, "Programmed", "Unknown")
    if pending and snapshot.age_of(gateway) > _PROGRAMMING_SECONDS:
        evidence = (from_condition(gateway, pending),)
        yield Finding(
            ref, "the Gateway is not programmed", "Check its controller.", evidence, routes, depends_on=(ref,)
        )


def _check_istio(snapshot: Snapshot, virtual_service: JSONObject) -> Iterator[Finding]:
    ref = ObjectRef.of(virtual_service)
    spec = virtual_service.get("spec") or {}
    for text in (name for name in spec.get("gateways") or () if name != "mesh" and "." not in name):
        namespace, _, name = text.rpartition("/")
        if snapshot.lacks(ISTIO_GATEWAY, namespace or ref.namespace, name):
            cause = f"its Gateway {name} does not exist in namespace {namespace or ref.namespace}"
            yield Finding(ref, cause, "Name the gateway as NAMESPACE/NAME, or create it.").coded(Code.BROKEN_REFERENCE)
        if not (gateway := snapshot.get(ISTIO_GATEWAY, namespace or ref.namespace, name)):
            continue
        served = [
            host.rpartition("/")[2]
            for server in gateway["spec"].get("servers") or ()
            for host in server.get("hosts") or ()
        ]
        if not any(_overlap(host, other) for host in spec.get("hosts") or ["*"] for other in served):
            yield Finding(ref, f"none of its hosts is served by Gateway {name}", "Make the hosts of both agree.")
        labels = gateway["spec"].get("selector") or {}
        spaces = map(meta.name, snapshot.all("Namespace"))
        if (
            snapshot.has_read("Pod")
            and snapshot.has_read("Namespace")
            and not any(snapshot.select_pods(space, selector_from_set(labels)) for space in spaces)
        ):
            cause = f"its selector {label_text(labels)} matches no gateway pod"
            yield Finding(ObjectRef.of(gateway), cause, "Correct the selector, or deploy the gateway.", (), (ref,))


def _overlap(host: str, other: str) -> bool:
    return host == other or any(
        wide[:1] == "*" and narrow.endswith(wide[1:]) for wide, narrow in ((host, other), (other, host))
    )
