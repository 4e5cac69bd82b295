"""A sidecar's inbound listeners and clusters. Policies also apply to ports without a Service."""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.mesh.generate import tls
from sextant._systems.mesh.generate.clusters import ORIGINAL_DESTINATION, connection_pool
from sextant._systems.mesh.generate.envoy import (
    BLACK_HOLE,
    HTTP_INSPECTOR,
    INBOUND_PORT,
    INBOUND_SOURCE,
    PLAIN_HTTP,
    TLS_INSPECTOR,
    address,
    listener_filter,
    static_cluster,
)
from sextant._systems.mesh.generate.filters import Forwarding, http_manager, tcp_chain
from sextant._systems.mesh.generate.schema import (
    Cluster,
    Extension,
    FilterChain,
    FilterChainMatch,
    Listener,
    ListenerFilter,
    ListenerFilterChainMatchPredicate,
    RouteAction,
    RouteConfiguration,
    VirtualHost,
)
from sextant._systems.mesh.generate.stats import service_metadata
from sextant._systems.mesh.generate.telemetry import SERVER
from sextant._systems.mesh.generate.virtual_service_routes import EVERY_PATH
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.policies import hierarchy, mtls_mode, own_ports
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.services import Protocol, istio_port
from sextant._systems.mesh.model.sidecar_scope import destination_rule, scope_of, sidecar_spec, traffic_policy
from sextant._systems.mesh.model.workloads import ANY_ADDRESS, LOOPBACK, Workload
from sextant._systems.mesh.xds.documents import resource
from sextant._systems.mesh.xds.resources import Resource

_PASSTHROUGH: Final = "InboundPassthroughCluster"


class _Inlet(NamedTuple):
    """An inbound port of a sidecar's workload; port 0 is the catch-all.

    ``spec`` has the form of an ingress listener in a Sidecar resource. ``declared_port`` is the port's number in the
    Service or Sidecar resource that declares it, and 0 for a port whose traffic is passed through.
    """

    port: int
    protocol: Protocol
    spec: JSONMapping
    is_bound: bool = False
    is_grpc_web: bool = False
    declared_port: int = 0

    @property
    def cluster(self) -> str:
        return f"inbound|{self.port}||" if self.declared_port else _PASSTHROUGH

    def chain_name(self, *, is_http: bool) -> str:
        if self.declared_port:
            return f"{self.spec.get('bind', ANY_ADDRESS)}_{self.port}"
        return "virtualInbound-catchall-http" if is_http else "virtualInbound"


@derived
def _inlets(world: World, workload: Workload) -> Sequence[_Inlet]:
    sidecar, found = sidecar_spec(world, workload), {}
    shared = {"connectionPool": sidecar["inboundConnectionPool"]} if "inboundConnectionPool" in sidecar else {}
    for spec in sidecar.get("ingress", ()):
        port = istio_port(spec["port"])
        protocol = (
            Protocol.HTTP if "tls" in spec and spec["port"].get("protocol", "").upper() == "HTTPS" else port.protocol
        )
        found[port.number] = _Inlet(
            port.number,
            protocol,
            shared | spec,
            spec.get("captureMode") == "NONE" or not workload.captures,
            port.is_grpc_web,
            port.number,
        )
    if workload.captures:
        for service, port, target in own_ports(world, workload) if not found else ():
            if port.protocol is not Protocol.UDP:
                policy = traffic_policy(destination_rule(world, scope_of(world, workload), service), port.number, "")
                pool = {"connectionPool": policy.get("connectionPool", {})} | shared
                inlet = _Inlet(target, port.protocol, pool, is_grpc_web=port.is_grpc_web, declared_port=port.number)
                found.setdefault(target, inlet)
        special = (
            int(key)
            for policy in hierarchy(world, "PeerAuthentication", workload)
            for key in policy.spec.get("portLevelMtls", ())
        )
        for number in (0, *special):
            found.setdefault(number, _Inlet(number, Protocol.AUTO, shared))
    return [found[number] for number in sorted(found) if number != INBOUND_PORT]


@derived
def inbound_clusters(world: World, workload: Workload) -> Sequence[Resource]:
    found = []
    for inlet in {inlet.cluster: inlet for inlet in _inlets(world, workload)}.values():
        pool = inlet.spec.get("connectionPool", {})
        # an upgrade is between proxies; the application speaks what its port says
        pool = {**pool, "http": {**pool.get("http", {}), "h2UpgradePolicy": "DEFAULT"}}
        cluster = _cluster(inlet) | connection_pool(world, pool, inlet.protocol)
        named = (service_metadata(service) for service, _, target in own_ports(world, workload) if target == inlet.port)
        found.append(resource("Cluster", cluster | {"metadata": next(named, None)}))
    return found


def _cluster(inlet: _Inlet) -> Cluster:
    endpoint = inlet.spec.get("defaultEndpoint", "")
    if endpoint.startswith("unix://"):
        return static_cluster(inlet.cluster, endpoint, 0)
    host, _, port = endpoint.rpartition(":")
    if endpoint and (host != ANY_ADDRESS or inlet.is_bound):
        return static_cluster(inlet.cluster, LOOPBACK if host in ("", ANY_ADDRESS) else host.strip("[]"), int(port))
    return {
        "name": inlet.cluster,
        **ORIGINAL_DESTINATION,
        "original_dst_lb_config": {"upstream_port_override": int(port)} if port else None,
        "upstream_bind_config": {"source_address": {"address": INBOUND_SOURCE, "port_value": 0}},
    }


