"""What clients outside the cluster lose: hosts, paths, addresses, TLS, and the annotations that controllers act on."""

import re
from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.calls import calls
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.pods import declared_ports, status_of, workload
from sextant._tools.diagnosis.services import Route, backends, routes, service_port, target_port
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.api_groups import is_custom
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, harm
from sextant._tools.plan.consequences.transition import ROUTE_GROUPS

_ACTED_ON = re.compile(
    r"ingress\.kubernetes\.io/|^service\.(beta\.)?kubernetes\.io/|^external-dns\.|^cert-manager\.io/|metallb"
    r"|amazonaws\.com/|\.gke\.io/|^cloud\.google\.com/|^azure\.workload\.|^prometheus\.io/scrape|inject(ion)?$"
    r"|is-default-class$|^konghq\.com/|^helm\.sh/resource-policy$"
)
_ROUTING_KIND = re.compile(r"Route|Ingress|Proxy|Mapping|VirtualServer")
_ANNOTATED_KINDS = (
    "Ingress", "Service", "ServiceAccount", "Namespace", "IngressClass", "StorageClass", "PersistentVolumeClaim",
)  # fmt: skip


def check(comparison: Comparison) -> Iterator[Harm]:
    yield from _lost_routes(comparison)
    yield from _deleted_services(comparison)
    yield from _released_addresses(comparison)
    for ref, old, new in comparison.edits("Service"):
        yield from (harm("endpoints", ref, loss) for loss in _service_losses(old["spec"], new["spec"]))
        yield from (harm("endpoints", ref, change) for change in _retargeted_ports(comparison, old, new))
    for ref, old, new in comparison.edits("Ingress"):
        yield from (harm("route", ref, loss) for loss in _ingress_losses(old, new))
    for ref, old, new in comparison.edits("CustomResourceDefinition"):
        had, has = ({one["name"] for one in obj["spec"]["versions"] if one["served"]} for obj in (old, new))
        if had - has:
            yield harm("route", ref, f"no longer serves the version {listing(sorted(had - has))} to its clients")
    pods = ((one.ref, one.old, one.new) for one in comparison.revisions if one.old)
    for ref, old, new in (*comparison.edits(*_ANNOTATED_KINDS), *pods):
        had, has = ({*meta.annotations(obj), *meta.labels(obj)} for obj in (old, new))
        if lost := sorted(filter(_ACTED_ON.search, had - has)):
            yield harm("setting", ref, f"loses {listing(lost)}, which a controller acts on")


def host_patterns(host: str) -> set[str]:
    return {host, f"*.{host.partition('.')[2]}"}


def _prefix(route: Route) -> str:
    """Return a path up to where it may become a pattern."""
    return re.split(r"\.?[(*?]", route.path)[0].rstrip("/")


def _lost_addresses(comparison: Comparison) -> list[tuple[ObjectRef, str]]:
    """Return each host, or host and path, that no route serves any more, with the object that served it."""
    before = comparison.before
    after = comparison.after
    served = {(host, _prefix(one), one.is_exact) for one in after.derived(routes) for host in one.hosts or ("*",)}
    hosts = {host for host, _, _ in served}
    inheriting = {one.service for one in after.derived(routes) if not one.hosts}
    lost = []
    for route in before.derived(routes):
        is_internal = route.owner["kind"] == "VirtualService" and not route.owner["spec"].get("gateways")
        steps = _prefix(route).split("/")
        covering = [("/".join(steps[:length]), False) for length in range(1, len(steps) + 1)]
        covering.append((_prefix(route), route.is_exact))
        if is_internal:
            continue
        for host in route.hosts or ("*",):
            names = host_patterns(host) | ({"*"} if route.service in inheriting else set())
            if served.isdisjoint((name, *path) for name in names for path in covering):
                lost.append((ObjectRef.of(route.owner), host + (route.path if host in hosts or host == "*" else "")))
    return lost


def _lost_routes(comparison: Comparison) -> Iterator[Harm]:
    """Yield a harm for each object whose addresses are no longer served. It is certain if a workload names one."""
    before = comparison.before
    after = comparison.after
    lost = _lost_addresses(comparison)
    callers = group((call.host, call) for call in after.derived(calls) if not call.is_tentative)
    servers = group((ObjectRef.of(route.owner), route.service) for route in before.derived(routes))
    for ref, addresses in group(lost).items():
        own = {
            workload(before, pod)
            for one in filter(None, map(before.find, servers[ref]))
            for pod in backends(before, one)
        }
        users = {workload(after, call.pod) for address in addresses for call in callers.get(address, ())} - own
        evidence = f"It is still named by {listing(sorted(users))}." if users else ""
        is_certain = bool(users) and after.has_read("Ingress") and not _may_be_taken_over(comparison, addresses)
        yield harm("route", ref, f"{listing(addresses, 20)} is no longer served", evidence, is_certain=is_certain)


def _may_be_taken_over(comparison: Comparison, addresses: list[str]) -> bool:
    """Whether the change puts the hosts into routes of a kind that is not understood, such as Traefik's."""
    unknown = (ref for ref in comparison.written if is_custom(ref.group) and _ROUTING_KIND.search(ref.kind))
    specs = str([(comparison.after.find(ref) or {}).get("spec") for ref in unknown if ref.group not in ROUTE_GROUPS])
    return {address.partition("/")[0] for address in addresses} <= set(re.findall(r"[\w.*-]+", specs))


