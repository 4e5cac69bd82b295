"""A NetworkPolicy blocks a connection that a workload makes, its DNS lookups, or all traffic to a Service."""

import re
from collections.abc import Iterator
from dataclasses import replace
from ipaddress import ip_address, ip_network

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._shared.kube.kinds.flows import DNS_PORT, Outcome
from sextant._tools.diagnosis.apps import owners
from sextant._tools.diagnosis.calls import Call, calls, connections, is_working, network_failure
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.flows import OWN_HOSTS
from sextant._tools.diagnosis.network_errors import LOOKUP_FAILURE
from sextant._tools.diagnosis.pods import is_ready, port_number, status_of, workload
from sextant._tools.diagnosis.rules.failed_calls import FailedCall, explain_calls
from sextant._tools.diagnosis.services import (
    backend_samples,
    is_exposed,
    is_headless,
    selector_of,
    service_port,
    target_port,
)
from sextant._tools.diagnosis.snapshot import Snapshot, group
from sextant._tools.diagnosis.wording import label_text, listing

_PEERS = {"Ingress": "from", "Egress": "to"}
_DNS_SERVICES = (("openshift-dns", "dns-default", 5353), ("kube-system", "kube-dns", 53))
"""The namespace and name of a cluster's DNS Service, and the usual port of its pods."""
_PASSING_LABEL = re.compile(r"-hash$|controller-uid$|^topology\.kubernetes\.io/")
PLUGIN_POLICIES = (
    "CiliumNetworkPolicy.cilium.io",
    "CiliumClusterwideNetworkPolicy.cilium.io",
    "NetworkPolicy.crd.projectcalico.org",
    "GlobalNetworkPolicy.crd.projectcalico.org",
)
"""The policies of network plug-ins, which can allow what a NetworkPolicy does not. Their rules are not evaluated."""


def check(snapshot: Snapshot) -> Iterator[Finding]:
    evaluated = list(_evaluate(snapshot)) if snapshot.all("NetworkPolicy") else []
    explained = {ref for finding in evaluated if finding.severity != "info" for ref in finding.affected}
    yield from evaluated
    yield from (finding for finding in explain_calls(snapshot, _dropped) if explained.isdisjoint(finding.affected))


def _evaluate(snapshot: Snapshot) -> Iterator[Finding]:
    for call in snapshot.derived(calls):
        policies = policies_of(snapshot, call.pod, "Egress")
        if policies and (
            denial := _blocked_lookup(snapshot, call, policies) or _blocked_exit(snapshot, call, policies)
        ):
            yield _hedged(snapshot, denial, call.pod, "Egress")
    called = set()
    for call, servers, port in snapshot.derived(connections):
        if call.is_tentative and not network_failure(snapshot, call.pod, call.host):
            continue
        called.add(call.service)
        blocked = [check_connection(snapshot, call, server, port) for server in servers]
        if all(blocked) and blocked[0]:
            is_unused = not call.via and is_working(snapshot, call.pod)
            yield replace(blocked[0], severity="info") if is_unused else blocked[0]
    for service in snapshot.all("Service"):
        if ObjectRef.of(service) not in called and not is_headless(service):
            yield from _check_isolation(snapshot, service)


def _dropped(failed: FailedCall) -> Finding | None:
    """Report a drop that a node has seen, as at a pod's own address or at a server that could not be read."""
    direction = failed.call.flow.dropped_at if failed.call.flow else ""
    if not direction or failed.client.is_docker:
        return None
    own = failed.client if direction == "Egress" else failed.server
    policies = policies_of(own.snapshot, own.container.pod, direction) if own else []
    cause = f"a NetworkPolicy {'of the server' if direction == 'Ingress' else 'of its own'} drops its calls to {failed}"
    return failed.finding(cause, f"Allow that {direction.lower()} on that port.", *describe(policies, direction))


def _index(snapshot: Snapshot) -> dict[tuple[str, str], list[JSONObject]]:
    return group(
        ((meta.key_of(pod), direction), policy)
        for policy in snapshot.all("NetworkPolicy")
        if ObjectRef.of(policy) not in snapshot.derived(owners)  # these stand for Compose's networks
        for pod in snapshot.select_pods(
            meta.namespace(policy), selector_from_label_selector(policy["spec"].get("podSelector") or {})
        )
        for direction in policy["spec"].get("policyTypes") or ["Ingress"]
        if not pod["spec"].get("hostNetwork")
    )


