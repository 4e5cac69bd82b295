"""Connections that NetworkPolicies no longer allow, even if no variable or command names them."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.calls import connections
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.pods import replica_groups, workload
from sextant._tools.diagnosis.rules import network_policy
from sextant._tools.diagnosis.services import backend_samples, target_port
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, harm
from sextant._tools.plan.consequences.harm.diagnosed import from_finding

_ANYWHERE = "anywhere"
_ANY_PORT = "any port"


def check(comparison: Comparison) -> Iterator[Harm]:
    if comparison.after.all("NetworkPolicy"):
        yield from comparison.newly(_blocked_in_free_text)
        yield from _narrowed_ingress(comparison.before, comparison.after)
        yield from _narrowed_egress(comparison.before, comparison.after)


def _blocked_in_free_text(state: State) -> Iterator[Harm]:
    for call, servers, port in state.derived(connections):
        blocked = [network_policy.check_connection(state, call, one, port) for one in servers if call.is_tentative]
        if blocked and blocked[0] and all(blocked):
            yield from_finding("connection", blocked[0])


def _peers(rule: JSONObject, field: str) -> set[str]:
    return set(map(network_policy.peer_text, rule.get(field) or [{}]))


def _sources(state: State, server: JSONObject, port: JSONObject) -> set[str]:
    """Return the peers that may connect to a Service's port."""
    policies = network_policy.policies_of(state, server, "Ingress")
    number = target_port(server, port)
    if not policies or number is None:
        return {_ANYWHERE}
    rules = network_policy.rules_of(policies, "Ingress")
    opening = (rule for rule in rules if network_policy.opens(rule, server, number, port.get("protocol", "TCP")))
    return {peer for rule in opening for peer in _peers(rule, "from")}


def _narrowed_ingress(before: State, after: State) -> Iterator[Harm]:
    for service in after.all("Service"):
        ref = ObjectRef.of(service)
        old = before.find(ref)
        if not old or not backend_samples(before, old) or not backend_samples(after, service):
            continue
        former = backend_samples(before, old)[0]
        server = backend_samples(after, service)[0]
        old_ports = {key: port for port in old["spec"].get("ports") or () for key in (port.get("name"), port["port"])}
        losses = []
        for port in service["spec"].get("ports") or ():
            old_port = old_ports.get(port["port"]) or old_ports.get(port.get("name"))
            had = _sources(before, former, old_port) if old_port else set()
            has = _sources(after, server, port)
            if _ANYWHERE not in has and had - has:
                peers = (
                    "clients that no NetworkPolicy lists" if has and _ANYWHERE in had else listing(sorted(had - has))
                )
                losses.append((peers, target_port(server, port)))
        for peers, ports in group(losses).items():
            message = f"its pods no longer accept connections from {peers} on port {listing(ports)}"
            yield harm("connection", ref, message, *_evidence(after, server, "Ingress"))


def _destinations(state: State, pod: JSONObject) -> set[tuple[str, str]]:
    policies = network_policy.policies_of(state, pod, "Egress")
    return {
        (peer, f"port {port['port']}/{port.get('protocol', 'TCP')}" if "port" in port else _ANY_PORT)
        for rule in (network_policy.rules_of(policies, "Egress") if policies else [{}])
        for peer in _peers(rule, "to")
        for port in rule.get("ports") or [{}]
    }


def _narrowed_egress(before: State, after: State) -> Iterator[Harm]:
    former = {workload(before, pods[0]): pods[0] for pods in before.derived(replica_groups)}
    losses = []
    for pod, *_ in after.derived(replica_groups):
        ref = workload(after, pod)
        has = _destinations(after, pod)
        lost = [
            (peer, port)
            for peer, port in sorted(_destinations(before, former[ref]) if ref in former else ())
            if has.isdisjoint((one, other) for one in (peer, _ANYWHERE) for other in (port, _ANY_PORT))
        ]
        if lost:
            policy = ObjectRef.of(network_policy.policies_of(after, pod, "Egress")[0])
            losses.append(((policy, tuple(lost), _evidence(after, pod, "Egress")), ref))
    for (policy, paths, evidence), clients in group(losses).items():
        was_free = paths == ((_ANYWHERE, _ANY_PORT),)
        named = listing(f"{peer} on {port}" for peer, port in paths)
        loss = "may now connect only to what is allowed" if was_free else f"may no longer connect to {named}"
        yield harm("connection", policy, f"{listing(sorted(clients))} {loss}", *evidence)


def _evidence(state: State, pod: JSONObject, direction: str) -> tuple[str, ...]:
    policies = network_policy.policies_of(state, pod, direction)
    return tuple(one.text for one in network_policy.describe(policies, direction))
