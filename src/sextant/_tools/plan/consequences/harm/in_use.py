"""Connections in use that the change cuts, with their callers, if the cluster records flows."""

from collections.abc import Iterator
from ipaddress import ip_address, ip_network

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.flows import Flow, Peer, peer_of
from sextant._tools.diagnosis.calls import Call
from sextant._tools.diagnosis.findings import Evidence, ObjectRef
from sextant._tools.diagnosis.pods import is_live, is_ready
from sextant._tools.diagnosis.rules import network_policy
from sextant._tools.diagnosis.services import backends, selector_of, target_port
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, harm
from sextant._tools.plan.consequences.transition import owner_of

_NO_POD = "no ready pod serves it"


def check(comparison: Comparison) -> Iterator[Harm]:
    """Yield the harm to the recorded connections that the change would break.

    The messages have no counts or times, which would change a finding's ID with each run.
    """
    before = comparison.before
    after = comparison.after
    failing = {(flow.source, flow.target) for flow in comparison.flows if flow.is_current}
    in_use = {
        (flow.source.workload_key, flow.address, flow.port, flow.protocol): flow
        for flow in comparison.flows
        if not flow.outcome.is_failure and not flow.is_loopback
        if flow.open or (flow.source, flow.target) not in failing
    }
    revised = {revision.ref for revision in comparison.revisions}
    for flow in in_use.values():
        former = _pods(before, flow.source)
        callers = _pods(after, flow.source)
        obstacle = _obstacle(after, callers[0], flow) if former and callers else ""
        if not obstacle or _obstacle(before, former[0], flow):
            continue
        caller = owner_of(after, callers[0])
        doubt = "It changes too, and may no longer make this call." if caller in revised else _doubt(comparison, flow)
        target = f"{peer.service or peer.name}:{flow.port}" if (peer := flow.destination) else flow.target
        message = f"its connection to {target} is in use, and is cut: {obstacle}"
        # Whether missing pods are a problem is judged at their workload and Service, which know what was not run.
        yield harm("connection", caller, message, doubt, is_certain=not doubt and obstacle != _NO_POD)


def _doubt(comparison: Comparison, flow: Flow) -> str:
    if flow.destination is None:
        is_outside = ip_address(flow.address).is_global
        return "" if is_outside else "The address may be its node's, or that of a pod that the policy allows."
    service = ObjectRef("Service", flow.destination.namespace, flow.destination.service)
    return comparison.producer_of(service) if service.name and not comparison.after.find(service) else ""


def _pods_by_workload(state: State) -> dict[tuple[str, str, str], list[JSONObject]]:
    pods: dict[tuple[str, str, str], list[JSONObject]] = {}
    for pod in filter(is_live, state.all("Pod")):
        pods.setdefault(peer_of(pod).workload_key, []).append(pod)
    return pods


def _pods(state: State, peer: Peer) -> list[JSONObject]:
    return state.derived(_pods_by_workload).get(peer.workload_key, [])


def _obstacle(state: State, caller: JSONObject, flow: Flow) -> str:
    """Return why the call fails in this state, or ""."""
    peer = flow.destination
    if peer is None:
        return _egress_obstacle(state, caller, flow)
    port: JSONObject = {"port": flow.port, "protocol": flow.protocol}
    if not peer.service:
        return _pod_obstacle(state, caller, _pods(state, peer), port)
    service = state.get("Service", peer.namespace, peer.service)
    if not service:
        return f"the Service {peer.service} is deleted"
    matching = [one for one in service["spec"].get("ports") or () if port.items() <= one.items()]
    if not matching and service["spec"].get("type") != "ExternalName":
        return f"the Service {peer.service} no longer has this port"
    if not matching or not selector_of(service):
        return ""
    return _pod_obstacle(state, caller, backends(state, service), matching[0])


def _pod_obstacle(state: State, caller: JSONObject, servers: list[JSONObject], port: JSONObject) -> str:
    obstacle = _NO_POD
    call = Call((caller,), "", port["port"], None, Evidence("connection", "it was recorded"))
    for server in servers:
        if is_ready(server) and target_port(server, port) is not None:
            blocked = network_policy.check_connection(state, call, server, port)
            if not blocked or blocked.severity != "error":
                return ""
            obstacle = f"the NetworkPolicy {blocked.object.name} does not allow it"
    return obstacle


def _egress_obstacle(state: State, caller: JSONObject, flow: Flow) -> str:
    def contains(cidr: str) -> bool:
        return ip_address(flow.address) in ip_network(cidr, strict=False)

    policies = network_policy.policies_of(state, caller, "Egress")
    for rule in network_policy.rules_of(policies, "Egress"):
        blocks = [peer["ipBlock"] for peer in rule.get("to") or () if "ipBlock" in peer]
        is_listed = any(contains(one["cidr"]) and not any(map(contains, one.get("except") or ())) for one in blocks)
        if (is_listed or not rule.get("to")) and network_policy.opens(rule, {"spec": {}}, flow.port, flow.protocol):
            return ""
    return f"the NetworkPolicy {policies[0]['metadata']['name']} does not allow it" if policies else ""
