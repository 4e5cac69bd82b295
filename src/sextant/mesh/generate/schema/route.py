"""Route configurations, and the filters that routes configure."""

from collections.abc import Sequence
from typing import TypedDict

from google.protobuf.message import Message

from sextant.foundation.jsonio import JSONMapping
from sextant.mesh.generate.schema.core import (
    DataSource,
    Empty,
    Extension,
    FractionalPercent,
    HeaderValueOption,
    Metadata,
    RuntimeFractionalPercent,
)
from sextant.mesh.generate.schema.matcher import MetadataMatcher, RegexMatchAndSubstitute, RegexMatcher, StringMatcher


class HeaderChanges(TypedDict, total=False):
    """The header modification fields shared by Envoy's Route and WeightedCluster.ClusterWeight."""

    request_headers_to_add: Sequence[HeaderValueOption]
    request_headers_to_remove: Sequence[str] | None
    response_headers_to_add: Sequence[HeaderValueOption]
    response_headers_to_remove: Sequence[str] | None


class HostRewrite(TypedDict, total=False):
    """The host rewrite field shared by Envoy's RouteAction and WeightedCluster.ClusterWeight."""

    host_rewrite_literal: str | None


class HeaderMatcher(TypedDict, total=False):
    """envoy.config.route.v3.HeaderMatcher"""

    name: str
    present_match: bool
    string_match: StringMatcher
    invert_match: bool
    treat_missing_header_as_empty: bool


class DirectResponseAction(TypedDict, total=False):
    """envoy.config.route.v3.DirectResponseAction"""

    status: int
    body: DataSource | None


class QueryParameterMatcher(TypedDict, total=False):
    """envoy.config.route.v3.QueryParameterMatcher"""

    name: str
    string_match: StringMatcher
    present_match: bool


class RedirectAction(TypedDict, total=False):
    """envoy.config.route.v3.RedirectAction"""

    scheme_redirect: str | None
    host_redirect: str | None
    port_redirect: int
    path_redirect: str | None
    prefix_rewrite: str | None
    regex_rewrite: RegexMatchAndSubstitute | None
    response_code: str


class RetryBackOff(TypedDict, total=False):
    """envoy.config.route.v3.RetryPolicy.RetryBackOff"""

    base_interval: str | None


class RetryPolicy(TypedDict, total=False):
    """envoy.config.route.v3.RetryPolicy"""

    retry_on: str
    num_retries: int
    per_try_timeout: str | None
    retry_priority: Extension | None
    retry_host_predicate: Sequence[Extension] | None
    host_selection_retry_max_attempts: int
    retriable_status_codes: Sequence[int]
    retry_back_off: RetryBackOff | None


class RouteMatch(TypedDict, total=False):
    """envoy.config.route.v3.RouteMatch"""

    prefix: str
    path: str
    safe_regex: RegexMatcher
    path_separated_prefix: str
    case_sensitive: bool
    headers: Sequence[HeaderMatcher]
    query_parameters: Sequence[QueryParameterMatcher]
    dynamic_metadata: Sequence[MetadataMatcher]


class ClusterWeight(HeaderChanges, HostRewrite, total=False):
    """envoy.config.route.v3.WeightedCluster.ClusterWeight"""

    name: str
    weight: int


class WeightedCluster(TypedDict, total=False):
    """envoy.config.route.v3.WeightedCluster"""

    clusters: Sequence[ClusterWeight]


class RequestMirrorPolicy(TypedDict, total=False):
    """envoy.config.route.v3.RouteAction.RequestMirrorPolicy"""

    cluster: str
    runtime_fraction: RuntimeFractionalPercent
    disable_shadow_host_suffix_append: bool


class HashedHeader(TypedDict, total=False):
    """envoy.config.route.v3.RouteAction.HashPolicy.Header"""

    header_name: str


class HashedCookie(TypedDict, total=False):
    """envoy.config.route.v3.RouteAction.HashPolicy.Cookie"""

    name: str
    ttl: str | None
    path: str
    attributes: Sequence[JSONMapping]


class ConnectionProperties(TypedDict, total=False):
    """envoy.config.route.v3.RouteAction.HashPolicy.ConnectionProperties"""

    source_ip: bool


class HashedQueryParameter(TypedDict, total=False):
    """envoy.config.route.v3.RouteAction.HashPolicy.QueryParameter"""

    name: str


class HashPolicy(TypedDict, total=False):
    """envoy.config.route.v3.RouteAction.HashPolicy"""

    header: HashedHeader
    cookie: HashedCookie
    connection_properties: ConnectionProperties
    query_parameter: HashedQueryParameter


class MaxStreamDuration(TypedDict, total=False):
    """envoy.config.route.v3.RouteAction.MaxStreamDuration"""

    max_stream_duration: str | None


class RouteAction(HostRewrite, total=False):
    """envoy.config.route.v3.RouteAction"""

    cluster: str
    weighted_clusters: WeightedCluster
    cluster_not_found_response_code: str | None
    prefix_rewrite: str | None
    regex_rewrite: RegexMatchAndSubstitute | None
    timeout: str | None
    retry_policy: RetryPolicy | None
    request_mirror_policies: list[RequestMirrorPolicy]
    hash_policy: Sequence[HashPolicy]
    max_stream_duration: MaxStreamDuration


class Route(HeaderChanges, total=False):
    """envoy.config.route.v3.Route"""

    name: str
    match: RouteMatch
    route: RouteAction
    redirect: RedirectAction
    direct_response: DirectResponseAction
    non_forwarding_action: Empty
    metadata: Metadata
    typed_per_filter_config: dict[str, JSONMapping]
    stat_prefix: str | None


class VirtualHost(TypedDict, total=False):
    """envoy.config.route.v3.VirtualHost"""

    name: str
    domains: Sequence[str]
    routes: list[Route]
    require_tls: str
    include_request_attempt_count: bool


class RouteConfiguration(TypedDict, total=False):
    """envoy.config.route.v3.RouteConfiguration"""

    name: str
    virtual_hosts: Sequence[VirtualHost | Message]
    validate_clusters: bool
    max_direct_response_body_size_bytes: int
    ignore_port_in_host_matching: bool


class FaultDelay(TypedDict, total=False):
    """envoy.extensions.filters.common.fault.v3.FaultDelay"""

    fixed_delay: str | None
    percentage: FractionalPercent


class CorsPolicy(TypedDict, total=False):
    """envoy.extensions.filters.http.cors.v3.CorsPolicy"""

    allow_origin_string_match: Sequence[StringMatcher]
    allow_methods: str
    allow_headers: str
    expose_headers: str
    max_age: str | None
    allow_credentials: bool | None
    forward_not_matching_preflights: bool


class FaultAbort(TypedDict, total=False):
    """envoy.extensions.filters.http.fault.v3.FaultAbort"""

    http_status: int
    grpc_status: int
    percentage: FractionalPercent


class HTTPFault(TypedDict, total=False):
    """envoy.extensions.filters.http.fault.v3.HTTPFault"""

    delay: FaultDelay
    abort: FaultAbort


class PreviousPrioritiesConfig(TypedDict, total=False):
    """envoy.extensions.retry.priority.previous_priorities.v3.PreviousPrioritiesConfig"""

    update_frequency: int
