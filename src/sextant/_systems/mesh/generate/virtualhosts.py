"""A sidecar's route configurations: one for each port, with a virtual host for each service."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, cast

from google.protobuf.message import Message

from sextant._systems.mesh.gatewayapi.attachment import service_routes
from sextant._systems.mesh.generate.envoy import BLACK_HOLE, PASSTHROUGH
from sextant._systems.mesh.generate.httproutes import HTTP_KINDS, ranked_routes
from sextant._systems.mesh.generate.schema import Route
from sextant._systems.mesh.generate.schema import VirtualHost as EnvoyVirtualHost
from sextant._systems.mesh.generate.virtual_service_routes import (
    EVERY_PATH,
    RouteContext,
    default_route,
    http_routes,
    route_configuration,
)
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.hosts import covers
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.services import Port, Service, cluster_name
from sextant._systems.mesh.model.sidecar_scope import (
    MESH_GATEWAY,
    allows_any,
    hosts_of,
    imported_aliases,
    imports,
    services_for,
    sidecar_spec,
    virtual_services,
    virtual_services_for,
    visible_services,
)
from sextant._systems.mesh.model.workloads import Workload
from sextant._systems.mesh.xds.documents import document_of, message, resource
from sextant._systems.mesh.xds.resources import Resource

HTTP_PROXY: Final = "http_proxy"
type VirtualHost = tuple[Sequence[str], Message]
"""A virtual host's domains, and its encoded protobuf message."""


def unknown_destination(world: World, scope: Workload) -> str:
    """Return the cluster for destinations outside the service registry."""
    if not allows_any(world, scope):
        return BLACK_HOLE
    egress = sidecar_spec(world, scope).get("outboundTrafficPolicy", {}).get("egressProxy")
    return RouteContext(world, scope, 0).cluster(egress, scope.namespace) if egress else PASSTHROUGH


def service_domains(world: World, namespace: str, service: Service) -> list[str]:
    """Return a service's virtual host domains: its DNS names as seen from ``namespace``, and its addresses."""
    names = [service.hostname]
    short = service.hostname.removesuffix(f".svc.{world.domain}")
    if short != service.hostname and not short.startswith("*"):
        names += [f"{service.hostname}.", short.removesuffix(f".{namespace}"), f"{short}.svc", short]
    if service.is_headless:
        names += [f"*.{name}" for name in names]
    addresses = (f"[{address}]" if ":" in address else address for address in service.addresses if "/" not in address)
    return list(dict.fromkeys((*names, *addresses)))


def routes_to(world: World, scope: Workload, service: Service, port: Port) -> list[Route]:
    """Return the routes of a service's port. An alias has only those that are written for it."""
    context = RouteContext(world, scope, port.number)
    if attached := service_routes(world, scope.namespace, service, port, HTTP_KINDS):
        return ranked_routes(context, attached)
    found = (http_routes(context, config) for config in virtual_services_for(world, scope, service.hostname, "http"))
    routes = next(filter(None, found), [])
    return (
        routes if routes or service.is_alias else [default_route(context, cluster_name(service.hostname, port.number))]
    )


def _host(hostname: str, port: int, domains: Sequence[str], routes: list[Route], *, with_port: bool) -> VirtualHost:
    if with_port:
        domains = [*(f"{domain}:{port}" for domain in domains), *(domains if port == 80 else ())]
    document: EnvoyVirtualHost = {
        "name": f"{hostname}:{port}",
        "domains": domains,
        "routes": routes,
        "include_request_attempt_count": True,
    }
    return domains, message("VirtualHost", document)


@derived
def _service_hosts(world: World, scope: Workload, service: Service, with_port: bool) -> Mapping[int, VirtualHost]:
    named = (service, *imported_aliases(world, scope, service))
    domains = list(dict.fromkeys(domain for one in named for domain in service_domains(world, scope.namespace, one)))
    return {
        port.number: _host(service.hostname, port.number, domains, routes, with_port=with_port)
        for port in service.ports
        if port.protocol.may_be_http and imports(world, scope, service.namespace, service.hostname, port.number)
        if (routes := routes_to(world, scope, service, port))
    }


