"""A route never applies: another Ingress has the same host and path, or an earlier VirtualService rule takes all."""

from collections.abc import Iterator

from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.services import Route, routes
from sextant._tools.diagnosis.snapshot import Snapshot, group
from sextant._tools.diagnosis.wording import kubectl

_ANY_PATH = {"uri": {"prefix": "/"}}


def check(snapshot: Snapshot) -> Iterator[Finding]:
    claims = group(
        ((_class(route), route.hosts, route.path, route.is_exact), route)
        for route in snapshot.derived(routes)
        if route.owner["kind"] == "Ingress" and route.hosts and not _is_canary(route)
    )
    for rivals in claims.values():
        first, *others = sorted(rivals, key=lambda route: meta.creation_timestamp(route.owner) or "")
        for route in (other for other in others if other.service != first.service and other.owner is not first.owner):
            ref = ObjectRef.of(route.owner)
            older = ObjectRef.of(first.owner)
            yield Finding(
                ref,
                f"it claims {route}, as the older {older} in namespace {older.namespace} does; only one is served",
                f"Give one of them another host or path: {kubectl('edit', ref)}",
                (Evidence("spec", f"{older} sends it to {first.service}, this one to {route.service}", older),),
                (older,),
                "warning" if ref.namespace == older.namespace else "info",
            )
    for virtual_service in snapshot.all("VirtualService"):
        rules = (virtual_service.get("spec") or {}).get("http") or []
        for number, rule in enumerate(rules[:-1], 1):
            if not rule.get("match") or _ANY_PATH in rule["match"]:
                cause = f"its HTTP rule {number} matches every request, so the rules after it never apply"
                yield Finding(ObjectRef.of(virtual_service), cause, "Move that rule to the end.", severity="warning")
                break


def _class(route: Route) -> str:
    legacy = meta.annotations(route.owner).get("kubernetes.io/ingress.class", "")
    return str(route.owner["spec"].get("ingressClassName") or legacy)


def _is_canary(route: Route) -> bool:
    return meta.annotations(route.owner).get("nginx.ingress.kubernetes.io/canary") == "true"
