"""Generates ClusterLoadAssignments (EDS): a cluster's endpoints, grouped by locality and failover priority."""

from collections import Counter
from collections.abc import Mapping
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.mesh.generate.envoy import address
from sextant._systems.mesh.generate.schema import ClusterLoadAssignment, LbEndpoint, LocalityLbEndpoints, Metadata
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.endpoints import Endpoint, endpoints_of
from sextant._systems.mesh.model.locality import NODE_LABEL, TOPOLOGY_LABELS, Locality
from sextant._systems.mesh.model.policies import mtls_mode
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.services import Port, Service, cluster_name
from sextant._systems.mesh.model.sidecar_scope import subsets_of, traffic_policy
from sextant._systems.mesh.model.workloads import Workload

_MUTUAL: Final = {"envoy.transport_socket_match": {"tlsMode": "istio"}}


def takes_mtls(world: World, service: Service, endpoint: Endpoint, port: Port) -> bool:
    if not endpoint.has_proxy or not world.all("PeerAuthentication"):
        return endpoint.has_proxy
    server = Workload(namespace=service.namespace, label_items=frozenset(endpoint.labels.items()))
    return mtls_mode(world, server, endpoint.ports.get(port.name, 0)) != "DISABLE"


def locality_setting(world: World, service: Service, policy: JSONMapping) -> JSONMapping | None:
    """Return the locality load balancing setting that applies, if any.

    Failover requires outlier detection, unless the Service's traffic distribution prefers the same zone or node.
    """
    if service.prefers_zone and "localityLbSetting" not in policy.get("loadBalancer", {}):
        return {"failoverPriority": (*TOPOLOGY_LABELS, NODE_LABEL) if service.prefers_node else TOPOLOGY_LABELS[:2]}
    setting: JSONMapping = policy.get("loadBalancer", {}).get("localityLbSetting", world.settings.locality_lb_setting)
    return (
        setting if setting.get("enabled", True) and ("distribute" in setting or "outlierDetection" in policy) else None
    )


def load_assignment(
    world: World, client: Workload, service: Service, rule: Config | None, port: Port, subset: str
) -> ClusterLoadAssignment:
    labels = subsets_of(rule)[subset].get("labels", {}).items()
    if service.is_node_local:
        labels |= {(NODE_LABEL, client.labels.get(NODE_LABEL))}
    setting = locality_setting(world, service, traffic_policy(rule, port.number, subset))
    groups: dict[tuple[tuple[int, int], Locality], dict[tuple[str, int], LbEndpoint]] = {}
    for endpoint in endpoints_of(world, service):
        if port.name in endpoint.ports and labels <= endpoint.labels.items():
            rank = (0, 0) if setting is None or "distribute" in setting else _rank(setting, client, endpoint)
            groups.setdefault((rank, endpoint.locality), {})[endpoint.address, endpoint.ports[port.name]] = {
                "endpoint": {"address": address(endpoint.address, endpoint.ports[port.name])},
                "health_status": "HEALTHY",
                "load_balancing_weight": endpoint.weight,
                "metadata": _metadata(endpoint.peer, is_mutual=takes_mtls(world, service, endpoint, port)),
            }
    ranks = sorted({rank for rank, _ in groups})
    weights = {
        key: sum(member["load_balancing_weight"] for member in members.values()) for key, members in groups.items()
    }
    shares = _shares(setting or {}, client.locality, {locality: weight for (_, locality), weight in weights.items()})
    endpoints: list[LocalityLbEndpoints] = [
        {
            "locality": {"region": locality.region, "zone": locality.zone, "sub_zone": locality.sub_zone},
            "lb_endpoints": list(groups[rank, locality].values()),
            "priority": ranks.index(rank),
            "load_balancing_weight": weights[rank, locality] if shares is None else shares[locality],
        }
        for rank, locality in sorted(groups)
        if shares is None or shares.get(locality)
    ]
    return {"cluster_name": cluster_name(service.hostname, port.number, subset), "endpoints": endpoints}


def _metadata(peer: str, *, is_mutual: bool) -> Metadata | None:
    found = {**(_MUTUAL if is_mutual else {}), **({"istio": {"workload": peer}} if peer else {})}
    return {"filter_metadata": found} if found else None


def _rank(setting: JSONMapping, client: Workload, endpoint: Endpoint) -> tuple[int, int]:
    """Return an endpoint's failover rank: by the ``failoverPriority`` labels, then by locality."""
    ours, theirs = (
        {**dict(zip(TOPOLOGY_LABELS, side.locality, strict=True)), **side.labels} for side in (client, endpoint)
    )
    wanted = [text.partition("=") for text in setting.get("failoverPriority", ())]
    by_labels = _distance([theirs.get(key) == (value or ours.get(key)) for key, _, value in wanted])
    if wanted and "failover" not in setting:
        return by_labels, 0
    distance = _distance([near == far for near, far in zip(client.locality, endpoint.locality, strict=True)])
    preferred = [
        entry.get("to") for entry in setting.get("failover", ()) if entry.get("from") == client.locality.region
    ]
    is_last_resort = distance == 3 and bool(preferred) and endpoint.locality.region not in preferred
    return by_labels, distance + is_last_resort


def _distance(agreements: list[bool]) -> int:
    return len(agreements) - [*agreements, False].index(False)


def _is_in(pattern: str, locality: Locality) -> bool:
    return all(wanted in ("*", "", part) for wanted, part in zip(pattern.split("/"), locality, strict=False))


def _shares(setting: JSONMapping, origin: Locality, weights: Mapping[Locality, int]) -> Mapping[Locality, int] | None:
    """Return the locality weights from the ``distribute`` rule for the client's locality, or None.

    Localities that match the same pattern split its share.
    """
    rule = next((entry for entry in setting.get("distribute", ()) if _is_in(entry.get("from", ""), origin)), None)
    if rule is None:
        return None
    shares = Counter[Locality]()
    for pattern, share in rule.get("to", {}).items():
        matched = {locality: weight for locality, weight in weights.items() if _is_in(pattern, locality)}
        shares.update({locality: -(-share * weight // sum(matched.values())) for locality, weight in matched.items()})
    return shares
