"""Lets other machines reach a pod in the host's network through its Service. No I/O.

By default such a pod has the bridge address, which the boundary closes to other machines because the cluster's own
systems listen there. Anybody may write that address into an EndpointSlice. So a way is opened only for a namespace that
runs a pod in this host's network, and only to a port that the namespace could have as a host port.
"""

from collections.abc import Callable, Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.hostports import Claim
from sextant._systems.kubernetes.node.pod.actions import FINAL_PHASES
from sextant._systems.kubernetes.node.services.model import ServicePort
from sextant._systems.kubernetes.node.services.nftables_proxier import LOCAL_PROTOCOLS


def admission_rules(
    gateway: str, ports: Iterable[ServicePort], pods: Iterable[JSONObject], is_honoured: Callable[[Claim], bool]
) -> list[str]:
    """Return the rules that precede the boundary in the input hook. ``pods`` are those that this node runs."""
    namespaces = {
        meta.namespace(pod)
        for pod in pods
        if pod["spec"].get("hostNetwork") and (pod.get("status") or {}).get("phase") not in FINAL_PHASES
    }
    rules = []
    for port in ports:
        if port.namespace not in namespaces or port.protocol.lower() not in LOCAL_PROTOCOLS:
            continue
        for endpoint in port.reachable_endpoints:
            claim = Claim(port.namespace, "hostPort", gateway, endpoint.port, port.protocol)
            if endpoint.address == gateway and endpoint.node and is_honoured(claim):
                target = f"ct status dnat ip daddr {gateway} {port.protocol.lower()} dport {endpoint.port}"
                rules += [f"{target} {entrance} accept" for entrance in _entrances(port)]
    return rules


def _entrances(port: ServicePort) -> list[str]:
    """Return a match for each way by which a connection from outside enters a Service port."""
    addresses = (*port.external_ips, *port.load_balancer_vips)
    matches = [f"ct original ip daddr {address} ct original proto-dst {port.port}" for address in addresses]
    if port.node_port:
        matches.append(f"ct original proto-dst {port.node_port}")
    return matches