@derived
def inbound_listeners(world: World, workload: Workload) -> Sequence[Resource]:
    inlets = _inlets(world, workload)
    listeners = [
        _listener(world, workload, inlet.spec.get("bind", workload.bind), inlet.port, [inlet])
        for inlet in inlets
        if inlet.is_bound
    ]
    if workload.captures:
        virtual = _listener(
            world, workload, workload.bind, INBOUND_PORT, [inlet for inlet in inlets if not inlet.is_bound]
        )
        loop = tcp_chain(world, workload, Forwarding(((BLACK_HOLE, 1),)))
        virtual["filter_chains"].insert(
            0, loop | {"name": "virtualInbound-blackhole", "filter_chain_match": {"destination_port": INBOUND_PORT}}
        )
        virtual["listener_filters"].insert(0, listener_filter("filters.listener.original_dst.v3.OriginalDst"))
        listeners.append(virtual | {"name": "virtualInbound"})
    return [resource("Listener", listener) for listener in listeners]


def _listener(world: World, workload: Workload, host: str, port: int, inlets: Sequence[_Inlet]) -> Listener:
    """Build a sidecar's inbound listener on ``host`` and ``port``, for the workload ports ``inlets``.

    The TLS and HTTP inspectors wait for the client's first bytes, so they are disabled on ports that do not need them.
    """
    declared = [inlet.port for inlet in inlets if inlet.protocol is not Protocol.AUTO]
    terminating = {inlet.port for inlet in inlets if "tls" in inlet.spec}
    plain = [one for one in declared if one not in terminating and mtls_mode(world, workload, one) == "DISABLE"]
    return {
        "name": f"{host}_{port}",
        "address": address(host, port),
        "traffic_direction": "INBOUND",
        "listener_filters": [_except_on(plain, TLS_INSPECTOR), _except_on(declared, HTTP_INSPECTOR)],
        "listener_filters_timeout": "0s",
        "filter_chains": [chain for inlet in inlets for chain in _chains(world, workload, inlet)],
    }


def _except_on(ports: Sequence[int], inspector: ListenerFilter) -> ListenerFilter:
    rules: list[ListenerFilterChainMatchPredicate] = [
        {"destination_port_range": {"start": port, "end": port + 1}} for port in ports
    ]
    return {
        **inspector,
        "filter_disabled": {"or_match": {"rules": rules}} if len(rules) > 1 else next(iter(rules), None),
    }


def _chains(world: World, workload: Workload, inlet: _Inlet) -> Iterator[FilterChain]:
    mode, protocol = mtls_mode(world, workload, inlet.port), inlet.protocol
    prefix = f"inbound_{ANY_ADDRESS}_{inlet.port}" if inlet.port else "inbound_virtualInbound"
    action: RouteAction = {
        "cluster": inlet.cluster,
        "timeout": "0s",
        "retry_policy": {"retry_on": "reset-before-request", "num_retries": 2},
    }
    host: VirtualHost = {
        "name": f"inbound|http|{inlet.declared_port}",
        "domains": ["*"],
        "routes": [{"name": "default", "match": EVERY_PATH, "route": action}],
    }
    routes: RouteConfiguration = {"name": inlet.cluster, "virtual_hosts": [host], "validate_clusters": False}
    http = [http_manager(world, workload, prefix, routes, SERVER, is_grpc_web=inlet.is_grpc_web)]
    tcp, tcp_in_tls = (
        tcp_chain(world, workload, Forwarding(((inlet.cluster, 1),)), SERVER, awaits_handshake=awaits)["filters"]
        for awaits in (False, True)
    )
    usual, in_tls = (tcp, tcp_in_tls) if protocol.may_be_tcp else (http, http)

    def chain(
        transport: str, alpn: Sequence[str], filters: Sequence[Extension], socket: Extension | None = None
    ) -> FilterChain:
        match: FilterChainMatch = {
            "destination_port": inlet.port or None,
            "transport_protocol": transport,
            "application_protocols": alpn,
        }
        name = inlet.chain_name(is_http=filters is http)
        return {"name": name, "filter_chain_match": match, "filters": filters, "transport_socket": socket}

    if mode == "DISABLE" and "tls" in inlet.spec:
        yield chain("tls", (), in_tls, tls.terminating(world, workload, inlet.spec["tls"], is_http=usual is http))
        return
    if mode != "DISABLE":
        mutual = tls.downstream(
            tls.mutual(world, workload) | {"alpn_protocols": tls.HTTP_ALPN if usual is http else ()},
            requires_client=True,
        )
        if protocol is Protocol.AUTO:
            yield chain("tls", tls.MESH_HTTP, http, mutual)
        ours = tls.MESH_TCP if protocol is Protocol.AUTO else (*tls.MESH_TCP, *tls.MESH_HTTP)
        yield chain("tls", () if mode == "STRICT" else ours, in_tls, mutual)
    if mode != "STRICT":
        if protocol is Protocol.AUTO:
            yield chain("raw_buffer", PLAIN_HTTP, http)
        yield chain("raw_buffer", (), usual)
        if protocol.may_be_tcp:
            yield chain("tls", (), tcp)
