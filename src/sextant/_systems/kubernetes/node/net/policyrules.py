"""NetworkPolicies compiled to an nftables table. No I/O.

A selected pod has a chain per direction that drops whatever no policy allows. Replies, and traffic between a pod and
its own node, are always allowed. The rules see Service addresses after DNAT.

The bundled model server is a process of the node, but serves users' data. So policies see its ports as a pod in
kube-system that has the bridge address. Egress rules see cluster DNS likewise, since a lookup can carry data out.
"""

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from ipaddress import IPv4Network, collapse_addresses

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.firewall_mark import MARK
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._shared.kube.kinds.docker_networks import BRIDGES
from sextant._systems.kubernetes.node.dns.forward import DNS_PORT
from sextant._systems.kubernetes.node.flows.drops import recording_rule, set_declaration
from sextant._systems.kubernetes.node.pod.actions import FINAL_PHASES
from sextant._systems.kubernetes.node.pod.spec import every_container

TABLE = "inet sextant_policies"
REMOVAL = f"table {TABLE}\ndelete table {TABLE}\n"
_PROTOCOLS = {"TCP": "tcp", "UDP": "udp", "SCTP": "sctp"}
_MODEL_SERVER_LABELS = {"k8s-app": "inference"}
_DNS_LABELS = {"k8s-app": "kube-dns"}
_DNS_PORT_NAMES = {"UDP": "dns", "TCP": "dns-tcp"}
_MODEL_SERVER_PORTS = "{ 8008, 8033 }"
# By direction: the selected pod's address in a packet, the peer's, and the key of the peers in a rule.
_SIDES = {"Egress": ("saddr", "daddr", "to"), "Ingress": ("daddr", "saddr", "from")}


@dataclass(frozen=True, slots=True)
class PolicyPod:
    """The pod attributes that NetworkPolicies match. ``ports`` holds the named ports by name and protocol."""

    address: IPv4Network
    namespace: str
    node: str
    labels: Mapping[str, str]
    ports: Mapping[tuple[str, str], int]


def member_of(pod: JSONObject) -> PolicyPod | None:
    """Return a pod's policy attributes, or None if it has no IP of its own."""
    status, spec = pod.get("status") or {}, pod["spec"]
    addresses = _networks([status.get("podIP", "")])
    if not addresses or spec.get("hostNetwork") or status.get("phase") in FINAL_PHASES:
        return None
    ports = {
        (port["name"], port.get("protocol", "TCP")): int(port["containerPort"])
        for container in every_container(pod)
        for port in container.get("ports") or ()
        if port.get("name")
    }
    return PolicyPod(addresses[0], meta.namespace(pod), spec.get("nodeName", ""), meta.labels(pod), ports)


@dataclass(frozen=True, slots=True)
class Cluster:
    """The cluster state that NetworkPolicy selectors match against: all pods, and each namespace's labels by name."""

    members: Sequence[PolicyPod]
    namespaces: Mapping[str, Mapping[str, str]]

    def selected(self, peer: JSONObject, home: str) -> list[PolicyPod]:
        spaces = {home}
        if peer.get("namespaceSelector") is not None:
            selector = selector_from_label_selector(peer["namespaceSelector"])
            spaces = {name for name, labels in self.namespaces.items() if selector.matches(labels)}
        selector = selector_from_label_selector(peer.get("podSelector") or {})
        return [member for member in self.members if member.namespace in spaces and selector.matches(member.labels)]


def ruleset(
    policies: Iterable[JSONObject],
    cluster: Cluster,
    node: str,
    bridge: str,
    gateway: str = "",
    records_drops: bool = False,
    dns: str = "",
) -> str:
    """Compile NetworkPolicies to an ``nft -f`` script that atomically replaces the policy table.

    ``node`` is this node's name, ``bridge`` its pod bridge and ``gateway`` the address of that if the machine has a
    model server. If no policy selects a pod of this node, the script removes the table. With ``records_drops``,
    each pod has sets of what was dropped. ``dns`` is the address at which the node serves cluster DNS, if it does.
    """
    if gateway:
        model_server = PolicyPod(IPv4Network(gateway), "kube-system", node, _MODEL_SERVER_LABELS, {})
        cluster = replace(cluster, members=[*cluster.members, model_server])
    chains: dict[str, list[str]] = {}
    jumps: dict[str, dict[IPv4Network, list[str]]] = {way: {} for way in _SIDES}
    for number, policy in enumerate(policies):
        spec, home = policy.get("spec") or {}, meta.namespace(policy)
        own = [pod for pod in cluster.selected(spec, home) if pod.node == node]
        ways = directions_of(policy)
        for way in (way for way in _SIDES if own and way in ways):
            chains[f"{way}_policy_{number}"] = [
                f"{peers} {ports} accept".strip()
                for rule in spec.get(way.lower()) or ()
                for peers in _peers(rule, way, cluster, home)
                for ports in _ports(rule, own if way == "Ingress" else cluster.members)
            ]
            if dns and way == "Egress":
                chains[f"{way}_policy_{number}"] += _lookup_rules(spec, home, dns, cluster)
            for member in own:
                jumps[way].setdefault(member.address, []).append(f"jump {way}_policy_{number}")
    if not chains:
        return REMOVAL
    sets = ""
    for way, pods in jumps.items():
        for address, rules in pods.items():
            name = f"{way}_{address.network_address}"
            if records_drops:
                sets += set_declaration(name)
                rules.append(recording_rule(name))
            chains[name] = [*rules, "drop"]
        choices = ", ".join(f"{pod.network_address} : goto {way}_{pod.network_address}" for pod in pods)
        chains[f"{way}_all"] = [
            "ct state established,related accept",
            f'iifname "{bridge}" meta nfproto ipv6 drop',  # or link-local addresses would be a way round
            *([f"ip {_SIDES[way][0]} vmap {{ {choices} }}"] if pods else []),
        ]
        chains[f"{way}_forward"] = [
            "type filter hook forward priority 10",
            f'iifname "{BRIDGES}" oifname "{BRIDGES}" accept',  # between its containers, Docker's networks decide
            f'oifname "{BRIDGES}" ct status dnat meta mark and {MARK:#x} != 0 accept',  # a published port's client
            f"goto {way}_all",
        ]
        judged = [f"tcp dport {_MODEL_SERVER_PORTS}"] if gateway else []
        if dns and way == "Egress":
            judged.append(f"ip daddr {dns} meta l4proto {{ tcp, udp }} th dport {DNS_PORT}")
        if judged:
            ports = [f'iifname != "lo" {match} goto {way}_all' for match in judged]
            chains[f"{way}_input"] = ["type filter hook input priority 10", *ports]
    body = "".join("\n  ".join([f" chain {name} {{", *rules]) + "\n }\n" for name, rules in chains.items())
    return f"{REMOVAL}table {TABLE} {{\n{sets}{body}}}\n"