def policies_of(snapshot: Snapshot, pod: JSONObject, direction: str) -> list[JSONObject]:
    """Return the policies that isolate the pod in a direction, those with rules first."""
    policies = snapshot.derived(_index).get((meta.key_of(pod), direction), [])
    return sorted(policies, key=lambda policy: not policy["spec"].get(direction.lower()))


def rules_of(policies: list[JSONObject], direction: str) -> list[JSONObject]:
    return [rule for policy in policies for rule in policy["spec"].get(direction.lower()) or ()]


def opens(rule: JSONObject, server: JSONObject, number: int, protocol: str) -> bool:
    for port in rule.get("ports") or ():
        first = port_number(server, port["port"]) if "port" in port else 0
        last = port.get("endPort") or (first if "port" in port else 65535)
        if port.get("protocol", "TCP") == protocol and first is not None and last and first <= number <= last:
            return True
    return not rule.get("ports")


def _matches(snapshot: Snapshot, peer: JSONObject, home: str, pod: JSONObject) -> bool:
    """Whether a peer of a policy in namespace ``home`` matches the pod. What is unknown is taken to match."""
    if block := peer.get("ipBlock"):
        address = status_of(pod).get("podIP", "")
        inside = [
            bool(address) and ip_address(address) in ip_network(cidr, strict=False)
            for cidr in (block["cidr"], *(block.get("except") or ()))
        ]
        return not address or (inside[0] and not any(inside[1:]))
    if peer.get("namespaceSelector") is None:
        is_inside = meta.namespace(pod) == home
    else:
        is_inside = snapshot.selects_namespace(peer["namespaceSelector"], meta.namespace(pod)) is not False
    return is_inside and selector_from_label_selector(peer.get("podSelector") or {}).matches(meta.labels(pod))


def describe(policies: list[JSONObject], direction: str) -> Iterator[Evidence]:
    for policy in policies[:3]:
        texts = []
        for rule in rules_of([policy], direction):
            peers = listing(map(peer_text, rule.get(_PEERS[direction]) or [{}]))
            ports = [f"{port.get('port', 'any')}/{port.get('protocol', 'TCP')}" for port in rule.get("ports") or ()]
            texts.append(f"{_PEERS[direction]} {peers} on {f'port {listing(ports)}' if ports else 'any port'}")
        allowed = f"{direction.lower()} only {'; '.join(texts)}" if texts else f"no {direction.lower()}"
        yield Evidence("spec", f"{ObjectRef.of(policy)} allows {allowed}", ObjectRef.of(policy))


def peer_text(peer: JSONObject) -> str:
    if "ipBlock" in peer or not peer:
        return str(peer["ipBlock"]["cidr"]) if peer else "anywhere"
    pods = f"pods {selector_from_label_selector(peer.get('podSelector') or {})}".strip()
    if peer.get("namespaceSelector") is None:
        return f"{pods} of its own namespace"
    return f"{pods} of namespaces {str(selector_from_label_selector(peer['namespaceSelector'])) or '(all)'}"


def admitting_peers(
    snapshot: Snapshot, client: JSONObject, server: JSONObject, port: JSONObject, direction: str
) -> list[JSONObject]:
    """Return the peers by which policies allow a connection in a direction. An empty peer stands for anyone."""
    own, other = (client, server) if direction == "Egress" else (server, client)
    policies = policies_of(snapshot, own, direction)
    number = target_port(server, port)
    if not policies or number is None or other["spec"].get("hostNetwork"):
        return [{}]
    found: list[JSONObject] = []
    for rule in rules_of(policies, direction):
        if opens(rule, server, number, port.get("protocol", "TCP")):
            peers = rule.get(_PEERS[direction])
            found += [peer for peer in peers if _matches(snapshot, peer, meta.namespace(own), other)] if peers else [{}]
    return found


