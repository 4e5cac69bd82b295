# The messages and fields of Envoy that the mesh's generators use, by module. build_envoy_types.py reads this.
#
# After a field: `?` it may be None, which leaves it out; `!` its list or dict is changed later; `=TYPE` the type of its
# values, in place of the descriptor's. `like` names the message of a class that only holds fields for others to inherit.

cluster:
  doc: Clusters and their endpoints.
  classes:
    RetryBudget:
      message: envoy.config.cluster.v3.CircuitBreakers.Thresholds.RetryBudget
      fields: budget_percent min_retry_concurrency?
    Thresholds:
      message: envoy.config.cluster.v3.CircuitBreakers.Thresholds
      fields: max_connections max_pending_requests max_requests max_retries retry_budget
    CircuitBreakers:
      message: envoy.config.cluster.v3.CircuitBreakers
      fields: thresholds
    TransportSocketMatch:
      message: envoy.config.cluster.v3.Cluster.TransportSocketMatch
      fields: name match transport_socket
    EdsClusterConfig:
      message: envoy.config.cluster.v3.Cluster.EdsClusterConfig
      fields: eds_config service_name
    Endpoint:
      message: envoy.config.endpoint.v3.Endpoint
      fields: address
    LbEndpoint:
      message: envoy.config.endpoint.v3.LbEndpoint
      fields: endpoint health_status metadata? load_balancing_weight
    LocalityLbEndpoints:
      message: envoy.config.endpoint.v3.LocalityLbEndpoints
      fields: locality lb_endpoints load_balancing_weight priority
    ClusterLoadAssignment:
      message: envoy.config.endpoint.v3.ClusterLoadAssignment
      fields: cluster_name endpoints
    OutlierDetection:
      message: envoy.config.cluster.v3.OutlierDetection
      fields: consecutive_5xx interval? base_ejection_time? max_ejection_percent? enforcing_consecutive_5xx
        enforcing_success_rate consecutive_gateway_failure enforcing_consecutive_gateway_failure
        split_external_local_origin_errors? consecutive_local_origin_failure enforcing_consecutive_local_origin_failure
        enforcing_local_origin_success_rate
    RingHashLbConfig:
      message: envoy.config.cluster.v3.Cluster.RingHashLbConfig
      fields: minimum_ring_size
    MaglevLbConfig:
      message: envoy.config.cluster.v3.Cluster.MaglevLbConfig
      fields: table_size?
    OriginalDstLbConfig:
      message: envoy.config.cluster.v3.Cluster.OriginalDstLbConfig
      fields: upstream_port_override=int|str
    SlowStartConfig:
      message: envoy.config.cluster.v3.Cluster.SlowStartConfig
      fields: slow_start_window? aggression min_weight_percent
    LeastRequestLbConfig:
      message: envoy.config.cluster.v3.Cluster.LeastRequestLbConfig
      fields: slow_start_config
    RoundRobinLbConfig:
      message: envoy.config.cluster.v3.Cluster.RoundRobinLbConfig
      fields: slow_start_config
    CommonLbConfig:
      message: envoy.config.cluster.v3.Cluster.CommonLbConfig
      fields: healthy_panic_threshold locality_weighted_lb_config
    UpstreamConnectionOptions:
      message: envoy.config.cluster.v3.UpstreamConnectionOptions
      fields: tcp_keepalive
    Cluster:
      message: envoy.config.cluster.v3.Cluster
      fields: transport_socket_matches name type eds_cluster_config connect_timeout? lb_policy load_assignment
        circuit_breakers typed_extension_protocol_options dns_lookup_family wait_for_warm_on_init outlier_detection
        upstream_bind_config ring_hash_lb_config maglev_lb_config original_dst_lb_config? least_request_lb_config
        round_robin_lb_config common_lb_config transport_socket metadata? upstream_connection_options
    ExplicitHttpConfig:
      message: envoy.extensions.upstreams.http.v3.HttpProtocolOptions.ExplicitHttpConfig
      fields: http_protocol_options http2_protocol_options
    UseDownstreamHttpConfig:
      message: envoy.extensions.upstreams.http.v3.HttpProtocolOptions.UseDownstreamHttpConfig
      fields: http_protocol_options http2_protocol_options
    UpstreamProtocolOptions:
      message: envoy.extensions.upstreams.http.v3.HttpProtocolOptions
      fields: common_http_protocol_options upstream_http_protocol_options explicit_http_config
        use_downstream_protocol_config

