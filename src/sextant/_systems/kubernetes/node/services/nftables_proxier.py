"""The nftables rules for all Services. No I/O.

One map lookup sends a packet to its Service's chain, which picks a random endpoint chain that applies DNAT. Hairpin and
NodePort traffic is masqueraded; that to external IPs and load balancers only if the endpoint is on another node.
Services without endpoints reject packets instead of timing out.

Updates are incremental and atomic. Session affinity sets therefore last as long as their endpoint, even across an agent
restart.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from sextant._systems.kubernetes.node.services.model import Endpoint, ServicePort

TABLE = "sextant_services"
MASQUERADE_MARK = "0x4000"
LOCAL_PROTOCOLS = ("tcp", "udp")
MAPS = {
    "services": "map services { type ipv4_addr . inet_proto . inet_service : verdict; }",
    "node_ports": "map node_ports { type inet_proto . inet_service : verdict; }",
    "no_endpoints": "set no_endpoints { type ipv4_addr . inet_proto . inet_service; }",
}
_UNKNOWN = ("?",)
_MASQUERADE = f"meta mark set meta mark or {MASQUERADE_MARK}"


@dataclass(frozen=True, slots=True)
class Table:
    """The contents of the Service proxy's nftables table.

    Chains are lists of rules, led by the hook in a base chain; elements are keyed by map or set.

    ``is_partial`` marks a table read from the kernel, of which only chain and set names are known.
    """

    chains: Mapping[str, Sequence[str]] = field(default_factory=dict)
    sticky: Mapping[str, int] = field(default_factory=dict)
    elements: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    is_partial: bool = False


def table_of(ports: Sequence[ServicePort], *, service_cidr: str, node_name: str = "", pod_cidr: str = "") -> Table:
    """Build the nftables table that implements the given Service ports on this node, whose pods have ``pod_cidr``."""
    served = [port for port in ports if port.protocol.lower() in LOCAL_PROTOCOLS]
    chains: dict[str, Sequence[str]] = dict(_hooks(service_cidr))
    chains["refuse_input"] = _input_refusals(served)
    sticky: dict[str, int] = {}
    for port in served:
        for endpoint in port.reachable_endpoints:
            chains[_endpoint_name(port, endpoint)] = _endpoint_rules(port, endpoint)
            if port.affinity_seconds:
                sticky[_affinity_set(port, endpoint)] = port.affinity_seconds
        if port.endpoints:
            chains[_chain(port)] = _balance(port, port.endpoints)
        if not port.reachable_endpoints:
            continue
        if _cluster_chain(port) not in chains:
            chains[_cluster_chain(port)] = _balance(port, _cluster_endpoints(port))
        if port.node_port:
            chains[_entry_chain(port)] = _node_port_rules(port, node_name, pod_cidr)
        if port.external_ips or port.load_balancer_vips:
            chains |= _external_chains(port, node_name, pod_cidr)
    if rules := [rule for port in served if port.takes_other_ports for rule in _other_ports_rules(port)]:
        chains["other_ports"] = rules
        chains |= {hook: [*chains[hook], "jump other_ports"] for hook in ("prerouting", "output")}
    return Table(chains, sticky, _elements(served))


def table_from_listing(listing: Mapping[str, Any]) -> Table:
    """Parse ``nft --json --terse list table`` for a table that a previous agent left."""
    chains: dict[str, Sequence[str]] = {}
    sticky: dict[str, int] = {}
    for entry in listing.get("nftables") or ():
        if "chain" in entry:
            chains[entry["chain"]["name"]] = _UNKNOWN
        elif "set" in entry and entry["set"]["name"].startswith("sticky_"):
            sticky[entry["set"]["name"]] = int(entry["set"].get("timeout") or 0)
    return Table(chains, sticky, {}, is_partial=True)


def transaction(old: Table | None, new: Table) -> str:
    """Return the ``nft -f -`` script that turns ``old`` into ``new``; if ``old`` is None, replace the table.

    The script first drops references, then applies changes, then deletes unreferenced objects.
    """
    if old is None:
        parts = [f"table ip {TABLE}", f"delete table ip {TABLE}", f"table ip {TABLE} {{", *_declarations(new), "}"]
        return "\n".join([*parts, *_added_elements({}, new)]) + "\n"
    # a set whose time-out changes is made anew: under the same name it cannot be
    renewed = {name for name in old.sticky if name in new.sticky and old.sticky[name] != new.sticky[name]}
    changed = {name: rules for name, rules in new.chains.items() if tuple(old.chains.get(name, ())) != tuple(rules)}
    dropped = [name for name in old.chains if name not in new.chains]
    if renewed:
        return transaction(None, new)
    flushed = [name for name in (*changed, *dropped) if name in old.chains]
    parts = [f"flush chain ip {TABLE} {name}" for name in flushed]
    parts += _removed_elements(old, new)
    added_sets = {name: seconds for name, seconds in new.sticky.items() if name not in old.sticky}
    if changed or added_sets:
        known = old.chains.keys()
        parts += [f"table ip {TABLE} {{", *_declarations(Table(changed, added_sets), known), "}"]
    parts += _added_elements({} if old.is_partial else old.elements, new)
    parts += [f"delete chain ip {TABLE} {name}" for name in dropped]
    parts += [f"delete set ip {TABLE} {name}" for name in old.sticky if name not in new.sticky]
    return "\n".join(parts) + "\n" if parts else ""


def removal() -> str:
    """Return a script that deletes the table, whether or not it exists."""
    return f"table ip {TABLE}\ndelete table ip {TABLE}\n"


# ------------------------------------------------------------------------------------------------------------- the text
def _declarations(table: Table, known: Iterable[str] = ()) -> list[str]:
    """Return the nft declarations of a table's maps, sets and chains.

    Chains named in ``known`` already exist and are declared without their hook, which cannot be redeclared.
    """
    lines = [f"  {text}" for text in MAPS.values()]
    for name, seconds in table.sticky.items():
        lines.append(f"  set {name} {{ type ipv4_addr; flags dynamic,timeout; timeout {seconds}s; }}")
    for name, rules in table.chains.items():
        body = [rule for rule in rules if name not in known or not rule.startswith("type ")]
        lines += [f"  chain {name} {{", *(f"    {rule}" for rule in body), "  }"]
    return lines


def _removed_elements(old: Table, new: Table) -> list[str]:
    if old.is_partial:
        return [f"flush {'map' if kind != 'no_endpoints' else 'set'} ip {TABLE} {kind}" for kind in MAPS]
    parts = []
    for kind in MAPS:
        before, after = old.elements.get(kind, {}), new.elements.get(kind, {})
        gone = [_element(key, value) for key, value in before.items() if after.get(key) != value]
        if gone:
            parts.append(f"delete element ip {TABLE} {kind} {{ {', '.join(gone)} }}")
    return parts


def _added_elements(old: Mapping[str, Mapping[str, str]], new: Table) -> list[str]:
    parts = []
    for kind in MAPS:
        before, after = old.get(kind, {}), new.elements.get(kind, {})
        fresh = [_element(key, value) for key, value in after.items() if before.get(key) != value]
        if fresh:
            parts.append(f"add element ip {TABLE} {kind} {{ {', '.join(fresh)} }}")
    return parts


def _element(key: str, value: str) -> str:
    return f"{key} : {value}" if value else key


# ------------------------------------------------------------------------------------------------------------ the rules
def _elements(ports: Sequence[ServicePort]) -> dict[str, dict[str, str]]:
    services: dict[str, str] = {}
    node_ports: dict[str, str] = {}
    refused: dict[str, str] = {}
    for port in ports:
        for address in port.addresses:
            key = f"{address} . {_proto(port)} . {port.port}"
            if chain := _first_chain(port, address):
                services.setdefault(key, f"goto {chain}")
            else:
                refused.setdefault(key, "")
        if port.node_port and port.reachable_endpoints:
            node_ports.setdefault(f"{_proto(port)} . {port.node_port}", f"goto {_entry_chain(port)}")
    refused = {key: "" for key in refused if key not in services}
    return {"services": services, "node_ports": node_ports, "no_endpoints": refused}


def _first_chain(port: ServicePort, address: str) -> str:
    """Return the chain for the traffic to one of a Service port's addresses, or "" if it has no endpoints."""
    if address not in (*port.external_ips, *port.load_balancer_vips):
        return _chain(port) if port.endpoints else ""
    if not port.reachable_endpoints:
        return ""
    return (
        _firewall_chain(port)
        if address in port.load_balancer_vips and port.source_ranges is not None
        else _external_chain(port)
    )


