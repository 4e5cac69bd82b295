"""Generates listeners and routes for proxyless gRPC clients and servers."""

from collections.abc import Sequence

from sextant._systems.mesh.generate import tls
from sextant._systems.mesh.generate.authz import custom_filters, rbac_filters
from sextant._systems.mesh.generate.envoy import ADS, ROUTER_FILTER, address, extension, glob, typed
from sextant._systems.mesh.generate.filters import CONNECTION_MANAGER, FAULT_FILTER
from sextant._systems.mesh.generate.schema import (
    FilterChain,
    HttpConnectionManager,
    Listener,
    Route,
    RouteConfiguration,
    VirtualHost,
)
from sextant._systems.mesh.generate.virtual_service_routes import EVERY_PATH
from sextant._systems.mesh.generate.virtualhosts import routes_to, service_domains
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.policies import mtls_mode, own_ports
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.services import Service, cluster_name
from sextant._systems.mesh.model.sidecar_scope import imported_aliases, scope_of, visible_services
from sextant._systems.mesh.model.workloads import ANY_ADDRESS, LOOPBACK, Workload
from sextant._systems.mesh.xds.documents import resource
from sextant._systems.mesh.xds.resources import Resource


@derived
def proxyless_resources(world: World, workload: Workload) -> Sequence[Resource]:
    scope = scope_of(world, workload)
    targets = [target for service in visible_services(world, scope) for target in _targets(world, scope, service)]
    hosts = (ANY_ADDRESS, LOOPBACK, "[::]")
    return [
        *targets,
        *(_server(world, workload, host, port) for _, _, port in own_ports(world, workload) for host in hosts),
    ]


@derived
def _targets(world: World, scope: Workload, service: Service) -> Sequence[Resource]:
    """Return a service's API listeners. A channel to ``xds:///HOST:PORT`` requests the listener of that name."""
    found = []
    named = (service, *imported_aliases(world, scope, service))
    domains = [domain for one in named for domain in service_domains(world, scope.namespace, one)]
    for port in () if service.is_alias else service.ports:
        name = cluster_name(service.hostname, port.number)
        targets = [f"{domain}:{port.number}" for domain in domains]
        routes = [_for_grpc(route) for route in routes_to(world, scope, service, port)]
        host: VirtualHost = {"name": targets[0], "domains": [*domains, *targets], "routes": routes}
        found.append(resource("RouteConfiguration", RouteConfiguration(name=name, virtual_hosts=[host])))
        manager = typed(
            CONNECTION_MANAGER,
            **HttpConnectionManager(
                rds={"route_config_name": name, "config_source": ADS}, http_filters=[FAULT_FILTER, ROUTER_FILTER]
            ),
        )
        found += [
            resource("Listener", Listener(name=target, api_listener={"api_listener": manager})) for target in targets
        ]
    return found


def _for_grpc(route: Route) -> Route:
    """Rewrite a route to use only the fields and filters that gRPC supports."""
    match = route["match"].copy()
    if prefix := match.pop("path_separated_prefix", None):
        match["safe_regex"] = {"regex": f"{glob(prefix)}(/.*)?"}
    if action := route.get("route"):
        action["max_stream_duration"] = {"max_stream_duration": action["timeout"]}
    route.get("typed_per_filter_config", {}).pop("envoy.filters.http.cors", None)
    return route | {"match": match}


def _server(world: World, workload: Workload, host: str, port: int) -> Resource:
    routes: RouteConfiguration = {
        "name": "inbound",
        "virtual_hosts": [{"domains": ["*"], "routes": [{"match": EVERY_PATH, "non_forwarding_action": {}}]}],
    }
    filters = [*custom_filters(world, workload, is_http=True), *rbac_filters(world, workload, is_http=True)]
    guards = [one | {"name": f"{one['name']}.{index}"} for index, one in enumerate(filters)]
    chain: FilterChain = {
        "filters": [
            extension(
                CONNECTION_MANAGER, **HttpConnectionManager(route_config=routes, http_filters=[*guards, ROUTER_FILTER])
            )
        ]
    }
    if mtls_mode(world, workload, port) == "STRICT":
        chain["transport_socket"] = tls.downstream(tls.mutual(world, workload), requires_client=True)
    name = f"xds.istio.io/grpc/lds/inbound/{host}:{port}"
    return resource("Listener", Listener(name=name, address=address(host.strip("[]"), port), filter_chains=[chain]))