core:
  doc: Addresses, data sources, services and other messages that all parts of the configuration use.
  classes:
    Empty(TypedDict):
      doc: A message without fields, whose presence is the setting.
    Extension(TypedDict):
      message: envoy.config.core.v3.TypedExtensionConfig
      doc: A TypedExtensionConfig. Filters, transport sockets and tracers have the same two fields.
      fields: name typed_config
    Percent:
      message: envoy.type.v3.Percent
      fields: value
    PathConfigSource:
      message: envoy.config.core.v3.PathConfigSource
      fields: path
    EnvoyGrpc:
      message: envoy.config.core.v3.GrpcService.EnvoyGrpc
      fields: cluster_name authority
    HeaderValue:
      message: envoy.config.core.v3.HeaderValue
      fields: key value
    GrpcService:
      message: envoy.config.core.v3.GrpcService
      fields: envoy_grpc timeout? initial_metadata
    ApiConfigSource:
      message: envoy.config.core.v3.ApiConfigSource
      fields: api_type transport_api_version grpc_services
    ConfigSource:
      message: envoy.config.core.v3.ConfigSource
      fields: path_config_source api_config_source ads initial_fetch_timeout resource_api_version
    Locality:
      message: envoy.config.core.v3.Locality
      fields: region zone sub_zone
    SocketAddress:
      message: envoy.config.core.v3.SocketAddress
      fields: protocol address port_value
    Pipe:
      message: envoy.config.core.v3.Pipe
      fields: path
    Address:
      message: envoy.config.core.v3.Address
      fields: socket_address pipe
    Metadata:
      message: envoy.config.core.v3.Metadata
      fields: filter_metadata
    BindConfig:
      message: envoy.config.core.v3.BindConfig
      fields: source_address
    RuntimeDouble:
      message: envoy.config.core.v3.RuntimeDouble
      fields: default_value runtime_key
    TcpKeepalive:
      message: envoy.config.core.v3.TcpKeepalive
      fields: keepalive_probes? keepalive_time? keepalive_interval?
    CidrRange:
      message: envoy.config.core.v3.CidrRange
      fields: address_prefix prefix_len
    DataSource:
      message: envoy.config.core.v3.DataSource
      fields: filename inline_bytes inline_string
    HeaderValueOption:
      message: envoy.config.core.v3.HeaderValueOption
      fields: header append_action
    Http1ProtocolOptions:
      message: envoy.config.core.v3.Http1ProtocolOptions
      fields: accept_http_10
    Http2ProtocolOptions:
      message: envoy.config.core.v3.Http2ProtocolOptions
      fields: max_concurrent_streams?
    HttpProtocolOptions:
      message: envoy.config.core.v3.HttpProtocolOptions
      fields: idle_timeout? max_connection_duration? max_requests_per_connection?
    HttpUri:
      message: envoy.config.core.v3.HttpUri
      fields: uri cluster timeout?
    HttpService:
      message: envoy.config.core.v3.HttpService
      fields: http_uri request_headers_to_add
    FractionalPercent:
      message: envoy.type.v3.FractionalPercent
      fields: numerator denominator
    RuntimeFractionalPercent:
      message: envoy.config.core.v3.RuntimeFractionalPercent
      fields: default_value
    SubstitutionFormatString:
      message: envoy.config.core.v3.SubstitutionFormatString
      fields: json_format text_format_source
    UpstreamHttpProtocolOptions:
      message: envoy.config.core.v3.UpstreamHttpProtocolOptions
      fields: auto_sni
    Int32Range:
      message: envoy.type.v3.Int32Range
      fields: start end
    HttpStatus:
      message: envoy.type.v3.HttpStatus
      fields: code=int|str

