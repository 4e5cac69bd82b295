"""Services that lose their endpoints, and the routes and webhooks that lose their backends."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import selector_from_set
from sextant._systems.kubernetes.controllers.pods import is_finished
from sextant._tools.diagnosis.findings import Code, ObjectRef
from sextant._tools.diagnosis.pods import declared_ports, is_ready
from sextant._tools.diagnosis.rules import api_extension, gateway, ingress, route_backend
from sextant._tools.diagnosis.services import (
    backends,
    routes,
    selected_workloads,
    selector_of,
    service_port,
    target_port,
    template_labels,
)
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import label_text, listing
from sextant._tools.plan.consequences.listeners import detached_routes
from sextant._tools.plan.consequences.not_run import Producers
from sextant._tools.plan.consequences.transition import REPLICATED_KINDS, Transition, owner_of, remaining
from sextant._tools.plan.report import Entry, Report, Unchecked

_ORDINAL_LABELS = {"statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index"}


def check(transition: Transition, report: Report, undecided: set[ObjectRef]) -> None:
    """Add the Services and routes that the change leaves without a backend to the report.

    ``undecided`` are the workloads whose pods may well run in the source cluster, although they do not here.
    """
    producers = Producers(transition)
    doubted = _check_endpoints(transition, report, producers, undecided)
    report.problems += dict.fromkeys(_dead_routes(transition, doubted))
    _check_references(transition, report, producers, doubted)
    _check_apis(transition, report, producers)
    for finding, is_new in transition.findings(detached_routes):
        (report.problems if is_new else report.existing).append(Entry("route", finding.object, finding.cause))


def _check_endpoints(
    transition: Transition, report: Report, producers: Producers, undecided: set[ObjectRef]
) -> set[ObjectRef]:
    """Report the Services without ready endpoints. Return those that may have some in the source cluster."""
    before = transition.before
    after = transition.after
    doubted: set[ObjectRef] = set()
    for service in after.all("Service"):
        ref = ObjectRef.of(service)
        if not remaining(after, ref) or not after.has_read("Pod", ref.namespace):
            continue
        old = before.find(ref)
        report.notes += _port_notes(transition, old, service)
        if not (dead := [port for port in _ports(service) if not _is_served(after, service, port)]):
            continue
        is_total = dead == _ports(service)
        lost = [port for port in (_ports(old) if is_total else dead) if _was_served(before, old, port)] if old else []
        where = f" on port {listing(port['port'] for port in lost or dead)}" if not is_total else ""
        message = f"{'loses all' if lost else 'has no'} ready endpoints{where}: {_cause(after, service, dead[0])}"
        if doubt := _doubt(transition, old, service, undecided) or ("" if lost else producers.of(ref)):
            doubted.add(ref)
        entry = Entry("endpoints", ref, message, (doubt,) if doubt else ())
        if lost or not old:
            (report.problems if lost and not doubt else report.notes).append(entry)
    return doubted


def _ports(service: JSONObject) -> list[JSONObject]:
    return service["spec"].get("ports") or [{"port": 0}]  # a headless Service needs none


def _slices(state: State) -> dict[tuple[str, str | None], list[JSONObject]]:
    slices = state.all("EndpointSlice")
    return group(((meta.namespace(one), meta.labels(one).get("kubernetes.io/service-name")), one) for one in slices)


def _is_served(state: State, service: JSONObject, port: JSONObject) -> bool:
    if service["spec"].get("type") == "ExternalName":
        return True
    if selector_of(service):
        pods = filter(is_ready, backends(state, service))
        if service["spec"].get("publishNotReadyAddresses"):  # then terminating pods count too
            selected = state.select_pods(meta.namespace(service), selector_from_set(selector_of(service)))
            pods = filter(lambda pod: pod["spec"].get("nodeName") and not is_finished(pod), selected)
        return any(target_port(pod, port) is not None for pod in pods)
    return not state.has_read("EndpointSlice", meta.namespace(service)) or any(
        (endpoint.get("conditions") or {}).get("ready", True)
        for found in state.derived(_slices).get((meta.namespace(service), meta.name(service)), ())
        for endpoint in found.get("endpoints") or ()
    )


def _was_served(before: State, old: JSONObject, port: JSONObject) -> bool:
    """Whether the port had endpoints under its number or name. An additional port had none."""
    same = [one for one in _ports(old) if one["port"] == port["port"] or one.get("name") == port.get("name")]
    return any(_is_served(before, old, one) for one in same)


def _cause(state: State, service: JSONObject, port: JSONObject) -> str:
    if not selector_of(service):
        return "it has no selector"
    if any(map(is_ready, pods := backends(state, service))):
        return f"its pods have no port named {port.get('targetPort')}"
    if owners := [owner_of(state, obj) for obj in pods or selected_workloads(state, service)]:
        return f"{listing(owners)} has no ready pod"
    return f"its selector {label_text(selector_of(service))} matches no pod"


def _doubt(transition: Transition, old: JSONObject | None, service: JSONObject, undecided: set[ObjectRef]) -> str:
    """Return why the Service may have endpoints in the source cluster after all, or ""."""
    before = transition.before
    selector = selector_of(service)
    former = {owner_of(before, pod) for pod in backends(before, old)} if old and selector_of(old) == selector else set()
    if undecided & {*former, *map(ObjectRef.of, selected_workloads(transition.after, service))}:
        return "Its pods depend on something that was not run."
    for ref in former:
        obj = remaining(before, ref)
        turnover = transition.turnovers.get(ref)
        is_running = obj and ref.kind in REPLICATED_KINDS and turnover and turnover.ready
        if obj and is_running and (added := selector.keys() - template_labels(obj).keys() - _ORDINAL_LABELS):
            return f"The label {listing(sorted(added))} is set on running pods, by a program that was not run."
    return ""


def _undeclared(state: State, service: JSONObject) -> set[int]:
    """Return the target ports that the Service's pods do not declare, if they declare any."""
    declared = {port["containerPort"] for pod in backends(state, service) for port in declared_ports(pod)}
    targets = (port.get("targetPort") for port in _ports(service))
    return {target for target in targets if declared and isinstance(target, int) and target not in declared}


