"""Clusters and their endpoints."""

from collections.abc import Mapping, Sequence
from typing import TypedDict

from sextant.foundation.jsonio import JSONMapping
from sextant.mesh.generate.schema.core import (
    Address,
    BindConfig,
    ConfigSource,
    Empty,
    Extension,
    Http1ProtocolOptions,
    Http2ProtocolOptions,
    HttpProtocolOptions,
    Locality,
    Metadata,
    Percent,
    RuntimeDouble,
    TcpKeepalive,
    UpstreamHttpProtocolOptions,
)


class RetryBudget(TypedDict, total=False):
    """envoy.config.cluster.v3.CircuitBreakers.Thresholds.RetryBudget"""

    budget_percent: Percent
    min_retry_concurrency: int | None


class Thresholds(TypedDict, total=False):
    """envoy.config.cluster.v3.CircuitBreakers.Thresholds"""

    max_connections: int
    max_pending_requests: int
    max_requests: int
    max_retries: int
    retry_budget: RetryBudget


class CircuitBreakers(TypedDict, total=False):
    """envoy.config.cluster.v3.CircuitBreakers"""

    thresholds: Sequence[Thresholds]


class TransportSocketMatch(TypedDict, total=False):
    """envoy.config.cluster.v3.Cluster.TransportSocketMatch"""

    name: str
    match: JSONMapping
    transport_socket: Extension


class EdsClusterConfig(TypedDict, total=False):
    """envoy.config.cluster.v3.Cluster.EdsClusterConfig"""

    eds_config: ConfigSource
    service_name: str


class Endpoint(TypedDict, total=False):
    """envoy.config.endpoint.v3.Endpoint"""

    address: Address


class LbEndpoint(TypedDict, total=False):
    """envoy.config.endpoint.v3.LbEndpoint"""

    endpoint: Endpoint
    health_status: str
    metadata: Metadata | None
    load_balancing_weight: int


class LocalityLbEndpoints(TypedDict, total=False):
    """envoy.config.endpoint.v3.LocalityLbEndpoints"""

    locality: Locality
    lb_endpoints: Sequence[LbEndpoint]
    load_balancing_weight: int
    priority: int


class ClusterLoadAssignment(TypedDict, total=False):
    """envoy.config.endpoint.v3.ClusterLoadAssignment"""

    cluster_name: str
    endpoints: Sequence[LocalityLbEndpoints]


class OutlierDetection(TypedDict, total=False):
    """envoy.config.cluster.v3.OutlierDetection"""

    consecutive_5xx: int
    interval: str | None
    base_ejection_time: str | None
    max_ejection_percent: int | None
    enforcing_consecutive_5xx: int
    enforcing_success_rate: int
    consecutive_gateway_failure: int
    enforcing_consecutive_gateway_failure: int
    split_external_local_origin_errors: bool | None
    consecutive_local_origin_failure: int
    enforcing_consecutive_local_origin_failure: int
    enforcing_local_origin_success_rate: int


class RingHashLbConfig(TypedDict, total=False):
    """envoy.config.cluster.v3.Cluster.RingHashLbConfig"""

    minimum_ring_size: int


class MaglevLbConfig(TypedDict, total=False):
    """envoy.config.cluster.v3.Cluster.MaglevLbConfig"""

    table_size: int | None


class OriginalDstLbConfig(TypedDict, total=False):
    """envoy.config.cluster.v3.Cluster.OriginalDstLbConfig"""

    upstream_port_override: int | str


class SlowStartConfig(TypedDict, total=False):
    """envoy.config.cluster.v3.Cluster.SlowStartConfig"""

    slow_start_window: str | None
    aggression: RuntimeDouble
    min_weight_percent: Percent


class LeastRequestLbConfig(TypedDict, total=False):
    """envoy.config.cluster.v3.Cluster.LeastRequestLbConfig"""

    slow_start_config: SlowStartConfig


class RoundRobinLbConfig(TypedDict, total=False):
    """envoy.config.cluster.v3.Cluster.RoundRobinLbConfig"""

    slow_start_config: SlowStartConfig


class CommonLbConfig(TypedDict, total=False):
    """envoy.config.cluster.v3.Cluster.CommonLbConfig"""

    healthy_panic_threshold: Percent
    locality_weighted_lb_config: Empty


class UpstreamConnectionOptions(TypedDict, total=False):
    """envoy.config.cluster.v3.UpstreamConnectionOptions"""

    tcp_keepalive: TcpKeepalive


class Cluster(TypedDict, total=False):
    """envoy.config.cluster.v3.Cluster"""

    transport_socket_matches: Sequence[TransportSocketMatch]
    name: str
    type: str
    eds_cluster_config: EdsClusterConfig
    connect_timeout: str | None
    lb_policy: str
    load_assignment: ClusterLoadAssignment
    circuit_breakers: CircuitBreakers
    typed_extension_protocol_options: Mapping[str, JSONMapping]
    dns_lookup_family: str
    wait_for_warm_on_init: bool
    outlier_detection: OutlierDetection
    upstream_bind_config: BindConfig
    ring_hash_lb_config: RingHashLbConfig
    maglev_lb_config: MaglevLbConfig
    original_dst_lb_config: OriginalDstLbConfig | None
    least_request_lb_config: LeastRequestLbConfig
    round_robin_lb_config: RoundRobinLbConfig
    common_lb_config: CommonLbConfig
    transport_socket: Extension
    metadata: Metadata | None
    upstream_connection_options: UpstreamConnectionOptions


class ExplicitHttpConfig(TypedDict, total=False):
    """envoy.extensions.upstreams.http.v3.HttpProtocolOptions.ExplicitHttpConfig"""

    http_protocol_options: Http1ProtocolOptions
    http2_protocol_options: Http2ProtocolOptions


class UseDownstreamHttpConfig(TypedDict, total=False):
    """envoy.extensions.upstreams.http.v3.HttpProtocolOptions.UseDownstreamHttpConfig"""

    http_protocol_options: Http1ProtocolOptions
    http2_protocol_options: Http2ProtocolOptions


class UpstreamProtocolOptions(TypedDict, total=False):
    """envoy.extensions.upstreams.http.v3.HttpProtocolOptions"""

    common_http_protocol_options: HttpProtocolOptions
    upstream_http_protocol_options: UpstreamHttpProtocolOptions
    explicit_http_config: ExplicitHttpConfig
    use_downstream_protocol_config: UseDownstreamHttpConfig
