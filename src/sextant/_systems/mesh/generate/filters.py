"""The network filters of a filter chain: policy filters, then the HTTP connection manager or TCP proxy."""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.mesh.generate import stats
from sextant._systems.mesh.generate.authn import jwt_filters
from sextant._systems.mesh.generate.authz import custom_filters, rbac_filters
from sextant._systems.mesh.generate.envoy import ADS, ROUTER_FILTER, cidr, duration, extension, provenance
from sextant._systems.mesh.generate.ingress_filters import INGRESS_FILTERS
from sextant._systems.mesh.generate.schema import (
    CidrRange,
    Extension,
    FilterChain,
    FilterChainMatch,
    HttpConnectionManager,
    RouteConfiguration,
    SetFilterState,
    TcpClusterWeight,
    TcpProxy,
)
from sextant._systems.mesh.generate.telemetry import CLIENT, SERVER, access_logs, tracing
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.ingress import is_ingress_gateway, topology
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.services import Protocol
from sextant._systems.mesh.model.sidecar_scope import destination_rule, services_for, traffic_policy
from sextant._systems.mesh.model.workloads import ROUTER, Workload

CONNECTION_MANAGER: Final = "filters.network.http_connection_manager.v3.HttpConnectionManager"
FAULT_FILTER: Final = extension("filters.http.fault.v3.HTTPFault")
_NOT_HTTP: Final = extension(
    "filters.network.set_filter_state.v3.Config",
    **SetFilterState(
        on_new_connection=[
            {
                "object_key": "envoy.network.application_protocols",
                "format_string": {"text_format_source": {"inline_string": "istio"}},
            }
        ]
    ),
)
"""A network filter that clears the HTTP ALPN for TCP traffic.

The cluster of a port without a declared protocol would otherwise advertise HTTP.
"""


class Forwarding(NamedTuple):
    """A TCP or TLS route: connections that match the server names and subnets, if any, go to weighted clusters."""

    targets: tuple[tuple[str, int], ...]
    server_names: tuple[str, ...] = ()
    subnets: tuple[str, ...] = ()
    source: Config | None = None
    field: str = ""


def http_manager(
    world: World,
    proxy: Workload,
    prefix: str,
    routes: str | RouteConfiguration,
    mode: str = CLIENT,
    *,
    is_grpc_web: bool = False,
) -> Extension:
    """Build Envoy's HTTP connection manager filter. ``routes`` is an inline route configuration or an RDS name.

    ``prefix`` is the stat prefix. ``mode`` says whether the proxy is on the client or the server side; gateways and the
    server side get the authentication and authorization filters.
    """
    is_gateway, normalization = proxy.type == ROUTER, world.settings.path_normalization.get("normalization", "BASE")
    fields: HttpConnectionManager = (
        {"rds": {"route_config_name": routes, "config_source": ADS}}
        if isinstance(routes, str)
        else {"route_config": routes}
    )
    guards: list[Extension] = []
    if is_gateway or mode == SERVER:
        guards = [
            *custom_filters(world, proxy, is_http=True),
            *jwt_filters(world, proxy),
            *rbac_filters(world, proxy, is_http=True),
        ]
        fields |= {
            "server_name": "istio-envoy",
            "forward_client_cert_details": "APPEND_FORWARD",
            "set_current_client_cert_details": {"subject": True, "uri": True, "dns": True, "cert": is_gateway},
        }
    if is_gateway:
        fields["xff_num_trusted_hops"] = topology(world, proxy).num_trusted_proxies
        fields["forward_client_cert_details"] = topology(world, proxy).forward_client_cert_details
    bridges = [extension("filters.http.grpc_web.v3.GrpcWeb")] if is_grpc_web else []
    cors = extension("filters.http.cors.v3.Cors")
    for_ingresses = INGRESS_FILTERS if is_ingress_gateway(world, proxy) else ()
    return extension(
        CONNECTION_MANAGER,
        **HttpConnectionManager(
            stat_prefix=prefix,
            http_filters=[*guards, *bridges, FAULT_FILTER, cors, *for_ingresses, ROUTER_FILTER],
            use_remote_address=is_gateway,
            http_protocol_options={"accept_http_10": True},
            upgrade_configs=[{"upgrade_type": "websocket"}],
            proxy_100_continue=True,
            stream_idle_timeout="0s",
            normalize_path=normalization != "NONE",
            merge_slashes="MERGE_SLASHES" in normalization,
            path_with_escaped_slashes_action="UNESCAPE_AND_FORWARD" if "DECODE" in normalization else "KEEP_UNCHANGED",
            access_log=access_logs(world, proxy, mode, is_http=True),
            tracing=tracing(world, proxy, mode),
            **fields,
        ),
    )