def _other_ports_rules(port: ServicePort) -> list[str]:
    """Return the rules that send what no Service port has taken from a cluster IP to an endpoint's same port."""
    cluster_ips = [ip for ip in port.addresses if ip not in (*port.external_ips, *port.load_balancer_vips)]
    backends = sorted({endpoint.address for endpoint in port.endpoints})
    if not cluster_ips or not backends:
        return []
    match = f"ip daddr {cluster_ips[0]} meta l4proto {{ tcp, udp }}"
    choices = ", ".join(f"{index} : {address}" for index, address in enumerate(backends))
    return [
        f"{match} ip saddr {{ {', '.join(backends)} }} {_MASQUERADE}",
        f"{match} dnat to numgen random mod {len(backends)} map {{ {choices} }}",
    ]


def _external_chains(port: ServicePort, node_name: str, pod_cidr: str) -> dict[str, list[str]]:
    """Return the chains for a Service port's external IPs and load balancer addresses.

    An endpoint on this node sees the client's address, since its replies pass this node anyway.
    """
    endpoints = _external_endpoints(port, node_name)
    remote = {
        endpoint: f"masquerade_{_endpoint_name(port, endpoint)}" for endpoint in endpoints if endpoint.node != node_name
    }
    chains = {name: [_MASQUERADE, f"goto {_endpoint_name(port, endpoint)}"] for endpoint, name in remote.items()}
    chains[_external_chain(port)] = _short_circuits(port, pod_cidr) + _balance(port, endpoints, remote)
    if port.load_balancer_vips and port.source_ranges is not None:
        admitted = [f"ip saddr {cidr} goto {_external_chain(port)}" for cidr in port.source_ranges]
        chains[_firewall_chain(port)] = [*admitted, "drop"]
    return chains