listener:
  doc: Listeners and their network filters.
  classes:
    ApiListener:
      message: envoy.config.listener.v3.ApiListener
      fields: api_listener
    FilterChainMatch:
      message: envoy.config.listener.v3.FilterChainMatch
      fields: destination_port? prefix_ranges server_names transport_protocol application_protocols
    FilterChain:
      message: envoy.config.listener.v3.FilterChain
      fields: filter_chain_match filters metadata? transport_socket? name
    MatchSet:
      message: envoy.config.listener.v3.ListenerFilterChainMatchPredicate.MatchSet
      fields: rules
    ListenerFilterChainMatchPredicate:
      message: envoy.config.listener.v3.ListenerFilterChainMatchPredicate
      fields: or_match destination_port_range
    ListenerFilter:
      message: envoy.config.listener.v3.ListenerFilter
      fields: name typed_config filter_disabled?
    Listener:
      message: envoy.config.listener.v3.Listener
      fields: name address filter_chains! use_original_dst default_filter_chain? per_connection_buffer_limit_bytes
        listener_filters! listener_filters_timeout traffic_direction api_listener bind_to_port?
    FilterStateValue:
      message: envoy.extensions.filters.common.set_filter_state.v3.FilterStateValue
      fields: object_key format_string
    Rds:
      message: envoy.extensions.filters.network.http_connection_manager.v3.Rds
      fields: config_source route_config_name
    Tracing:
      message: envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.Tracing
      fields: random_sampling max_path_tag_length? custom_tags provider
    SetCurrentClientCertDetails:
      message: envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.SetCurrentClientCertDetails
      fields: subject cert dns uri
    UpgradeConfig:
      message: envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.UpgradeConfig
      fields: upgrade_type
    HttpConnectionManager:
      message: envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
      fields: stat_prefix rds route_config http_filters tracing? http_protocol_options server_name stream_idle_timeout
        access_log use_remote_address xff_num_trusted_hops forward_client_cert_details set_current_client_cert_details
        proxy_100_continue upgrade_configs normalize_path merge_slashes path_with_escaped_slashes_action
    SetFilterState:
      message: envoy.extensions.filters.network.set_filter_state.v3.Config
      fields: on_new_connection
    TcpClusterWeight:
      message: envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy.WeightedCluster.ClusterWeight
      fields: name weight
    TcpWeightedCluster:
      message: envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy.WeightedCluster
      fields: clusters
    TcpHashPolicy:
      message: envoy.type.v3.HashPolicy
      fields: source_ip
    TunnelingConfig:
      message: envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy.TunnelingConfig
      fields: hostname use_post
    TcpAccessLogOptions:
      message: envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy.TcpAccessLogOptions
      fields: flush_access_log_on_connected
    TcpProxy:
      message: envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      fields: stat_prefix cluster weighted_clusters idle_timeout? access_log access_log_options hash_policy
        tunneling_config max_downstream_connection_duration? upstream_connect_mode max_early_data_bytes
    UdpRoute:
      message: envoy.extensions.filters.udp.udp_proxy.v3.Route
      fields: cluster
    UdpProxyConfig:
      message: envoy.extensions.filters.udp.udp_proxy.v3.UdpProxyConfig
      fields: stat_prefix matcher
    ConsistentHashing:
      message: envoy.extensions.matching.input_matchers.consistent_hashing.v3.ConsistentHashing
      fields: threshold modulo

matcher:
  doc: Matchers of strings, metadata and connections.
  classes:
    RegexMatcher:
      message: envoy.type.matcher.v3.RegexMatcher
      fields: regex
    StringMatcher:
      message: envoy.type.matcher.v3.StringMatcher
      fields: exact prefix suffix safe_regex ignore_case
    PathMatcher:
      message: envoy.type.matcher.v3.PathMatcher
      fields: path
    PathSegment:
      message: envoy.type.matcher.v3.MetadataMatcher.PathSegment
      fields: key
    ListMatcher:
      message: envoy.type.matcher.v3.ListMatcher
      fields: one_of
    OrMatcher:
      message: envoy.type.matcher.v3.OrMatcher
      fields: value_matchers
    ValueMatcher:
      message: envoy.type.matcher.v3.ValueMatcher
      fields: string_match list_match or_match
    MetadataMatcher:
      message: envoy.type.matcher.v3.MetadataMatcher
      fields: filter path value invert
    RegexMatchAndSubstitute:
      message: envoy.type.matcher.v3.RegexMatchAndSubstitute
      fields: pattern substitution
    ListStringMatcher:
      message: envoy.type.matcher.v3.ListStringMatcher
      fields: patterns
    SinglePredicate:
      message: xds.type.matcher.v3.Matcher.MatcherList.Predicate.SinglePredicate
      fields: input custom_match
    Predicate:
      message: xds.type.matcher.v3.Matcher.MatcherList.Predicate
      fields: single_predicate
    OnMatch:
      message: xds.type.matcher.v3.Matcher.OnMatch
      fields: action
    FieldMatcher:
      message: xds.type.matcher.v3.Matcher.MatcherList.FieldMatcher
      fields: predicate on_match
    MatcherList:
      message: xds.type.matcher.v3.Matcher.MatcherList
      fields: matchers
    Matcher:
      message: xds.type.matcher.v3.Matcher
      fields: matcher_list