def directions_of(policy: JSONObject) -> list[str]:
    """Return a policy's ``policyTypes``, or their default."""
    spec = policy.get("spec") or {}
    return spec.get("policyTypes") or ["Ingress", *(["Egress"] if spec.get("egress") else [])]


def allows_lookups(policy: JSONObject, namespaces: Mapping[str, Mapping[str, str]]) -> bool:
    """Whether a policy's egress rules admit DNS over UDP. ``namespaces`` has each namespace's labels by name."""
    return "UDP" in _lookup_protocols(policy.get("spec") or {}, meta.namespace(policy), namespaces)


def _lookup_rules(spec: JSONObject, home: str, address: str, cluster: Cluster) -> Iterator[str]:
    """Yield the rules that admit the DNS lookups which a policy would allow to a pod of CoreDNS."""
    for protocol in _lookup_protocols(spec, home, cluster.namespaces):
        yield f"ip daddr {address} {_PROTOCOLS[protocol]} dport {DNS_PORT} accept"


def _lookup_protocols(spec: JSONObject, home: str, namespaces: Mapping[str, Mapping[str, str]]) -> Iterator[str]:
    server = PolicyPod(IPv4Network(0), "kube-system", "", _DNS_LABELS, {})  # no ipBlock selects it
    only_server = Cluster([server], namespaces)
    for rule in spec.get("egress") or ():
        selectors = [peer for peer in rule.get("to") or () if not peer.get("ipBlock")]
        if rule.get("to") and not any(only_server.selected(peer, home) for peer in selectors):
            continue
        for protocol in _DNS_PORT_NAMES:
            if not rule.get("ports") or any(_is_dns_port(entry, protocol) for entry in rule["ports"]):
                yield protocol


def _is_dns_port(entry: JSONObject, protocol: str) -> bool:
    port = entry.get("port")
    if (entry.get("protocol") or "TCP") != protocol:
        return False
    if isinstance(port, int):
        return port <= DNS_PORT <= int(entry.get("endPort") or port)
    return port in (None, _DNS_PORT_NAMES[protocol])


def _peers(rule: JSONObject, way: str, cluster: Cluster, home: str) -> Iterator[str]:
    _, side, key = _SIDES[way]
    if not rule.get(key):
        yield ""
    for peer in rule.get(key) or ():
        block = peer.get("ipBlock") or {}
        wanted = _networks([block["cidr"]]) if block else [pod.address for pod in cluster.selected(peer, home)]
        excepted = _networks(block.get("except") or ())
        if wanted:
            yield f"ip {side} {_set(wanted)}" + (f" ip {side} != {_set(excepted)}" if excepted else "")


def _ports(rule: JSONObject, targets: Sequence[PolicyPod]) -> Iterator[str]:
    if not rule.get("ports"):
        yield ""
    for entry in rule.get("ports") or ():
        name, port = entry.get("protocol") or "TCP", entry.get("port")
        if (protocol := _PROTOCOLS.get(name)) is None:
            continue
        if port is None:
            yield f"meta l4proto {protocol}"
        elif isinstance(port, int):
            if 0 < port <= (last := int(entry.get("endPort") or port)) <= 65535:
                yield f"{protocol} dport {port}" + (f"-{last}" if last > port else "")
        else:
            for number in sorted({target.ports[port, name] for target in targets if (port, name) in target.ports}):
                serving = [target.address for target in targets if target.ports.get((port, name)) == number]
                yield f"ip daddr {_set(serving)} {protocol} dport {number}"


def _networks(texts: Iterable[str]) -> list[IPv4Network]:
    """Return the valid IPv4 CIDRs; nothing else may be interpolated into a rule."""
    found = []
    for text in texts:
        with contextlib.suppress(ValueError):
            found.append(IPv4Network(text, strict=False))
    return found


def _set(networks: Iterable[IPv4Network]) -> str:
    return f"{{ {', '.join(map(str, collapse_addresses(networks)))} }}"