def _node_port_rules(port: ServicePort, node_name: str, pod_cidr: str) -> list[str]:
    """Return the rules of a node port.

    Except under ``externalTrafficPolicy: Local``, the traffic is masqueraded so that replies return through this node.
    """
    if port.local_only:
        return _short_circuits(port, pod_cidr) + _balance(port, _external_endpoints(port, node_name))
    return [_MASQUERADE, f"goto {_cluster_chain(port)}"]


def _short_circuits(port: ServicePort, pod_cidr: str) -> list[str]:
    """Return the rules that exempt the node's own pods and programs from ``externalTrafficPolicy: Local``."""
    if not port.local_only:
        return []
    from_pods = [f"ip saddr {pod_cidr} goto {_cluster_chain(port)}"] if pod_cidr else []
    return [*from_pods, f"fib saddr type local {_MASQUERADE} goto {_cluster_chain(port)}"]


def _cluster_endpoints(port: ServicePort) -> Sequence[Endpoint]:
    return port.reachable_endpoints if port.cluster_endpoints is None else port.cluster_endpoints


def _external_endpoints(port: ServicePort, node_name: str) -> Sequence[Endpoint]:
    """Return the endpoints for external traffic: only this node's under ``externalTrafficPolicy: Local``."""
    if not port.local_only:
        return _cluster_endpoints(port)
    return [endpoint for endpoint in port.reachable_endpoints if endpoint.node == node_name]


def _endpoint_rules(port: ServicePort, endpoint: Endpoint) -> list[str]:
    # The host needs no masquerade to reach itself, and its servers know a local client by its port.
    rules = [f"ip saddr {endpoint.address} fib saddr type != local {_MASQUERADE}"]
    if port.affinity_seconds:
        rules.append(f"update @{_affinity_set(port, endpoint)} {{ ip saddr }}")
    rules.append(f"meta l4proto {_proto(port)} dnat to {endpoint.address}:{endpoint.port}")
    return rules