observability:
  doc: Access logs and tracers.
  classes:
    LogTypeFilter:
      message: envoy.config.accesslog.v3.LogTypeFilter
      fields: types exclude
    AndFilter:
      message: envoy.config.accesslog.v3.AndFilter
      fields: filters
    AccessLogFilter:
      message: envoy.config.accesslog.v3.AccessLogFilter
      fields: and_filter extension_filter log_type_filter
    AccessLog:
      message: envoy.config.accesslog.v3.AccessLog
      fields: name filter? typed_config
    OpenTelemetryConfig:
      message: envoy.config.trace.v3.OpenTelemetryConfig
      fields: grpc_service http_service service_name resource_detectors
    ZipkinConfig:
      message: envoy.config.trace.v3.ZipkinConfig
      fields: collector_cluster collector_endpoint collector_endpoint_version collector_hostname
    FileAccessLog:
      message: envoy.extensions.access_loggers.file.v3.FileAccessLog
      fields: path log_format
    ExpressionFilter:
      message: envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
      fields: expression
    CommonGrpcAccessLogConfig:
      message: envoy.extensions.access_loggers.grpc.v3.CommonGrpcAccessLogConfig
      fields: log_name grpc_service transport_api_version
    AnyValue:
      message: opentelemetry.proto.common.v1.AnyValue
      fields: string_value
    KeyValue:
      message: opentelemetry.proto.common.v1.KeyValue
      fields: key value
    KeyValueList:
      message: opentelemetry.proto.common.v1.KeyValueList
      fields: values
    OpenTelemetryAccessLogConfig:
      message: envoy.extensions.access_loggers.open_telemetry.v3.OpenTelemetryAccessLogConfig
      fields: common_config body attributes
    StatTag:
      message: envoy.extensions.access_loggers.stats.v3.Config.Tag
      fields: name value_format
    Stat:
      message: envoy.extensions.access_loggers.stats.v3.Config.Stat
      fields: name tags
    StatHistogram:
      message: envoy.extensions.access_loggers.stats.v3.Config.Histogram
      fields: stat value_format
    StatCounter:
      message: envoy.extensions.access_loggers.stats.v3.Config.Counter
      fields: stat value_format value_fixed
    StatsAccessLog:
      message: envoy.extensions.access_loggers.stats.v3.Config
      fields: stat_prefix histograms! counters!
    StdoutAccessLog:
      message: envoy.extensions.access_loggers.stream.v3.StdoutAccessLog
      fields: log_format

