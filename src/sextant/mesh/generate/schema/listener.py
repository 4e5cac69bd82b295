"""Listeners and their network filters."""

from collections.abc import Sequence
from typing import TypedDict

from sextant.foundation.jsonio import JSONMapping
from sextant.mesh.generate.schema.core import (
    Address,
    CidrRange,
    ConfigSource,
    Empty,
    Extension,
    Http1ProtocolOptions,
    Int32Range,
    Metadata,
    Percent,
    SubstitutionFormatString,
)
from sextant.mesh.generate.schema.matcher import Matcher
from sextant.mesh.generate.schema.observability import AccessLog
from sextant.mesh.generate.schema.route import RouteConfiguration


class ApiListener(TypedDict, total=False):
    """envoy.config.listener.v3.ApiListener"""

    api_listener: JSONMapping


class FilterChainMatch(TypedDict, total=False):
    """envoy.config.listener.v3.FilterChainMatch"""

    destination_port: int | None
    prefix_ranges: Sequence[CidrRange]
    server_names: Sequence[str]
    transport_protocol: str
    application_protocols: Sequence[str]


class FilterChain(TypedDict, total=False):
    """envoy.config.listener.v3.FilterChain"""

    filter_chain_match: FilterChainMatch
    filters: Sequence[Extension]
    metadata: Metadata | None
    transport_socket: Extension | None
    name: str


class MatchSet(TypedDict, total=False):
    """envoy.config.listener.v3.ListenerFilterChainMatchPredicate.MatchSet"""

    rules: "Sequence[ListenerFilterChainMatchPredicate]"


class ListenerFilterChainMatchPredicate(TypedDict, total=False):
    """envoy.config.listener.v3.ListenerFilterChainMatchPredicate"""

    or_match: MatchSet
    destination_port_range: Int32Range


class ListenerFilter(TypedDict, total=False):
    """envoy.config.listener.v3.ListenerFilter"""

    name: str
    typed_config: JSONMapping
    filter_disabled: ListenerFilterChainMatchPredicate | None


class Listener(TypedDict, total=False):
    """envoy.config.listener.v3.Listener"""

    name: str
    address: Address
    filter_chains: list[FilterChain]
    use_original_dst: bool
    default_filter_chain: FilterChain | None
    per_connection_buffer_limit_bytes: int
    listener_filters: list[ListenerFilter]
    listener_filters_timeout: str
    traffic_direction: str
    api_listener: ApiListener
    bind_to_port: bool | None


class FilterStateValue(TypedDict, total=False):
    """envoy.extensions.filters.common.set_filter_state.v3.FilterStateValue"""

    object_key: str
    format_string: SubstitutionFormatString


class Rds(TypedDict, total=False):
    """envoy.extensions.filters.network.http_connection_manager.v3.Rds"""

    config_source: ConfigSource
    route_config_name: str


class Tracing(TypedDict, total=False):
    """envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.Tracing"""

    random_sampling: Percent
    max_path_tag_length: int | None
    custom_tags: Sequence[JSONMapping]
    provider: Extension


class SetCurrentClientCertDetails(TypedDict, total=False):
    """envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.SetCurrentClientCertDetails"""

    subject: bool
    cert: bool
    dns: bool
    uri: bool


class UpgradeConfig(TypedDict, total=False):
    """envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.UpgradeConfig"""

    upgrade_type: str


class HttpConnectionManager(TypedDict, total=False):
    """envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager"""

    stat_prefix: str
    rds: Rds
    route_config: RouteConfiguration
    http_filters: Sequence[Extension]
    tracing: Tracing | None
    http_protocol_options: Http1ProtocolOptions
    server_name: str
    stream_idle_timeout: str
    access_log: Sequence[AccessLog]
    use_remote_address: bool
    xff_num_trusted_hops: int
    forward_client_cert_details: str
    set_current_client_cert_details: SetCurrentClientCertDetails
    proxy_100_continue: bool
    upgrade_configs: Sequence[UpgradeConfig]
    normalize_path: bool
    merge_slashes: bool
    path_with_escaped_slashes_action: str


class SetFilterState(TypedDict, total=False):
    """envoy.extensions.filters.network.set_filter_state.v3.Config"""

    on_new_connection: Sequence[FilterStateValue]


class TcpClusterWeight(TypedDict, total=False):
    """envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy.WeightedCluster.ClusterWeight"""

    name: str
    weight: int


class TcpWeightedCluster(TypedDict, total=False):
    """envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy.WeightedCluster"""

    clusters: Sequence[TcpClusterWeight]


class TcpHashPolicy(TypedDict, total=False):
    """envoy.type.v3.HashPolicy"""

    source_ip: Empty


class TunnelingConfig(TypedDict, total=False):
    """envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy.TunnelingConfig"""

    hostname: str
    use_post: bool


class TcpAccessLogOptions(TypedDict, total=False):
    """envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy.TcpAccessLogOptions"""

    flush_access_log_on_connected: bool


class TcpProxy(TypedDict, total=False):
    """envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy"""

    stat_prefix: str
    cluster: str
    weighted_clusters: TcpWeightedCluster
    idle_timeout: str | None
    access_log: Sequence[AccessLog]
    access_log_options: TcpAccessLogOptions
    hash_policy: Sequence[TcpHashPolicy]
    tunneling_config: TunnelingConfig
    max_downstream_connection_duration: str | None
    upstream_connect_mode: str
    max_early_data_bytes: int


class UdpRoute(TypedDict, total=False):
    """envoy.extensions.filters.udp.udp_proxy.v3.Route"""

    cluster: str


class UdpProxyConfig(TypedDict, total=False):
    """envoy.extensions.filters.udp.udp_proxy.v3.UdpProxyConfig"""

    stat_prefix: str
    matcher: Matcher


class ConsistentHashing(TypedDict, total=False):
    """envoy.extensions.matching.input_matchers.consistent_hashing.v3.ConsistentHashing"""

    threshold: int
    modulo: int