def _balance(port: ServicePort, endpoints: Sequence[Endpoint], via: Mapping[Endpoint, str] | None = None) -> list[str]:
    """Return the rules that choose an endpoint's chain. ``via`` names the chains that precede some of them."""
    if not endpoints:
        return ["drop"]
    targets = [(via or {}).get(endpoint) or _endpoint_name(port, endpoint) for endpoint in endpoints]
    sticky = [
        f"ip saddr @{_affinity_set(port, endpoint)} goto {target}"
        for endpoint, target in zip(endpoints, targets, strict=True)
        if port.affinity_seconds
    ]
    choices = ", ".join(f"{i} : goto {target}" for i, target in enumerate(targets))
    return [*sticky, f"numgen random mod {len(endpoints)} vmap {{ {choices} }}"]


def _hooks(service_cidr: str) -> dict[str, list[str]]:
    jump = ["ip daddr . meta l4proto . th dport vmap @services"]
    enter = ["fib daddr type local ip daddr != 127.0.0.0/8 meta l4proto . th dport vmap @node_ports"]
    refuse = [
        "meta l4proto tcp ip daddr . meta l4proto . th dport @no_endpoints reject with tcp reset",
        "ip daddr . meta l4proto . th dport @no_endpoints reject",
    ]
    # a tunnel's outer packet inherits the mark, and would be masqueraded too
    unmark = f"meta mark set meta mark xor {MASQUERADE_MARK}"
    masquerade = [f"meta mark & {MASQUERADE_MARK} == {MASQUERADE_MARK} {unmark} masquerade fully-random"]
    unknown = [f"ct state new ip daddr {service_cidr} reject with icmp type host-unreachable"]
    return {
        "prerouting": [_hook("nat", "prerouting", -100), *jump, *enter],
        "output": [_hook("nat", "output", -100), *jump, *enter],
        "postrouting": [_hook("nat", "postrouting", 100), *masquerade],
        "refuse_forward": [_hook("filter", "forward", 0), *refuse, *unknown],
        "refuse_output": [_hook("filter", "output", 0), *refuse],
    }


def _input_refusals(ports: Sequence[ServicePort]) -> list[str]:
    """Return the chain that keeps the clients of a Service without endpoints from local listeners on its port."""
    matches = ["ip daddr . meta l4proto . th dport @no_endpoints"]
    unserved = {
        f"{_proto(port)} . {port.node_port}" for port in ports if port.node_port and not port.reachable_endpoints
    }
    if unserved:
        matches.append(f"ip daddr != 127.0.0.0/8 meta l4proto . th dport {{ {', '.join(sorted(unserved))} }}")
    rules = [_hook("filter", "input", 0), "ct state != new accept"]
    for match in matches:
        rules += [f"meta l4proto tcp {match} reject with tcp reset", f"{match} reject"]
    return rules


def _hook(kind: str, hook: str, priority: int) -> str:
    return f"type {kind} hook {hook} priority {priority}; policy accept;"


def _proto(port: ServicePort) -> str:
    return port.protocol.lower()


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:12]


def _chain(port: ServicePort) -> str:
    return f"service_{_hash(port.key)}"


def _cluster_chain(port: ServicePort) -> str:
    """Return the chain of the traffic policy ``Cluster``: the cluster IP's, if that has the same endpoints."""
    return _chain(port) if _cluster_endpoints(port) == port.endpoints else f"cluster_{_hash(port.key)}"


def _entry_chain(port: ServicePort) -> str:
    return f"entry_{_hash(port.key)}"


def _external_chain(port: ServicePort) -> str:
    return f"external_{_hash(port.key)}"


def _firewall_chain(port: ServicePort) -> str:
    return f"firewall_{_hash(port.key)}"


def _endpoint_name(port: ServicePort, endpoint: Endpoint) -> str:
    return f"endpoint_{_hash(f'{port.key}/{endpoint.address}:{endpoint.port}')}"


def _affinity_set(port: ServicePort, endpoint: Endpoint) -> str:
    return f"sticky_{_hash(f'{port.key}/{endpoint.address}:{endpoint.port}')}"
