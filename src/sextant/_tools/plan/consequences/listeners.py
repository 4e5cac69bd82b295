"""Routes of the Gateway API that no listener accepts. No controller runs in the copy to say so in their status."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._systems.mesh.model.hosts import intersection
from sextant._tools.diagnosis.findings import Finding, ObjectRef
from sextant._tools.diagnosis.services import GATEWAY_ROUTES
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.wording import listing


def detached_routes(state: State) -> Iterator[Finding]:
    for route, parent, gateway in _attachments(state):
        if lack := _lack(state, route, parent, gateway):
            yield Finding(ObjectRef.of(route), f"its Gateway {parent['name']} has no listener {lack}", "")


def undecided_routes(state: State) -> Iterator[tuple[ObjectRef, ObjectRef, set[str]]]:
    """Yield each route and Gateway that are attached only if one of some selectors matches unknown labels."""
    for route, parent, gateway in _attachments(state):
        selectors = set()
        for listener in gateway["spec"].get("listeners") or ():
            if not _lack(state, route, parent, gateway | {"spec": {"listeners": [listener]}}):
                allowed = listener.get("allowedRoutes") or {}
                if _allows(state, allowed, gateway, route):
                    break
                selectors.add(str(selector_from_label_selector(allowed["namespaces"]["selector"])))
        else:
            if selectors:
                yield ObjectRef.of(route), ObjectRef.of(gateway), selectors


def _attachments(state: State) -> Iterator[tuple[JSONObject, JSONObject, JSONObject]]:
    for route in (found for kind in GATEWAY_ROUTES for found in state.all(kind) if not meta.deletion_timestamp(found)):
        for parent in route["spec"].get("parentRefs") or ():
            gateway = state.get("Gateway", parent.get("namespace") or meta.namespace(route), parent["name"])
            if gateway and parent.get("kind", "Gateway") == "Gateway":
                yield route, parent, gateway


def _lack(state: State, route: JSONObject, parent: JSONObject, gateway: JSONObject) -> str:
    """Return why no listener of the Gateway accepts the route, or "".

    The listeners are narrowed down by name, by ``allowedRoutes`` and by host name.
    """
    wanted = {key: parent[field] for field, key in (("sectionName", "name"), ("port", "port")) if field in parent}
    named = [listener for listener in gateway["spec"].get("listeners") or () if wanted.items() <= listener.items()]
    if not named:
        return "with " + " and ".join(f"{key} {value}" for key, value in wanted.items()) if wanted else ""
    allowing = [one for one in named if _allows(state, one.get("allowedRoutes") or {}, gateway, route) is not False]
    if not allowing:
        return f"for it whose allowedRoutes admit {route['kind']}s of namespace {meta.namespace(route)}"
    served = [listener.get("hostname") or "*" for listener in allowing]
    hosts = route["spec"].get("hostnames") or ["*"]
    if not any(intersection(pattern, host) for pattern in served for host in hosts):
        return f"for the host name {listing(hosts)}, only for {listing(served)}"
    return ""


def _allows(state: State, allowed: JSONObject, gateway: JSONObject, route: JSONObject) -> bool | None:
    if allowed.get("kinds") and route["kind"] not in (entry.get("kind") for entry in allowed["kinds"]):
        return False
    rule = allowed.get("namespaces") or {}
    source = rule.get("from", "Same")
    if source == "Selector":
        return state.selects_namespace(rule.get("selector"), meta.namespace(route))
    return bool(source == "All" or (source == "Same" and meta.namespace(route) == meta.namespace(gateway)))