@derived
def _serviceless_hosts(world: World, scope: Workload, with_port: bool) -> Sequence[tuple[int, VirtualHost]]:
    """Return (port, virtual host) pairs for VirtualService hosts that are not in the service registry.

    They are served on port 80 and on the ports of the VirtualService's other hosts. As in Istio, a service counts as
    unknown on a port that it lacks, or on which the proxy's Sidecar resource does not import it.
    """
    found = []
    for config in virtual_services(world, scope, MESH_GATEWAY):
        services = {host: _covered(world, scope, host) for host in hosts_of(world, config)}
        ports = {
            host: [
                port
                for service in found_for_host
                for port in service.ports
                if imports(world, scope, service.namespace, service.hostname, port.number)
            ]
            for host, found_for_host in services.items()
        }
        for port in sorted({80, *(one.number for own in ports.values() for one in own if one.protocol.may_be_http)}):
            hosts = [host for host, own in ports.items() if all(one.number != port for one in own)]
            if hosts and (routes := http_routes(RouteContext(world, scope, port), config)):
                found += [(port, _host(host, port, [host], routes, with_port=with_port)) for host in hosts]
    return found


def _covered(world: World, scope: Workload, host: str) -> Sequence[Service]:
    if host.startswith("*"):
        return [service for service in visible_services(world, scope) if covers(host, service.hostname)]
    return services_for(world, scope, host)


@derived
def hosts_by_port(world: World, scope: Workload, with_port: bool) -> Mapping[int, Sequence[VirtualHost]]:
    found: dict[int, list[VirtualHost]] = {}
    # routes that are written for an alias take its names from its target
    for service in sorted(visible_services(world, scope), key=lambda service: not service.is_alias):
        for port, host in _service_hosts(world, scope, service, with_port).items():
            found.setdefault(port, []).append(host)
    for port, host in _serviceless_hosts(world, scope, with_port):
        found.setdefault(port, []).append(host)
    return found


@derived
def _hosts(world: World, scope: Workload, name: str) -> Sequence[VirtualHost]:
    if name == HTTP_PROXY:
        return [host for hosts in hosts_by_port(world, scope, True).values() for host in hosts]
    return hosts_by_port(world, scope, False).get(int(name), ())


def _without_overlaps(hosts: Sequence[VirtualHost]) -> Iterator[Message | EnvoyVirtualHost]:
    """Deduplicate domains, as Envoy rejects duplicates. A full name goes before a short one, else the first wins."""
    owners: dict[str, Message | None] = {"*": None}
    for domains, host in hosts:
        owners.setdefault(domains[0], host)
        if domains[0].removesuffix(":80") in domains:
            owners.setdefault(domains[0].removesuffix(":80"), host)
    for domains, host in hosts:
        left = [domain for domain in domains if owners.setdefault(domain, host) is host]
        if len(left) == len(domains):
            yield host
        elif left:
            yield cast("EnvoyVirtualHost", document_of(host)) | {"domains": left}


@derived
def sidecar_routes(world: World, scope: Workload, name: str) -> Resource:
    """Build a sidecar's route configuration (RDS) by name.

    The name is ``PORT``, ``http_proxy``, or ``HOST:PORT`` for the listener of a single service.
    """
    hostname, _, number = name.rpartition(":")
    if hostname:
        ports = (
            (service, port) for service in services_for(world, scope, hostname) if (port := service.port(int(number)))
        )
        only: list[EnvoyVirtualHost] = [
            {"name": name, "domains": ["*"], "routes": routes_to(world, scope, *pair)} for pair in ports
        ]
        return resource("RouteConfiguration", route_configuration(name, only[:1]))
    cluster = unknown_destination(world, scope)
    last: Route = {"name": "allow_any", "route": {"cluster": cluster, "timeout": "0s"}}
    if cluster == BLACK_HOLE:
        last = {"name": "block_all", "direct_response": {"status": 502}}
    others: EnvoyVirtualHost = {"name": last["name"], "domains": ["*"], "routes": [last | {"match": EVERY_PATH}]}
    hosts: list[EnvoyVirtualHost | Message] = [*_without_overlaps(_hosts(world, scope, name)), others]
    return resource("RouteConfiguration", route_configuration(name, hosts, ignores_port=name != HTTP_PROXY))
