"""LoadBalancer Services on the addresses of the nodes' machines: what they ask for, and what each node grants. No I/O.

A node cannot write Services. It reports its grants on its Node, and the load balancer controller copies them into each
Service's status.
"""

from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.kinds.hostports import LOOPBACK, PORTS_ANNOTATION, Claim, parse_network
from sextant._shared.kube.kinds.node_reports import ASSIGNED_LOCALLY

PUBLISHED_PORTS_ANNOTATION: Final = "sextant.dev/published-ports"
"""``"80,443"`` on a Service serves only these of its ports on the nodes' published addresses; ``""`` serves none."""
REPORT_ANNOTATION: Final = "sextant.dev/load-balancers.v1"
"""A Node's ``NodeReport``, as JSON."""
PUBLISHED_CONDITION: Final = "sextant.dev/Published"
"""The condition of a Service that names its published addresses, and so marks them as the bundled controller's."""
ASSIGNED_CONDITION: Final = "sextant.dev/LoadBalancerAssigned"
"""True once the bundled controller has set a Service's address, and False once another has removed or replaced it."""
_SOURCE_RANGES_ANNOTATION: Final = "service.beta.kubernetes.io/load-balancer-source-ranges"


class Grant(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """What one node serves of one Service."""

    ports: tuple[str, ...] = ()
    """The ports that the Service holds there, such as ``80/TCP``."""
    no_local_endpoints: bool = False
    """Whether the Service has ``externalTrafficPolicy: Local`` and no ready endpoint on the node."""


class NodeReport(msgspec.Struct, frozen=True):
    """A node's published address, and its decision about each LoadBalancer, by ``NAMESPACE/NAME``."""

    address: str
    services: Mapping[str, Grant] = {}


def node_report(node: JSONMapping, annotation: str = REPORT_ANNOTATION) -> NodeReport | None:
    """Return a Node's report; None if it publishes nothing, or if the report is malformed."""
    text = (node["metadata"].get("annotations") or {}).get(annotation)
    try:
        report = msgspec.json.decode(text, type=NodeReport) if text else None
    except msgspec.DecodeError:
        return None
    network = parse_network(report.address) if report else None
    return report if report and network and str(network.network_address) == report.address else None


def port_name(port: int, protocol: str | None) -> str:
    """Return a port as a ``Grant`` lists it."""
    return f"{port}/{protocol or 'TCP'}"


def balancer_ingress(service: JSONMapping) -> list[JSONMapping]:
    """Return a Service's ``status.loadBalancer.ingress``."""
    return list(((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ())


def virtual_ips(service: JSONMapping) -> list[str]:
    """Return the load balancer IPs that every node translates. One with ``ipMode: Proxy`` is a machine's to answer."""
    return [entry["ip"] for entry in balancer_ingress(service) if entry.get("ip") and entry.get("ipMode") != "Proxy"]


def published_message(addresses: Iterable[str]) -> str:
    """Return the message of ``PUBLISHED_CONDITION``."""
    return f"published at {', '.join(addresses)}"


def uses_bundled_balancer(service: JSONMapping) -> bool:
    """Whether a Service is a LoadBalancer without a class, whose address no other controller has set or removed."""
    spec, addresses = service["spec"], [entry.get("ip") or "" for entry in balancer_ingress(service)]
    if spec.get("type") != "LoadBalancer" or spec.get("loadBalancerClass"):
        return False
    conditions = (service.get("status") or {}).get("conditions") or ()
    assigned = next((condition["status"] for condition in conditions if condition["type"] == ASSIGNED_CONDITION), "")
    if assigned == "False" or (assigned and not addresses):
        return False
    if addresses == [LOOPBACK]:
        return any(condition.get("reason") == ASSIGNED_LOCALLY for condition in conditions)
    return addresses in ([], [spec.get("clusterIP")]) or any(
        (condition.get("type"), condition.get("message")) == (PUBLISHED_CONDITION, published_message(addresses))
        for condition in conditions
    )


def without_bundled_balancer(status: JSONMapping) -> JSONObject:
    """Return a Service's status without addresses, and without the bundled controller's conditions."""
    return without_conditions({**status, "loadBalancer": {}}, ASSIGNED_CONDITION, PUBLISHED_CONDITION)


def without_conditions(status: JSONMapping, *types: str) -> JSONObject:
    """Return a Service's status without the conditions of these ``types``."""
    others = [condition for condition in status.get("conditions") or () if condition["type"] not in types]
    return {"loadBalancer": status.get("loadBalancer") or {}, **({"conditions": others} if others else {})}


def published_claims(service: JSONMapping, address: str) -> list[Claim]:
    """Return the claims that a LoadBalancer makes to a node's published ``address``.

    Raises:
        ValueError: the Service's annotation is malformed.

    """
    metadata, ports = service["metadata"], service["spec"].get("ports") or ()
    numbers = [str(port["port"]) for port in ports]
    annotation = (metadata.get("annotations") or {}).get(PUBLISHED_PORTS_ANNOTATION)
    chosen = _default_ports(metadata, numbers) if annotation is None else annotation.replace(",", " ").split()
    if unknown := [word for word in chosen if word not in numbers]:
        raise ValueError(f"{PUBLISHED_PORTS_ANNOTATION}: {unknown[0]!a:.32} is not a port of the Service")
    return [
        Claim(metadata["namespace"], "LoadBalancer", address, port["port"], protocol, metadata["name"])
        for port in ports
        for protocol in [port.get("protocol") or "TCP"]
        if str(port["port"]) in chosen
    ]


def _default_ports(metadata: JSONMapping, numbers: list[str]) -> list[str]:
    """Return the published ports of a Service without the annotation: all, unless an earlier release has made it.

    Those of ``sextant dev`` are meant for loopback alone, and the ingress gateway's status port is for no client.
    """
    name, annotations = metadata["name"], metadata.get("annotations") or {}
    is_of_project = "sextant.dev/project" in (metadata.get("labels") or {})
    if is_of_project and (name.endswith("-localhost") or "sextant.dev/publishes" in annotations):
        return []
    if (metadata["namespace"], name) == ("istio-system", "istio-ingressgateway") and PORTS_ANNOTATION in annotations:
        return [number for number in numbers if number in ("80", "443")]
    return numbers


def source_ranges(service: JSONMapping) -> tuple[str, ...] | None:
    """Return the IPv4 ranges of the clients that a load balancer admits, or None if it admits all.

    If the Service lists only other ranges, such as IPv6 ones, no client is admitted.
    """
    annotation = (service["metadata"].get("annotations") or {}).get(_SOURCE_RANGES_ANNOTATION, "")
    listed = service["spec"].get("loadBalancerSourceRanges") or annotation.replace(",", " ").split()
    return tuple(str(network) for text in listed if (network := parse_network(text.strip()))) if listed else None