route:
  doc: Route configurations, and the filters that routes configure.
  classes:
    HeaderChanges:
      doc: The header modification fields shared by Envoy's Route and WeightedCluster.ClusterWeight.
      like: envoy.config.route.v3.Route
      fields: request_headers_to_add request_headers_to_remove? response_headers_to_add response_headers_to_remove?
    HostRewrite:
      doc: The host rewrite field shared by Envoy's RouteAction and WeightedCluster.ClusterWeight.
      like: envoy.config.route.v3.RouteAction
      fields: host_rewrite_literal?
    HeaderMatcher:
      message: envoy.config.route.v3.HeaderMatcher
      fields: name present_match string_match invert_match treat_missing_header_as_empty
    DirectResponseAction:
      message: envoy.config.route.v3.DirectResponseAction
      fields: status body?
    QueryParameterMatcher:
      message: envoy.config.route.v3.QueryParameterMatcher
      fields: name string_match present_match
    RedirectAction:
      message: envoy.config.route.v3.RedirectAction
      fields: scheme_redirect? host_redirect? port_redirect path_redirect? prefix_rewrite? regex_rewrite? response_code
    RetryBackOff:
      message: envoy.config.route.v3.RetryPolicy.RetryBackOff
      fields: base_interval?
    RetryPolicy:
      message: envoy.config.route.v3.RetryPolicy
      fields: retry_on num_retries per_try_timeout? retry_priority? retry_host_predicate?
        host_selection_retry_max_attempts retriable_status_codes retry_back_off?
    RouteMatch:
      message: envoy.config.route.v3.RouteMatch
      fields: prefix path safe_regex path_separated_prefix case_sensitive headers query_parameters dynamic_metadata
    ClusterWeight(HeaderChanges, HostRewrite, total=False):
      message: envoy.config.route.v3.WeightedCluster.ClusterWeight
      fields: name weight
    WeightedCluster:
      message: envoy.config.route.v3.WeightedCluster
      fields: clusters
    RequestMirrorPolicy:
      message: envoy.config.route.v3.RouteAction.RequestMirrorPolicy
      fields: cluster runtime_fraction disable_shadow_host_suffix_append
    HashedHeader:
      message: envoy.config.route.v3.RouteAction.HashPolicy.Header
      fields: header_name
    HashedCookie:
      message: envoy.config.route.v3.RouteAction.HashPolicy.Cookie
      fields: name ttl? path attributes
    ConnectionProperties:
      message: envoy.config.route.v3.RouteAction.HashPolicy.ConnectionProperties
      fields: source_ip
    HashedQueryParameter:
      message: envoy.config.route.v3.RouteAction.HashPolicy.QueryParameter
      fields: name
    HashPolicy:
      message: envoy.config.route.v3.RouteAction.HashPolicy
      fields: header cookie connection_properties query_parameter
    MaxStreamDuration:
      message: envoy.config.route.v3.RouteAction.MaxStreamDuration
      fields: max_stream_duration?
    RouteAction(HostRewrite, total=False):
      message: envoy.config.route.v3.RouteAction
      fields: cluster weighted_clusters cluster_not_found_response_code? prefix_rewrite? regex_rewrite? timeout?
        retry_policy? request_mirror_policies! hash_policy max_stream_duration
    Route(HeaderChanges, total=False):
      message: envoy.config.route.v3.Route
      fields: name match route redirect direct_response non_forwarding_action metadata typed_per_filter_config!
        stat_prefix?
    VirtualHost:
      message: envoy.config.route.v3.VirtualHost
      fields: name domains routes! require_tls include_request_attempt_count
    RouteConfiguration:
      message: envoy.config.route.v3.RouteConfiguration
      fields: name virtual_hosts=VirtualHost|Message validate_clusters max_direct_response_body_size_bytes
        ignore_port_in_host_matching
    FaultDelay:
      message: envoy.extensions.filters.common.fault.v3.FaultDelay
      fields: fixed_delay? percentage
    CorsPolicy:
      message: envoy.extensions.filters.http.cors.v3.CorsPolicy
      fields: allow_origin_string_match allow_methods allow_headers expose_headers max_age? allow_credentials?
        forward_not_matching_preflights
    FaultAbort:
      message: envoy.extensions.filters.http.fault.v3.FaultAbort
      fields: http_status grpc_status percentage
    HTTPFault:
      message: envoy.extensions.filters.http.fault.v3.HTTPFault
      fields: delay abort
    PreviousPrioritiesConfig:
      message: envoy.extensions.retry.priority.previous_priorities.v3.PreviousPrioritiesConfig
      fields: update_frequency

