"""Verdicts that depend on the labels of a namespace which the base commit does not declare.

The base commit is taken to run, so a route or a connection that it has too, under the same selectors, is no gap.
"""

from collections.abc import Callable, Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._tools.diagnosis.calls import connections
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.pods import workload
from sextant._tools.diagnosis.rules.network_policy import admitting_peers
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.plan import gaps
from sextant._tools.plan.consequences.admission_requests import Requests
from sextant._tools.plan.consequences.harm.comparison import next_pods
from sextant._tools.plan.consequences.listeners import undecided_routes
from sextant._tools.plan.consequences.transition import Transition
from sextant._tools.plan.names import located
from sextant._tools.plan.policies.expressions import Validations
from sextant._tools.plan.policies.matching import matches_constraints
from sextant._tools.plan.policies.model import Inventory, Request, UndecidedError, UnknownLabelsError, unknown_labels
from sextant._tools.plan.report import Report, Unchecked

type _Doubts = Iterator[tuple[Unchecked, set[str]]]
"""Gaps, each with the selectors of which one has to match."""


def traffic(before: State, after: State) -> Iterator[Unchecked]:
    finders: tuple[Callable[[State], _Doubts], ...] = (_routes, _connections)
    if not after.undeclared:
        return
    for find in finders:
        if found := list(find(after)):
            former = group(find(before))
            yield from (gap for gap, selectors in found if not any(old <= selectors for old in former.get(gap, ())))


def _routes(state: State) -> _Doubts:
    for route, gateway, selectors in undecided_routes(state):
        yield _gap(route, f"{located(gateway)} may not admit it", route.namespace), selectors


def _connections(state: State) -> _Doubts:
    if not state.all("NetworkPolicy"):
        return
    for call, servers, port in state.derived(connections):
        if call.is_tentative or not call.service:
            continue
        for direction, namespace in (("Egress", call.service.namespace), ("Ingress", meta.namespace(call.pod))):
            peers = [peer for server in servers for peer in admitting_peers(state, call.pod, server, port, direction)]
            selectors = [peer.get("namespaceSelector") for peer in peers]
            if selectors and all(one and state.selects_namespace(one, namespace) is None for one in selectors):
                risk = f"a NetworkPolicy may block its calls to {located(call.service)}"
                texts = {str(selector_from_label_selector(one)) for one in selectors}
                yield _gap(workload(state, call.pod), risk, namespace), texts


def admission(transition: Transition, report: Report, undecided: set[ObjectRef]) -> None:
    """Add a gap where unknown namespace labels may change the verdict of a ValidatingAdmissionPolicy.

    The copy has run those policies on the known labels only.
    """
    after = transition.after
    bindings = after.all("ValidatingAdmissionPolicyBinding")
    if not after.undeclared or not bindings:
        return
    inventory = Inventory(transition.source, {ObjectRef.of(obj): obj for obj in after.all("Namespace")})
    requests = Requests(transition)
    made = [request for request in requests.made() if request.scope in after.undeclared]
    pods = [
        requests.about(pod, None, ref) for ref, pod in next_pods(after).items() if ref.namespace in after.undeclared
    ]
    written = transition.applied.written
    for binding in bindings:
        policy = after.get("ValidatingAdmissionPolicy", "", binding["spec"]["policyName"])
        if not policy or "Deny" not in binding["spec"]["validationActions"]:
            continue
        scopes = [policy["spec"].get("matchConstraints") or {}, binding["spec"].get("matchResources") or {}]
        risk = f"the admission policy {meta.name(policy)} may refuse it"
        is_new = ObjectRef.of(policy) in written or ObjectRef.of(binding) in written
        for request in (*made, *(pod for pod in pods if is_new or pod.subject in written)):
            if _may_refuse(policy, scopes, request, inventory):
                report.not_checked.append(_gap(request.subject, risk, request.scope))
        selectors = [scope["namespaceSelector"] for scope in scopes if scope.get("namespaceSelector")]
        for entry in list(report.problems):
            namespace = entry.object.namespace
            is_cause = f"with binding '{meta.name(binding)}'" in " ".join((entry.message, *entry.details))
            if is_cause and any(after.selects_namespace(one, namespace) is None for one in selectors):
                report.problems.remove(entry)
                report.notes.append(entry)
                report.not_checked.append(_gap(entry.object, risk, namespace))
                undecided.add(entry.object)


def _may_refuse(policy: JSONObject, scopes: list[JSONObject], request: Request, inventory: Inventory) -> bool:
    """Whether unknown labels may select a request that the policy is not known to allow."""
    is_unknown = False
    for scope in scopes:
        try:
            if not matches_constraints(scope, request, inventory):
                return False
        except UndecidedError as doubt:
            is_unknown |= isinstance(doubt, UnknownLabelsError)
    if not is_unknown or policy["spec"].get("paramKind"):
        return is_unknown
    try:
        return Validations(policy["spec"]).violation(request, inventory) is not None
    except UndecidedError:
        return True


def _gap(ref: ObjectRef, risk: str, namespace: str) -> Unchecked:
    return Unchecked(gaps.NAMESPACE_LABELS, f"{risk}: {unknown_labels(namespace)}", ref)