def check_connection(snapshot: Snapshot, call: Call, server: JSONObject, port: JSONObject) -> Finding | None:
    number = target_port(server, port)
    client = call.pod
    found = []
    for direction, own, other in (("Egress", client, server), ("Ingress", server, client)):
        if admitting_peers(snapshot, client, server, port, direction):
            continue
        policies = policies_of(snapshot, own, direction)
        ref = ObjectRef.of(policies[0])
        source = workload(snapshot, client)
        service = snapshot.find(call.service) if call.service and other is server else None
        labels = selector_of(service) if service else _lasting_labels(snapshot, other)
        peer = f"pods {label_text(labels)} of namespace {meta.namespace(other)}"
        finding = Finding(
            ref,
            f"NetworkPolicy {ref.name} blocks {direction.lower()} from {source} to {call.service} on port {number}",
            f"Allow {direction.lower()} {_PEERS[direction]} {peer} on the pod's port {number}.",
            (
                *describe(policies, direction),
                *dict.fromkeys((call.evidence, *network_failure(snapshot, client, call.host))),
            ),
            (*call.affected, *filter(None, [call.service])),
        )
        found.append(_hedged(snapshot, finding, own, direction))
    return min(found, key=lambda finding: finding.severity != "error", default=None)


def _hedged(snapshot: Snapshot, finding: Finding, pod: JSONObject, direction: str) -> Finding:
    """Weaken a finding if a plug-in's policy may allow the traffic: to a note, unless a failure is logged."""
    if not (others := list(_possibly_allowing(snapshot, pod, direction))):
        return finding
    is_logged = any(one.source in ("log", "connection") for one in finding.evidence)
    cause = f"{finding.cause}, unless {listing(others, 3)} allows it"
    return replace(finding, cause=cause, severity="warning" if is_logged else "info")


def _possibly_allowing(snapshot: Snapshot, pod: JSONObject, direction: str) -> Iterator[str]:
    """Name the policies that may select the pod and have rules for ``Ingress`` or ``Egress``, and unread kinds."""
    for kind in PLUGIN_POLICIES:
        for policy in (*snapshot.in_namespace(kind, meta.namespace(pod)), *snapshot.in_namespace(kind, "")):
            specs = (policy.get("spec") or {}, *(policy.get("specs") or ()))
            if any(spec.get(direction.lower()) and _may_select(spec, pod) for spec in specs):
                yield str(ObjectRef.of(policy))
    yield from (f"an unread {gap.source}" for gap in snapshot.unreadable if gap.source in PLUGIN_POLICIES)


def _may_select(spec: JSONObject, pod: JSONObject) -> bool:
    """Whether a network plug-in's policy may select the pod.

    Only Cilium's plain labels are compared. Those that it derives itself, and Calico's expressions, are taken to match.
    """
    selector = (spec.get("endpointSelector") or {}).get("matchLabels") or {}
    wanted = {key.rpartition(":")[2]: value for key, value in selector.items()}
    plain = {key: value for key, value in wanted.items() if not key.startswith(("io.kubernetes.", "io.cilium."))}
    return "nodeSelector" not in spec and plain.items() <= meta.labels(pod).items()


def _cluster_dns(snapshot: Snapshot) -> tuple[JSONObject | None, int]:
    """Return the DNS Service, and the port of its pods, which is the one that policies see."""
    for namespace, name, usual in _DNS_SERVICES:
        if service := snapshot.get("Service", namespace, name):
            port = service_port(service, 53)
            pods = backend_samples(snapshot, service) or [{"spec": {}}]
            return service, (target_port(pods[0], port) if port else None) or usual
    is_openshift = any(kind.endswith(".openshift.io") for kind in snapshot.objects)
    return None, 5353 if is_openshift else 53


def _lasting_labels(snapshot: Snapshot, pod: JSONObject) -> dict[str, str]:
    """Return labels that the pod shares with all its replicas and successors."""
    owner = snapshot.find(workload(snapshot, pod)) or pod
    labels = (owner["spec"].get("selector") or {}).get("matchLabels") if owner["kind"] != "Job" else None
    return labels or {key: value for key, value in meta.labels(pod).items() if not _PASSING_LABEL.search(key)}