security:
  doc: The RBAC, JWT and external authorization filters.
  classes:
    RequestMatch:
      doc: The request matching fields shared by Envoy's RBAC Permission and Principal.
      like: envoy.config.rbac.v3.Permission
      fields: header url_path
    PermissionSet:
      message: envoy.config.rbac.v3.Permission.Set
      fields: rules
    Permission(RequestMatch, total=False):
      message: envoy.config.rbac.v3.Permission
      fields: and_rules or_rules any destination_ip destination_port metadata not_rule requested_server_name
    PrincipalSet:
      message: envoy.config.rbac.v3.Principal.Set
      fields: ids
    Authenticated:
      message: envoy.config.rbac.v3.Principal.Authenticated
      fields: principal_name
    Principal(RequestMatch, total=False):
      message: envoy.config.rbac.v3.Principal
      fields: and_ids or_ids any authenticated direct_remote_ip remote_ip metadata not_id
    Policy:
      message: envoy.config.rbac.v3.Policy
      fields: permissions principals
    RBACRules:
      message: envoy.config.rbac.v3.RBAC
      fields: action policies!
    AuthorizationRequest:
      message: envoy.extensions.filters.http.ext_authz.v3.AuthorizationRequest
      fields: headers_to_add
    AuthorizationResponse:
      message: envoy.extensions.filters.http.ext_authz.v3.AuthorizationResponse
      fields: allowed_upstream_headers? allowed_client_headers? allowed_client_headers_on_success?
    AuthorizationService:
      message: envoy.extensions.filters.http.ext_authz.v3.HttpService
      fields: server_uri path_prefix? authorization_request authorization_response
    ExtAuthz:
      message: envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
      fields: grpc_service http_service transport_api_version failure_mode_allow? with_request_body? clear_route_cache?
        status_on_error filter_enabled_metadata stat_prefix allowed_headers?
    JwtHeader:
      message: envoy.extensions.filters.http.jwt_authn.v3.JwtHeader
      fields: name value_prefix?
    NormalizePayload:
      message: envoy.extensions.filters.http.jwt_authn.v3.JwtProvider.NormalizePayload
      fields: space_delimited_claims
    JwtClaimToHeader:
      message: envoy.extensions.filters.http.jwt_authn.v3.JwtClaimToHeader
      fields: header_name claim_name
    JwtProvider:
      message: envoy.extensions.filters.http.jwt_authn.v3.JwtProvider
      fields: issuer? audiences? local_jwks forward? from_headers from_params? from_cookies? forward_payload_header?
        payload_in_metadata normalize_payload_in_metadata claim_to_headers clear_route_cache
    JwtRequirementOrList:
      message: envoy.extensions.filters.http.jwt_authn.v3.JwtRequirementOrList
      fields: requirements
    JwtRequirementAndList:
      message: envoy.extensions.filters.http.jwt_authn.v3.JwtRequirementAndList
      fields: requirements
    JwtRequirement:
      message: envoy.extensions.filters.http.jwt_authn.v3.JwtRequirement
      fields: provider_name requires_any requires_all allow_missing
    RequirementRule:
      message: envoy.extensions.filters.http.jwt_authn.v3.RequirementRule
      fields: match requires
    JwtAuthentication:
      message: envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
      fields: providers rules bypass_cors_preflight
    HttpRBAC:
      message: envoy.extensions.filters.http.rbac.v3.RBAC
      fields: rules shadow_rules shadow_rules_stat_prefix
    NetworkRBAC:
      message: envoy.extensions.filters.network.rbac.v3.RBAC
      fields: rules shadow_rules shadow_rules_stat_prefix stat_prefix

tls:
  doc: TLS contexts, secrets and other transport sockets.
  classes:
    ProxyProtocolUpstreamTransport:
      message: envoy.extensions.transport_sockets.proxy_protocol.v3.ProxyProtocolUpstreamTransport
      fields: config transport_socket
    CertificateProviderPluginInstance:
      message: envoy.extensions.transport_sockets.tls.v3.CertificateProviderPluginInstance
      fields: instance_name
    SubjectAltNameMatcher:
      message: envoy.extensions.transport_sockets.tls.v3.SubjectAltNameMatcher
      fields: san_type matcher
    CertificateValidationContext:
      message: envoy.extensions.transport_sockets.tls.v3.CertificateValidationContext
      fields: trusted_ca ca_certificate_provider_instance verify_certificate_spki? verify_certificate_hash?
        match_typed_subject_alt_names match_subject_alt_names crl? trust_chain_verification
    TlsParameters:
      message: envoy.extensions.transport_sockets.tls.v3.TlsParameters
      fields: tls_minimum_protocol_version tls_maximum_protocol_version cipher_suites ecdh_curves
    TlsCertificate:
      message: envoy.extensions.transport_sockets.tls.v3.TlsCertificate
      fields: certificate_chain private_key
    SdsSecretConfig:
      message: envoy.extensions.transport_sockets.tls.v3.SdsSecretConfig
      fields: name sds_config
    CombinedCertificateValidationContext:
      message: envoy.extensions.transport_sockets.tls.v3.CommonTlsContext.CombinedCertificateValidationContext
      fields: default_validation_context validation_context_sds_secret_config
    CommonTlsContext:
      message: envoy.extensions.transport_sockets.tls.v3.CommonTlsContext
      fields: tls_params tls_certificates tls_certificate_sds_secret_configs tls_certificate_provider_instance
        validation_context combined_validation_context alpn_protocols
    DownstreamTlsContext:
      message: envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
      fields: common_tls_context require_client_certificate
    Secret:
      message: envoy.extensions.transport_sockets.tls.v3.Secret
      fields: name tls_certificate validation_context
    UpstreamTlsContext:
      message: envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
      fields: common_tls_context sni auto_sni_san_validation
