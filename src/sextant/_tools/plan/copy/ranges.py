"""The IP families and Service ranges of the cluster that was copied."""

from ipaddress import ip_network

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import NODES, SERVICECIDRS, SERVICES
from sextant._shared.kube.kinds.ip_families import IPV4, IPV6, family_of
from sextant._shared.kube.kinds.strategies.service_families import HEADLESS, cluster_ips
from sextant._systems.kubernetes.apiserver.objects.allocators import ServiceRanges, values_of
from sextant._tools.plan.model import Snapshot
from sextant._tools.simulation.ip_families import with_families

_GENEROUS_PREFIX_LENGTHS = {IPV4: 12, IPV6: 108}


def service_ranges(snapshot: Snapshot) -> ServiceRanges:
    """Return the source's ranges of cluster IPs and node ports, or generous ones around the values in use.

    Where the default ServiceCIDR is not known, Services are taken to have the families of the nodes' pod CIDRs too.
    """
    usual = ServiceRanges()
    services = sorted(snapshot.of(SERVICES), key=lambda service: meta.key_of(service) != "default/kubernetes")
    ports = [value for service in services for value in values_of(service) if isinstance(value, int)]
    ports += (usual.first_node_port, usual.last_node_port)
    defaults = [declared for declared in snapshot.of(SERVICECIDRS) if meta.name(declared) == "kubernetes"]
    cidrs = [cidr for declared in defaults for cidr in declared["spec"]["cidrs"]]
    addresses = (address for service in services for address in cluster_ips(service["spec"]) if address != HEADLESS)
    cidrs += (f"{address}/{_GENEROUS_PREFIX_LENGTHS[family_of(address)]}" for address in addresses)
    first_of_family = {family_of(cidr): cidr for cidr in reversed(cidrs)}
    known = [ip_network(cidr, strict=False) for cidr in first_of_family.values()] or [usual.cluster_ips]
    ranges = ServiceRanges(known[0], min(ports), max(ports), secondary_cluster_ips=known[1] if known[1:] else None)
    if not defaults:
        cidrs += (cidr for node in snapshot.of(NODES) for cidr in (node.get("spec") or {}).get("podCIDRs") or ())
    return with_families(ranges, list(dict.fromkeys(map(family_of, cidrs))) or [IPV4])