def _port_notes(transition: Transition, old: JSONObject | None, service: JSONObject) -> Iterator[Entry]:
    ref = ObjectRef.of(service)
    undeclared = _undeclared(transition.after, service)
    for target in undeclared - _undeclared(transition.before, old) if old and undeclared else undeclared:
        yield Entry("endpoints", ref, f"its pods do not declare the targetPort {target}; check that they listen on it")
    if not old:
        return
    for port in old["spec"].get("ports") or ():
        if not service_port(service, port["port"]):
            yield Entry("endpoints", ref, f"no longer has port {port['port']}")


def _unserved_routes(state: State) -> Iterator[tuple[ObjectRef, ObjectRef]]:
    for route in state.derived(routes):
        service = state.find(route.service)
        port = service and service_port(service, route.port)
        if service and port and state.has_read("Pod", route.service.namespace) and not _is_served(state, service, port):
            yield ObjectRef.of(route.owner), route.service


def _dead_routes(transition: Transition, doubted: set[ObjectRef]) -> Iterator[Entry]:
    known = set(_unserved_routes(transition.before))
    known |= {(finding.object, finding.affected[0]) for finding in route_backend.check(transition.before)}
    for ref, service in _unserved_routes(transition.after):
        if (ref, service) not in known and service not in doubted and remaining(transition.after, ref):
            yield Entry("route", ref, f"its backend Service {service.name} has no ready endpoints")


def _check_apis(transition: Transition, report: Report, producers: Producers) -> None:
    for api in transition.after.all("APIService"):
        if named := api["spec"].get("service"):
            service = ObjectRef("Service", named["namespace"], named["name"])
            if remaining(transition.before, service) and not remaining(transition.after, service):
                message = f"its Service {service.name} is deleted, which breaks discovery and deleting namespaces"
                doubt = producers.of(service)
                entry = Entry("route", ObjectRef.of(api), message, (doubt,) if doubt else ())
                (report.notes if doubt else report.problems).append(entry)


def _undeclared_services(transition: Transition, services: set[ObjectRef]) -> list[ObjectRef]:
    """Return the Services of which a plan without a cluster knows nothing. An operator may have made them."""
    if transition.applied.has_cluster:
        return []
    return sorted(ref for ref in services if not transition.before.find(ref) and not transition.after.find(ref))


def _check_references(transition: Transition, report: Report, producers: Producers, doubted: set[ObjectRef]) -> None:
    """Report dangling references. What a missing class or certificate does is up to the route's controller."""
    for rule in (route_backend, api_extension, gateway, ingress):
        for finding, is_new in transition.findings(rule.check):
            is_status = rule is not route_backend and finding.code is not Code.BROKEN_REFERENCE
            if is_status or not remaining(transition.after, finding.object):
                continue
            services = {ref for ref in (*finding.affected, *finding.depends_on) if ref.kind == "Service"}
            doubts = tuple(filter(None, (producers.of(ref) for ref in services if not transition.after.find(ref))))
            if (
                is_new
                and rule is route_backend
                and not doubts
                and (unknown := _undeclared_services(transition, services))
            ):
                reason = "it is in neither commit, and is assumed to exist"
                report.not_checked += (Unchecked(f"whether {ref} exists", reason, ref) for ref in unknown)
                continue
            is_certain = rule is not ingress and not doubts and not services & doubted
            entries = report.existing if not is_new else report.problems if is_certain else report.notes
            entries.append(Entry("route", finding.object, finding.cause, doubts))
