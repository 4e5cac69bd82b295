"""The DNS proxy: a sidecar's listener that resolves the hosts of ServiceEntries.

Envoy's DNS filter distorts what it forwards: it drops SRV and TXT records, replaces TTLs, and reports a name without
an IPv6 address as missing. So it forwards nothing. ``inject/dns.py`` sends on what it does not know.
"""

from collections.abc import Sequence
from typing import Final

from sextant._systems.mesh.generate.envoy import address, typed_struct
from sextant._systems.mesh.generate.schema import Listener
from sextant._systems.mesh.model.auto_addresses import auto_address
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.hosts import intersection
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.service_registry import services_named
from sextant._systems.mesh.model.sidecar_scope import visible_services
from sextant._systems.mesh.model.workloads import ANY_ADDRESS, LOOPBACK, Workload
from sextant._systems.mesh.xds.documents import resource
from sextant._systems.mesh.xds.resources import Resource

DNS_PORT: Final = 15053
MAX_HOST_LENGTH: Final = 127
_TTL: Final = "30s"


def _is_left_to_cluster(world: World, scope: Workload, host: str) -> bool:
    """Whether a host is a Service's name or a wildcard that may match one. As in Istio, no ServiceEntry takes those."""
    if host.startswith("*"):
        return intersection(host, f"*.svc.{world.domain}") is not None
    return any(service.source.kind != "ServiceEntry" for service in services_named(world, host, scope.namespace))


@derived
def dns_listeners(world: World, scope: Workload) -> Sequence[Resource]:
    if not scope.captures_dns:
        return ()
    table: dict[str, list[str]] = {}
    for service in visible_services(world, scope):
        if not _is_left_to_cluster(world, scope, service.hostname):
            given = [*service.addresses, auto_address(world, service)]
            if hosts := [
                host for host in given if host not in ("", ANY_ADDRESS) and "/" not in host and ":" not in host
            ]:
                table.setdefault(service.hostname, []).extend(hosts)
    domains = [
        {
            "name": host,
            # musl takes a name for missing if the filter says so of its IPv6 address
            "endpoint": {"address_list": {"address": sorted({*hosts, *(f"::ffff:{one}" for one in hosts)})}},
            "answer_ttl": _TTL,
        }
        for host, hosts in sorted(table.items())
    ]
    server = {"inline_dns_table": {"virtual_domains": domains}}
    config = typed_struct(
        "filters.udp.dns_filter.v3.DnsFilterConfig", stat_prefix="mesh", server_config=server, case_insensitive=True
    )
    listener: Listener = {
        "name": "dns",
        "address": {"socket_address": address(LOOPBACK, DNS_PORT)["socket_address"] | {"protocol": "UDP"}},
        "listener_filters": [{"name": "envoy.filters.udp.dns_filter", "typed_config": config}],
    }
    return [resource("Listener", listener)]