def _deleted_services(comparison: Comparison) -> Iterator[Harm]:
    before = comparison.before
    after = comparison.after
    governed = group(((meta.namespace(one), one["spec"].get("serviceName")), one) for one in after.all("StatefulSet"))
    for ref in comparison.written:
        old = before.find(ref) if (ref.kind, ref.group) == ("Service", "") and not after.find(ref) else None
        if not old:
            continue
        servers = sorted({workload(before, pod) for pod in backends(before, old)})
        members = [ObjectRef.of(one) for one in governed.get((ref.namespace, ref.name), ())]
        details = (
            f"It led to {listing(servers)}." if servers else "",
            f"The pods of {listing(members)} lose their DNS names." if members else "",
            "Its load balancer and address go with it." if old["spec"].get("type") == "LoadBalancer" else "",
        )
        if any(details) or not old["spec"].get("selector"):
            yield harm("endpoints", ref, f"is deleted, so {ref.name}.{ref.namespace}.svc is no longer served", *details)


def _released_addresses(comparison: Comparison) -> Iterator[Harm]:
    """Report a deleted Ingress whose hosts move to another one, if no remaining Ingress shares its address."""
    remaining = comparison.after.all("Ingress")
    kept = {address for one in remaining for address in _addresses(one)}
    served = {host for one in remaining for host in _hosts(one)}
    for ref in (ref for ref in comparison.written if ref.kind == "Ingress" and not comparison.after.find(ref)):
        old = comparison.before.find(ref)
        if old and (lost := _addresses(old) - kept) and (moved := _hosts(old) & served):
            message = f"{listing(sorted(moved))} moves to another Ingress, and may lose {listing(sorted(lost))}"
            yield harm("route", ref, message, "Some controllers give each Ingress a load balancer of its own.")


def _addresses(ingress: JSONObject) -> set[str]:
    points = (status_of(ingress).get("loadBalancer") or {}).get("ingress") or ()
    return {point[field] for point in points for field in ("ip", "hostname") if point.get(field)}


def _hosts(ingress: JSONObject) -> set[str]:
    return {rule["host"] for rule in ingress["spec"].get("rules") or () if rule.get("host")}


def _service_losses(old: JSONObject, new: JSONObject) -> Iterator[str]:
    had, has = ({port.get("nodePort", 0) for port in spec.get("ports") or ()} for spec in (old, new))
    if old.get("type") in ("LoadBalancer", "NodePort") and new.get("type") not in ("LoadBalancer", old["type"]):
        yield f"changes from {old['type']} to {new.get('type', 'ClusterIP')}, and loses its address outside the cluster"
    elif old.get("type") == "NodePort" and had - has:
        yield f"loses the nodePort {listing(sorted(had - has))}"
    for field in ("loadBalancerIP", "externalIPs", "loadBalancerSourceRanges", "publishNotReadyAddresses"):
        if old.get(field) and not new.get(field):
            yield f"loses its {field}"
    for field, value in (("externalTrafficPolicy", "Local"), ("sessionAffinity", "ClientIP")):
        if old.get(field) == value != new.get(field):
            yield f"loses {field}: {value}"
    protocols = group((port["port"], port.get("protocol", "TCP")) for port in new.get("ports") or ())
    for port in old.get("ports") or ():
        if port["port"] in protocols and port.get("protocol", "TCP") not in protocols[port["port"]]:
            yield f"no longer has port {port['port']} for {port.get('protocol', 'TCP')}"


def _retargeted_ports(comparison: Comparison, old: JSONObject, new: JSONObject) -> Iterator[str]:
    """Report a port that leads to another of the ports which the pods have had all along."""
    for former, pod in zip(backends(comparison.before, old)[:1], backends(comparison.after, new), strict=False):
        had, has = ({port["containerPort"] for port in declared_ports(one)} for one in (former, pod))
        for port in new["spec"].get("ports") or ():
            previous = service_port(old, port["port"])
            was = target_port(former, previous) if previous else None
            now = target_port(pod, port)
            if was != now and was in has and now in had and port not in old["spec"]["ports"]:
                yield f"its port {port['port']} leads to the pods' port {now} instead of {was}, which they still have"


def _literal_patterns(ingress: JSONObject) -> set[str]:
    paths = (
        path for rule in ingress["spec"].get("rules") or () for path in (rule.get("http") or {}).get("paths") or ()
    )
    literal = (path.get("path", "") for path in paths if path.get("pathType") in ("Prefix", "Exact"))
    return {path for path in literal if "*" in path or "(" in path}


def _ingress_losses(old: JSONObject, new: JSONObject) -> Iterator[str]:
    had, has = (
        obj["spec"].get("ingressClassName") or meta.annotations(obj).get("kubernetes.io/ingress.class")
        for obj in (old, new)
    )
    if had and had != has:
        yield f"its class changes from {had} to {has or 'none'}, so its controller may no longer serve it"
    if patterns := _literal_patterns(new) - _literal_patterns(old):
        yield f"its path {listing(sorted(patterns))} is a pattern, which needs the pathType ImplementationSpecific"
    if old["spec"].get("tls") and (plain := _plain_hosts(new) - _plain_hosts(old)):
        yield f"no tls entry covers {listing(sorted(plain))}"


def _plain_hosts(ingress: JSONObject) -> set[str]:
    secured = {host for entry in ingress["spec"].get("tls") or () for host in entry.get("hosts") or ("*",)}
    return {host for host in _hosts(ingress) if secured.isdisjoint({"*", *host_patterns(host)})}
