"""The namespace whose Ingresses alone have rules for a host, over HTTP and over TLS."""

from collections.abc import Iterator, Mapping

from sextant._systems.mesh.model.config import GATEWAY_HOSTS_KEY
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.hosts import intersection, split_scoped
from sextant._systems.mesh.model.ingress import rule_hosts, served_ingresses
from sextant._systems.mesh.model.ingress_tls import (
    is_open_to_gateway,
    recorded_lines,
    recorded_rule_owner,
    reserved_for,
    shared_hosts,
)
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.services import istio_port
from sextant._systems.mesh.model.sidecar_scope import gateway_names, hosts_of


@derived
def rule_owners(world: World) -> Mapping[str, str]:
    """Map each rule's host to the namespace on record, else that of its certificate, else that of its oldest rule."""
    found: dict[str, str] = {}
    for ingress in served_ingresses(world, ""):
        for host in set(rule_hosts(ingress)) - {"*"} - found.keys():
            found[host] = recorded_rule_owner(world, host) or reserved_for(world, host) or ingress.namespace
    return found


def rule_owners_record(world: World) -> str:
    """Return the text that records the owners: a line ``HOST NAMESPACE`` for each."""
    return "".join(f"{host} {namespace}\n" for host, namespace in sorted(rule_owners(world).items()))


def host_owner(world: World, host: str) -> str:
    """Return the namespace that has a host to itself, or "" if the rules of all namespaces are merged."""
    owner = rule_owners(world).get(host) or reserved_for(world, host)
    return "" if not owner or host in shared_hosts(world, owner) else owner


def may_serve(world: World, namespace: str, host: str) -> bool:
    """Whether a namespace's rules for a host apply. The root namespace's always do."""
    return namespace == world.settings.root_namespace or host_owner(world, host) in ("", namespace)


def may_route(world: World, namespace: str, host: str) -> bool:
    """Whether a namespace's Istio Gateways and VirtualServices apply to a host on the HTTP port of Ingresses.

    They do unless the record shows that another namespace's Ingress had the host first.
    """
    if may_serve(world, namespace, host) or (host, namespace) in _earlier_routes(world):
        return True
    if host in rule_owners(world):
        return not recorded_rule_owner(world, host)
    return is_open_to_gateway(world, namespace, host)  # only a certificate reserves it


def earlier_routes_record(world: World) -> str:
    """Return the text that records who routed a host before its owner came: a line ``HOST NAMESPACE`` for each."""
    return "".join(
        f"{host} {namespace}\n"
        for host, namespace in sorted({(host.lower(), namespace) for host, namespace in _routed_hosts(world)})
        if not may_serve(world, namespace, host) and may_route(world, namespace, host)
    )


@derived
def _earlier_routes(world: World) -> frozenset[tuple[str, str]]:
    return frozenset(recorded_lines(world, GATEWAY_HOSTS_KEY))


def _routed_hosts(world: World) -> Iterator[tuple[str, str]]:
    """Yield each host that Istio's kinds ask of the ingress gateway over plain HTTP, with the namespace that asks."""
    offered: dict[str, list[str]] = {}
    for gateway in world.all("Gateway"):
        if gateway.selector.get("istio", "ingressgateway") != "ingressgateway":
            continue
        for server in gateway.spec["servers"]:
            if istio_port(server["port"]).protocol.may_be_http:
                hosts = [split_scoped(text, "")[1] for text in server["hosts"]]
                offered.setdefault(f"{gateway.namespace}/{gateway.name}", []).extend(hosts)
                if server.get("tls", {}).get("httpsRedirect"):
                    yield from ((host, gateway.namespace) for host in hosts)
    for config in world.all("VirtualService") if offered else ():
        patterns = [host for name in gateway_names(config.spec, config.namespace) for host in offered.get(name, ())]
        admitted = (intersection(pattern, host) for pattern in patterns for host in hosts_of(world, config))
        yield from ((host, config.namespace) for host in admitted if host)