def tcp_chain(
    world: World, proxy: Workload, forwarding: Forwarding, mode: str = CLIENT, *, awaits_handshake: bool = False
) -> FilterChain:
    """Build a filter chain that ends in a TCP proxy.

    With ``awaits_handshake`` it connects upstream only after the client's TLS handshake, so the peer is known by then.
    """
    first = forwarding.targets[0][0]
    weighted: list[TcpClusterWeight] = [{"name": name, "weight": weight} for name, weight in forwarding.targets]
    fields: TcpProxy = {"cluster": first} if len(weighted) == 1 else {"weighted_clusters": {"clusters": weighted}}
    filters: list[Extension] = []
    if proxy.type == ROUTER or mode == SERVER:
        filters = [*custom_filters(world, proxy, is_http=False), *rbac_filters(world, proxy, is_http=False)]
    protocol, policy = _destination(world, proxy, first)
    if protocol is Protocol.AUTO and policy.get("tls", {}).get("mode") not in ("SIMPLE", "MUTUAL"):
        filters.append(_NOT_HTTP)
    if policy.get("loadBalancer", {}).get("consistentHash", {}).get("useSourceIp"):
        fields["hash_policy"] = [{"source_ip": {}}]
    if tunnel := policy.get("tunnel"):
        fields["tunneling_config"] = {
            "hostname": f"{tunnel['targetHost']}:{tunnel['targetPort']}",
            "use_post": tunnel.get("protocol") == "POST",
        }
    pool = policy.get("connectionPool", {}).get("tcp", {})
    fields |= {
        "idle_timeout": duration(pool.get("idleTimeout")),
        "max_downstream_connection_duration": duration(pool.get("maxConnectionDuration")),
    }
    if awaits_handshake:
        fields |= {"upstream_connect_mode": "ON_DOWNSTREAM_TLS_HANDSHAKE", "max_early_data_bytes": 0}
    logs = access_logs(world, proxy, mode, is_http=False)
    if proxy.reports_metrics:
        fields["access_log_options"] = {"flush_access_log_on_connected": True}
        if proxy.evicts_stats:
            fields["access_log_options"]["access_log_flush_interval"] = f"{stats.TCP_REPORT_SECONDS}s"
    filters.append(
        extension("filters.network.tcp_proxy.v3.TcpProxy", **TcpProxy(stat_prefix=first, access_log=logs, **fields))
    )
    return {
        "filter_chain_match": {
            "server_names": forwarding.server_names,
            "prefix_ranges": [cidr(subnet) for subnet in forwarding.subnets],
        },
        "filters": filters,
        "metadata": provenance(forwarding.source, forwarding.field) if forwarding.source else None,
    }


def _destination(world: World, proxy: Workload, cluster: str) -> tuple[Protocol, JSONMapping]:
    if cluster.startswith("outbound|"):
        _, number, subset, host = cluster.split("|", 3)
        for service in services_for(world, proxy, host):
            if port := service.port(int(number)):
                return port.protocol, traffic_policy(destination_rule(world, proxy, service), port.number, subset)
    return Protocol.TCP, {}


def distinct(chains: Iterable[FilterChain]) -> Iterator[FilterChain]:
    """Deduplicate filter chain matches in favour of earlier chains, as Envoy rejects a listener with overlaps."""
    taken: set[tuple[str, str]] = set()
    for chain in chains:
        match = chain.get("filter_chain_match", {})
        asked = [name.lower() for name in match.get("server_names") or ["*"]]
        for subnet in match.get("prefix_ranges") or [CidrRange()]:
            names = sorted({name for name in (["*"] if "*" in asked else asked) if (name, str(subnet)) not in taken})
            taken.update((name, str(subnet)) for name in names)
            left: FilterChainMatch = {"prefix_ranges": [subnet]} if subnet else {}
            if "*" not in names:
                left["server_names"] = names
            if names:
                yield chain | {"filter_chain_match": left}
