"""A sidecar's outbound listeners.

Captured connections arrive at ``virtualOutbound``, which hands each to the listener of its original destination.
Without capture, listeners bind on loopback.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from sextant._systems.mesh.gatewayapi.attachment import service_routes
from sextant._systems.mesh.generate.envoy import (
    BLACK_HOLE,
    HTTP_INSPECTOR,
    INBOUND_PORT,
    OUTBOUND_PORT,
    PLAIN_HTTP,
    TLS_INSPECTOR,
    address,
)
from sextant._systems.mesh.generate.filters import Forwarding, distinct, http_manager, tcp_chain
from sextant._systems.mesh.generate.httproutes import forwarding
from sextant._systems.mesh.generate.schema import FilterChain, Listener
from sextant._systems.mesh.generate.virtual_service_routes import RouteContext, forwardings
from sextant._systems.mesh.generate.virtualhosts import (
    HTTP_PROXY,
    hosts_by_port,
    service_domains,
    sidecar_routes,
    unknown_destination,
)
from sextant._systems.mesh.model.auto_addresses import auto_address
from sextant._systems.mesh.model.endpoints import endpoints_of
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.services import Port, Protocol, Service, cluster_name, istio_port
from sextant._systems.mesh.model.sidecar_scope import (
    egress_listener_on,
    imported_aliases,
    imports,
    sidecar_spec,
    virtual_services_for,
    visible_services,
)
from sextant._systems.mesh.model.workloads import ANY_ADDRESS, LOOPBACK, Workload
from sextant._systems.mesh.xds.documents import resource
from sextant._systems.mesh.xds.resources import Resource


class _Socket(NamedTuple):
    host: str
    port: int
    is_bound: bool = False


type _Claim = tuple[_Socket, str | Forwarding]
"""An outbound listen address with its handler: the name of an HTTP route configuration, or a TCP route."""


@derived
def outbound_listeners(world: World, scope: Workload) -> Sequence[Resource]:
    uses: dict[_Socket, dict[str | Forwarding, None]] = {
        proxy: {HTTP_PROXY: None} for proxy in _http_proxies(world, scope)
    }
    for service in visible_services(world, scope):
        for socket, use in _claims(world, scope, service):
            uses.setdefault(socket, {})[use] = None
    listeners = [_listener(world, scope, socket, tuple(found)) for socket, found in uses.items()]
    return [*listeners, _virtual_outbound(world, scope)] if scope.captures else listeners


@derived
def outbound_routes(world: World, scope: Workload) -> Sequence[Resource]:
    names = {need.name for listener in outbound_listeners(world, scope) for need in listener.needs}
    return [
        sidecar_routes(world, scope, name) for name in sorted(names.union(map(str, hosts_by_port(world, scope, False))))
    ]


def _http_proxies(world: World, scope: Workload) -> Iterator[_Socket]:
    if port := scope.http_proxy_port or world.settings.proxy_http_port:
        yield _Socket(LOOPBACK, port, is_bound=True)
    for egress_listener in sidecar_spec(world, scope).get("egress", ()):
        if egress_listener.get("port", {}).get("protocol", "").upper() == "HTTP_PROXY":
            yield _Socket(egress_listener.get("bind", LOOPBACK), egress_listener["port"]["number"], is_bound=True)


def _sockets(world: World, scope: Workload, service: Service, port: Port) -> list[_Socket]:
    egress = egress_listener_on(world, scope, port.number)
    is_bound = egress.get("captureMode") == "NONE" or not scope.captures
    if egress and (is_bound or "bind" in egress):
        return [_Socket(egress.get("bind", LOOPBACK), port.number, is_bound)]
    if not scope.captures:
        return [] if scope.http_proxy_port else [_Socket(LOOPBACK, port.number, is_bound=True)]
    hosts: Sequence[str] = [ANY_ADDRESS]
    if port.protocol.may_be_tcp and service.is_headless:
        hosts = [endpoint.address for endpoint in endpoints_of(world, service)]
    elif port.protocol.may_be_tcp and service.addresses:
        hosts = [ANY_ADDRESS if "/" in address else address for address in service.addresses]
    elif port.protocol.may_be_tcp and scope.captures_dns and (automatic := auto_address(world, service)):
        # server names tell hosts apart even if the application did not ask the DNS proxy
        hosts = [automatic, ANY_ADDRESS] if port.protocol is Protocol.TLS else [automatic]
    return [
        _Socket(host, port.number)
        for host in hosts
        if host != ANY_ADDRESS or port.number not in (OUTBOUND_PORT, INBOUND_PORT)
    ]


def _ports(world: World, scope: Workload, service: Service) -> Iterator[Port]:
    """Yield the ports of a service that get listeners. An egress listener's protocol overrides the service's."""
    for port in () if service.is_alias else service.ports:
        if imports(world, scope, service.namespace, service.hostname, port.number):
            declared = egress_listener_on(world, scope, port.number).get("port", {})
            is_overridden = declared.get("protocol") and port.protocol is not Protocol.UDP
            yield port._replace(protocol=istio_port(declared).protocol) if is_overridden else port


def _server_names(world: World, scope: Workload, service: Service) -> tuple[str, ...]:
    aliases = imported_aliases(world, scope, service)
    names = (name for alias in aliases for name in service_domains(world, scope.namespace, alias))
    return service.hostname, *(name for name in names if not name.endswith("."))


@derived
def _claims(world: World, scope: Workload, service: Service) -> Sequence[_Claim]:
    found: list[_Claim] = []
    for port in _ports(world, scope, service):
        for socket in _sockets(world, scope, service, port):
            is_shared = socket.is_bound or socket.host == ANY_ADDRESS
            if port.protocol.may_be_http:
                found.append(
                    (
                        socket,
                        str(port.number)
                        if is_shared or not port.protocol.may_be_tcp
                        else f"{service.hostname}:{port.number}",
                    )
                )
            if port.protocol.may_be_tcp:
                subnets = tuple(
                    address for address in service.addresses if "/" in address and socket.host == ANY_ADDRESS
                )
                by_name = port.protocol is Protocol.TLS and is_shared and (subnets or not service.addresses)
                for route in _forwardings(world, scope, service, port):
                    names = route.server_names or (_server_names(world, scope, service) if by_name else ())
                    found.append((socket, route._replace(subnets=route.subnets or subnets, server_names=names)))
    return found


def _forwardings(world: World, scope: Workload, service: Service, port: Port) -> Iterator[Forwarding]:
    for route in service_routes(world, scope.namespace, service, port, ("TLSRoute", "TCPRoute")):
        yield forwarding(world, route, route.spec.get("hostnames", ()))
    context, section = RouteContext(world, scope, port.number), "tls" if port.protocol is Protocol.TLS else "tcp"
    configs = virtual_services_for(world, scope, service.hostname, section)
    routes = [route for config in configs for route in forwardings(context, config, section)]
    yield from routes
    if routes and section == "tls":
        return  # as in Istio, server names that no rule lists do not reach the service
    yield Forwarding(((cluster_name(service.hostname, port.number), 1),))


def _chain_to(world: World, scope: Workload, cluster: str, name: str) -> FilterChain:
    return tcp_chain(world, scope, Forwarding(((cluster, 1),))) | {"name": name}


@derived
def _listener(world: World, scope: Workload, socket: _Socket, uses: tuple[str | Forwarding, ...]) -> Resource:
    name = f"{socket.host}_{socket.port}"
    chains = list(distinct(tcp_chain(world, scope, use) for use in uses if isinstance(use, Forwarding)))
    inspectors = [TLS_INSPECTOR] if any("server_names" in chain["filter_chain_match"] for chain in chains) else []
    general = next((chain for chain in chains if not chain["filter_chain_match"]), None)
    default = (
        None
        if socket.is_bound or general
        else _chain_to(world, scope, unknown_destination(world, scope), "PassthroughFilterChain")
    )
    if routes := next((use for use in uses if isinstance(use, str)), None):
        http: FilterChain = {"filters": [http_manager(world, scope, f"outbound_{name}", routes)]}
        if chains or default:
            http["filter_chain_match"] = {"transport_protocol": "raw_buffer", "application_protocols": PLAIN_HTTP}
            inspectors.append(HTTP_INSPECTOR)
        # Envoy does not go back to a less specific chain when plain text turns out not to be HTTP
        chains, default = [http, *(chain for chain in chains if chain is not general)], general or default
    listener: Listener = {
        "name": name,
        "address": address(socket.host, socket.port),
        "bind_to_port": None if socket.is_bound else False,
        "traffic_direction": "OUTBOUND",
        "filter_chains": chains,
        "default_filter_chain": default,
        "listener_filters": inspectors,
        "listener_filters_timeout": "0s",
    }
    return resource("Listener", listener)


@derived
def _virtual_outbound(world: World, scope: Workload) -> Resource:
    loop = _chain_to(world, scope, BLACK_HOLE, "virtualOutbound-blackhole") | {
        "filter_chain_match": {"destination_port": OUTBOUND_PORT}
    }
    listener: Listener = {
        "name": "virtualOutbound",
        "address": address(scope.bind, OUTBOUND_PORT),
        "use_original_dst": True,
        "traffic_direction": "OUTBOUND",
        "filter_chains": [
            loop,
            _chain_to(world, scope, unknown_destination(world, scope), "virtualOutbound-catchall-tcp"),
        ],
    }
    return resource("Listener", listener)
