"""Marks the packets for the cluster's own ports, which the host's firewall then accepts from containers. No I/O."""

from collections import defaultdict
from collections.abc import Collection, Iterable
from ipaddress import IPv4Network

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.firewall_mark import ADMIT, MARKING_HOOK
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.hostports import OTLP_PORTS, declared_host_ports
from sextant._systems.kubernetes.node.dns.forward import DNS_PORT
from sextant._systems.kubernetes.node.net.tunnel import LINK
from sextant._systems.kubernetes.node.pod.actions import FINAL_PHASES
from sextant._systems.kubernetes.node.services.model import ServicePort
from sextant._systems.kubernetes.node.services.nftables_proxier import LOCAL_PROTOCOLS

_XDS_PORT = 15012


def own_ports_chain(
    gateway: str,
    machine_ports: Collection[int],
    services: Iterable[ServicePort],
    pods: Iterable[JSONObject],
    pod_ranges: Iterable[IPv4Network],
) -> list[str]:
    """Return the chain that admits the ports which belong to the cluster.

    Those are the systems' at the bridge address ``gateway``, the TCP ``machine_ports`` at any address, the endpoints
    that ``services`` have on this host, and the ports that this node's ``pods`` declare in the host's network. Other
    nodes, which have the first addresses of ``pod_ranges``, also reach a webhook on any port of the bridge address.
    """
    at_gateway = defaultdict[str, set[int]](set, tcp={DNS_PORT, _XDS_PORT, *OTLP_PORTS}, udp={DNS_PORT})
    anywhere = defaultdict[str, set[int]](set, tcp=set(machine_ports))
    for service in services:  # another node has translated its pods' calls already
        at_gateway[service.protocol.lower()].update(
            endpoint.port for endpoint in service.reachable_endpoints if endpoint.address == gateway
        )
    for pod in pods:
        if pod["spec"].get("hostNetwork") and (pod.get("status") or {}).get("phase") not in FINAL_PHASES:
            for claim in declared_host_ports(meta.namespace(pod), pod["spec"]):
                anywhere[claim.protocol.lower()].add(claim.port)
    rules = [f"{MARKING_HOOK}; policy accept;", 'iifname "lo" accept']
    for protocol in LOCAL_PROTOCOLS:
        rules.append(f"ip daddr {gateway} {protocol} dport {_set(at_gateway[protocol])} {ADMIT}")
        if anywhere[protocol]:
            rules.append(f"{protocol} dport {_set(anywhere[protocol])} {ADMIT}")
    if nodes := {network.network_address + 1 for network in pod_ranges}:
        rules.append(f'iifname "{LINK}" ip saddr {_set(nodes)} ip daddr {gateway} {ADMIT}')
    return rules


def _set(elements: Iterable[object]) -> str:
    return f"{{ {', '.join(sorted(map(str, elements)))} }}"