def _blocked_lookup(snapshot: Snapshot, call: Call, policies: list[JSONObject]) -> Finding | None:
    """Report that the caller's egress ``policies`` block the DNS lookup of a call."""
    dns, dns_port = snapshot.derived(_cluster_dns)
    dns_pod = {"spec": {"containers": [{"name": "dns", "ports": [{"name": "dns", "containerPort": dns_port}]}]}}
    failure = network_failure(snapshot, call.pod, call.host, LOOKUP_FAILURE)
    is_named = not call.host.rpartition(".")[2].isdecimal() and call.host != "localhost"
    is_missing = call.service and snapshot.lacks("Service", call.service.namespace, call.service.name)
    # A DNS server on the node itself, as opposed to one in pods, may be exempt from policies.
    is_evident = (failure and not is_missing) or (dns and selector_of(dns) and not call.is_tentative)
    rules = rules_of(policies, "Egress")
    leaving = [rule for rule in rules if not rule.get("to") or any(set(peer) != {"podSelector"} for peer in rule["to"])]
    is_closed = is_named and is_evident and not any(opens(rule, dns_pod, dns_port, "UDP") for rule in leaving)
    if call.flow:
        is_closed = (call.flow.port, call.flow.outcome) == (DNS_PORT, Outcome.DROPPED)
    if not is_closed:
        return None
    ref = ObjectRef.of(policies[0])
    cause = f"NetworkPolicy {ref.name} blocks the DNS lookups of {workload(snapshot, call.pod)}"
    step = f"Allow egress to the cluster's DNS on port {dns_port}, UDP and TCP."
    return Finding(ref, cause, step, (*describe(policies, "Egress"), *failure), call.affected)


def _blocked_exit(snapshot: Snapshot, call: Call, policies: list[JSONObject]) -> Finding | None:
    """Report that the caller's egress ``policies`` block a call that leaves the cluster."""
    is_external = not call.service and call.host not in OWN_HOSTS
    if call.flow:
        is_external = call.flow.dropped_at == "Egress" and not call.flow.destination
    failure = network_failure(snapshot, call.pod, call.host)
    is_failing = failure and (call.host in failure[0].text or not is_ready(call.pod))
    if not (is_external and is_failing and call.port):
        return None
    if f" on {call.host}:53: " in failure[0].text:  # the resolver of a failed lookup
        return None
    rules = rules_of(policies, "Egress")
    outside = [rule for rule in rules if not rule.get("to") or any("ipBlock" in peer for peer in rule["to"])]
    if any(opens(rule, call.pod, call.port, "TCP") for rule in outside):
        return None
    ref = ObjectRef.of(policies[0])
    cause = f"NetworkPolicy {ref.name} blocks egress from {workload(snapshot, call.pod)} to {call.host}:{call.port}"
    step = "Allow egress to that address with an ipBlock."
    return Finding(ref, cause, step, (*describe(policies, "Egress"), *failure), call.affected)


def _has_members(snapshot: Snapshot, peer: JSONObject, home: str) -> bool:
    if "ipBlock" in peer:
        return True
    if peer.get("namespaceSelector") is None:
        return bool(snapshot.select_pods(home, selector_from_label_selector(peer.get("podSelector") or {})))
    return not snapshot.has_read("Namespace") or any(
        snapshot.selects_namespace(peer["namespaceSelector"], meta.name(found)) is not False
        for found in snapshot.all("Namespace")
    )


def _check_isolation(snapshot: Snapshot, service: JSONObject) -> Iterator[Finding]:
    """Report a Service that nothing may connect to, though no client of it is known."""
    for server in backend_samples(snapshot, service)[:1]:
        policies = policies_of(snapshot, server, "Ingress")
        ports = [
            (target_port(server, port) or 0, port.get("protocol", "TCP")) for port in service["spec"].get("ports") or ()
        ]
        rules = [rule for rule in rules_of(policies, "Ingress") if any(opens(rule, server, *port) for port in ports)]
        peers = [peer for rule in rules for peer in rule.get("from") or [{"ipBlock": {}}]]
        if policies and ports and not any(_has_members(snapshot, peer, meta.namespace(server)) for peer in peers):
            ref = ObjectRef.of(policies[0])
            target = ObjectRef.of(service)
            numbers = listing(port for port, _ in ports)
            finding = Finding(
                ref,
                f"NetworkPolicy {ref.name} lets no existing pod connect to {target} on port {numbers}",
                f"Allow ingress from its clients on the pod's port {numbers}.",
                tuple(describe(policies, "Ingress")),
                (target,),
                "warning" if is_exposed(snapshot, service) and not peers else "info",
            )
            yield _hedged(snapshot, finding, server, "Ingress")
