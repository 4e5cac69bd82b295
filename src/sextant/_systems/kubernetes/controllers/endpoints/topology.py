"""Topology aware routing: hints that share a Service's endpoints among zones in proportion to their CPU.

Upstream counterpart: k8s.io/endpointslice/topologycache.
"""

import math
from collections import Counter
from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations, labels
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._systems.kubernetes.controllers import conditions
from sextant._systems.kubernetes.controllers.endpoints.desired import ZONE_LABEL

_MODE = "service.kubernetes.io/topology-mode"
_DEPRECATED_MODE = "service.kubernetes.io/topology-aware-hints"
_CONTROL_PLANE_LABELS = frozenset({"node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"})
_MAX_OVERLOAD = 0.2
"""By how much an endpoint's expected traffic may exceed the average."""


def is_topology_aware(service: JSONObject) -> bool:
    """Whether the Service's annotation asks for hints. It takes precedence over ``trafficDistribution``."""
    found = annotations(service)
    return found.get(_DEPRECATED_MODE, found.get(_MODE)) in ("Auto", "auto")


def zone_capacity(node: JSONObject | None) -> tuple[str, int] | None:
    """Return a node's zone and allocatable millicores, or None unless it is a ready worker."""
    if node is None or not _CONTROL_PLANE_LABELS.isdisjoint(labels(node)):
        return None
    status = node.get("status") or {}
    if not conditions.is_true(status.get("conditions"), "Ready"):
        return None
    cpu = (status.get("allocatable") or {}).get("cpu", "0")
    return labels(node).get(ZONE_LABEL, ""), Quantity.parse(cpu).milli_value()


def assign_hints(endpoints: Iterable[JSONObject], nodes: Iterable[JSONObject]) -> str:
    """Replace the hints of the endpoints of one IP family, in place.

    Returns:
        Why the endpoints were left without hints, or "" if every ready one has a zone to serve.

    """
    ready = [endpoint for endpoint in endpoints if endpoint["conditions"]["ready"]]
    for endpoint in ready:
        endpoint.pop("hints", None)
    shares = _cpu_shares(nodes)
    if len(shares) < 2:
        return "Insufficient Node information: allocatable CPU or zone not specified on one or more nodes"
    counts = f"({len(ready)} endpoints, {len(shares)} zones)"
    if len(ready) < len(shares):
        return f"Insufficient number of endpoints {counts}"
    minimum = {zone: math.ceil(share * len(ready) * (1 / (1 + _MAX_OVERLOAD))) for zone, share in shares.items()}
    if sum(minimum.values()) > len(ready):
        return (
            f"Unable to allocate minimum required endpoints to each zone without exceeding overload threshold {counts}"
        )
    if not all("zone" in endpoint for endpoint in ready):
        return "One or more endpoints do not have a zone specified"
    _distribute(ready, {zone: max(share * len(ready), minimum[zone]) for zone, share in shares.items()})
    return ""


def _cpu_shares(nodes: Iterable[JSONObject]) -> dict[str, float]:
    """Return each zone's fraction of the workers' CPU. Empty if a worker lacks a zone or CPU."""
    totals: Counter[str] = Counter()
    for zone, millicores in filter(None, map(zone_capacity, nodes)):
        if not zone or not millicores:
            return {}
        totals[zone] += millicores
    return {zone: totals[zone] / totals.total() for zone in sorted(totals)}


def _distribute(ready: list[JSONObject], desired: dict[str, float]) -> None:
    """Hint each endpoint for its own zone, then lend endpoints from zones that have too many to those with too few."""
    local: dict[str, list[JSONObject]] = {zone: [] for zone in desired}
    for endpoint in ready:
        endpoint["hints"] = {"forZones": [{"name": endpoint["zone"]}]}
        local.setdefault(endpoint["zone"], []).append(endpoint)
    surplus = {zone: len(local[zone]) - count for zone, count in desired.items()}
    while True:
        giver, receiver = max(surplus, key=surplus.__getitem__), min(surplus, key=surplus.__getitem__)
        gaps = (surplus[giver], -surplus[receiver])
        if max(gaps) < 1 or min(gaps) < 0.5:  # a move would not improve the balance
            return
        local[giver].pop()["hints"] = {"forZones": [{"name": receiver}]}
        surplus[giver] -= 1
        surplus[receiver] += 1
