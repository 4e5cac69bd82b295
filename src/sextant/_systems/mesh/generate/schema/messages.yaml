# The messages of Envoy that the generators use: `NAME: MESSAGE`, then the fields whose type is not the usual one.
#
# After a field: `?` it may be None, which leaves it out; `!` its list or dict is changed later; `=TYPE` the type of its
# values, in place of the descriptor's. With `only`, the type has no other fields, so that `**` can merge it with
# a type of another message.

# Clusters and their endpoints
RetryBudget: envoy.config.cluster.v3.CircuitBreakers.Thresholds.RetryBudget min_retry_concurrency?
Thresholds: envoy.config.cluster.v3.CircuitBreakers.Thresholds
CircuitBreakers: envoy.config.cluster.v3.CircuitBreakers
TransportSocketMatch: envoy.config.cluster.v3.Cluster.TransportSocketMatch
EdsClusterConfig: envoy.config.cluster.v3.Cluster.EdsClusterConfig
Endpoint: envoy.config.endpoint.v3.Endpoint
LbEndpoint: envoy.config.endpoint.v3.LbEndpoint metadata?
LocalityLbEndpoints: envoy.config.endpoint.v3.LocalityLbEndpoints
ClusterLoadAssignment: envoy.config.endpoint.v3.ClusterLoadAssignment
OutlierDetection: envoy.config.cluster.v3.OutlierDetection interval? base_ejection_time? max_ejection_percent?
  split_external_local_origin_errors?
RingHashLbConfig: envoy.config.cluster.v3.Cluster.RingHashLbConfig
MaglevLbConfig: envoy.config.cluster.v3.Cluster.MaglevLbConfig table_size?
OriginalDstLbConfig: envoy.config.cluster.v3.Cluster.OriginalDstLbConfig upstream_port_override=int|str
SlowStartConfig: envoy.config.cluster.v3.Cluster.SlowStartConfig slow_start_window?
LeastRequestLbConfig: envoy.config.cluster.v3.Cluster.LeastRequestLbConfig
RoundRobinLbConfig: envoy.config.cluster.v3.Cluster.RoundRobinLbConfig
CommonLbConfig: envoy.config.cluster.v3.Cluster.CommonLbConfig
UpstreamConnectionOptions: envoy.config.cluster.v3.UpstreamConnectionOptions
Cluster: envoy.config.cluster.v3.Cluster connect_timeout? original_dst_lb_config? metadata?
ExplicitHttpConfig: envoy.extensions.upstreams.http.v3.HttpProtocolOptions.ExplicitHttpConfig
UseDownstreamHttpConfig: envoy.extensions.upstreams.http.v3.HttpProtocolOptions.UseDownstreamHttpConfig
UpstreamProtocolOptions: envoy.extensions.upstreams.http.v3.HttpProtocolOptions

# Addresses, data sources, services and other messages that all parts of the configuration use
Empty: google.protobuf.Empty
Extension: envoy.config.core.v3.TypedExtensionConfig
Percent: envoy.type.v3.Percent
PathConfigSource: envoy.config.core.v3.PathConfigSource
EnvoyGrpc: envoy.config.core.v3.GrpcService.EnvoyGrpc
HeaderValue: envoy.config.core.v3.HeaderValue
GrpcService: envoy.config.core.v3.GrpcService timeout?
ApiConfigSource: envoy.config.core.v3.ApiConfigSource
ConfigSource: envoy.config.core.v3.ConfigSource
Locality: envoy.config.core.v3.Locality
SocketAddress: envoy.config.core.v3.SocketAddress
Pipe: envoy.config.core.v3.Pipe
Address: envoy.config.core.v3.Address
Metadata: envoy.config.core.v3.Metadata
BindConfig: envoy.config.core.v3.BindConfig
RuntimeDouble: envoy.config.core.v3.RuntimeDouble
TcpKeepalive: envoy.config.core.v3.TcpKeepalive keepalive_probes? keepalive_time? keepalive_interval?
CidrRange: envoy.config.core.v3.CidrRange
DataSource: envoy.config.core.v3.DataSource
HeaderValueOption: envoy.config.core.v3.HeaderValueOption
Http1ProtocolOptions: envoy.config.core.v3.Http1ProtocolOptions
Http2ProtocolOptions: envoy.config.core.v3.Http2ProtocolOptions max_concurrent_streams?
HttpProtocolOptions: envoy.config.core.v3.HttpProtocolOptions idle_timeout? max_connection_duration?
  max_requests_per_connection?
HttpUri: envoy.config.core.v3.HttpUri timeout?
HttpService: envoy.config.core.v3.HttpService
FractionalPercent: envoy.type.v3.FractionalPercent
RuntimeFractionalPercent: envoy.config.core.v3.RuntimeFractionalPercent
SubstitutionFormatString: envoy.config.core.v3.SubstitutionFormatString
UpstreamHttpProtocolOptions: envoy.config.core.v3.UpstreamHttpProtocolOptions
Int32Range: envoy.type.v3.Int32Range
HttpStatus: envoy.type.v3.HttpStatus code=int|str

# Listeners and their network filters
ApiListener: envoy.config.listener.v3.ApiListener
FilterChainMatch: envoy.config.listener.v3.FilterChainMatch destination_port?
FilterChain: envoy.config.listener.v3.FilterChain metadata? transport_socket?
MatchSet: envoy.config.listener.v3.ListenerFilterChainMatchPredicate.MatchSet
ListenerFilterChainMatchPredicate: envoy.config.listener.v3.ListenerFilterChainMatchPredicate
ListenerFilter: envoy.config.listener.v3.ListenerFilter filter_disabled?
Listener: envoy.config.listener.v3.Listener filter_chains! default_filter_chain? listener_filters! bind_to_port?
FilterStateValue: envoy.extensions.filters.common.set_filter_state.v3.FilterStateValue
Rds: envoy.extensions.filters.network.http_connection_manager.v3.Rds
Tracing: envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.Tracing max_path_tag_length?
SetCurrentClientCertDetails:
  envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.SetCurrentClientCertDetails
UpgradeConfig: envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.UpgradeConfig
HttpConnectionManager: envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager tracing?
SetFilterState: envoy.extensions.filters.network.set_filter_state.v3.Config
TcpClusterWeight: envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy.WeightedCluster.ClusterWeight
TcpWeightedCluster: envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy.WeightedCluster
TcpHashPolicy: envoy.type.v3.HashPolicy
TunnelingConfig: envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy.TunnelingConfig
TcpAccessLogOptions: envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy.TcpAccessLogOptions
TcpProxy: envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy idle_timeout? max_downstream_connection_duration?
UdpRoute: envoy.extensions.filters.udp.udp_proxy.v3.Route
UdpProxyConfig: envoy.extensions.filters.udp.udp_proxy.v3.UdpProxyConfig
ConsistentHashing: envoy.extensions.matching.input_matchers.consistent_hashing.v3.ConsistentHashing

# Matchers of strings, metadata and connections
RegexMatcher: envoy.type.matcher.v3.RegexMatcher
StringMatcher: envoy.type.matcher.v3.StringMatcher
PathMatcher: envoy.type.matcher.v3.PathMatcher
PathSegment: envoy.type.matcher.v3.MetadataMatcher.PathSegment
ListMatcher: envoy.type.matcher.v3.ListMatcher
OrMatcher: envoy.type.matcher.v3.OrMatcher
ValueMatcher: envoy.type.matcher.v3.ValueMatcher
MetadataMatcher: envoy.type.matcher.v3.MetadataMatcher
RegexMatchAndSubstitute: envoy.type.matcher.v3.RegexMatchAndSubstitute
ListStringMatcher: envoy.type.matcher.v3.ListStringMatcher
SinglePredicate: xds.type.matcher.v3.Matcher.MatcherList.Predicate.SinglePredicate
Predicate: xds.type.matcher.v3.Matcher.MatcherList.Predicate
OnMatch: xds.type.matcher.v3.Matcher.OnMatch
FieldMatcher: xds.type.matcher.v3.Matcher.MatcherList.FieldMatcher
MatcherList: xds.type.matcher.v3.Matcher.MatcherList
Matcher: xds.type.matcher.v3.Matcher

# Access logs and tracers
LogTypeFilter: envoy.config.accesslog.v3.LogTypeFilter
AndFilter: envoy.config.accesslog.v3.AndFilter
AccessLogFilter: envoy.config.accesslog.v3.AccessLogFilter
AccessLog: envoy.config.accesslog.v3.AccessLog filter?
OpenTelemetryConfig: envoy.config.trace.v3.OpenTelemetryConfig
ZipkinConfig: envoy.config.trace.v3.ZipkinConfig
FileAccessLog: envoy.extensions.access_loggers.file.v3.FileAccessLog
ExpressionFilter: envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
CommonGrpcAccessLogConfig: envoy.extensions.access_loggers.grpc.v3.CommonGrpcAccessLogConfig
AnyValue: opentelemetry.proto.common.v1.AnyValue
KeyValue: opentelemetry.proto.common.v1.KeyValue
KeyValueList: opentelemetry.proto.common.v1.KeyValueList
OpenTelemetryAccessLogConfig: envoy.extensions.access_loggers.open_telemetry.v3.OpenTelemetryAccessLogConfig
StatTag: envoy.extensions.access_loggers.stats.v3.Config.Tag
Stat: envoy.extensions.access_loggers.stats.v3.Config.Stat
StatHistogram: envoy.extensions.access_loggers.stats.v3.Config.Histogram
StatCounter: envoy.extensions.access_loggers.stats.v3.Config.Counter
StatsAccessLog: envoy.extensions.access_loggers.stats.v3.Config histograms! counters!
StdoutAccessLog: envoy.extensions.access_loggers.stream.v3.StdoutAccessLog

# Route configurations, and the filters that routes configure
HeaderChanges: envoy.config.route.v3.Route only request_headers_to_add request_headers_to_remove?
  response_headers_to_add response_headers_to_remove?
HostRewrite: envoy.config.route.v3.RouteAction only host_rewrite_literal?
HeaderMatcher: envoy.config.route.v3.HeaderMatcher only name present_match string_match invert_match
  treat_missing_header_as_empty
DirectResponseAction: envoy.config.route.v3.DirectResponseAction body?
QueryParameterMatcher: envoy.config.route.v3.QueryParameterMatcher
RedirectAction: envoy.config.route.v3.RedirectAction scheme_redirect? host_redirect? path_redirect? prefix_rewrite?
  regex_rewrite?
RetryBackOff: envoy.config.route.v3.RetryPolicy.RetryBackOff base_interval?
RetryPolicy: envoy.config.route.v3.RetryPolicy per_try_timeout? retry_priority? retry_host_predicate? retry_back_off?
RouteMatch: envoy.config.route.v3.RouteMatch
ClusterWeight: envoy.config.route.v3.WeightedCluster.ClusterWeight only name weight request_headers_to_add
  request_headers_to_remove? response_headers_to_add response_headers_to_remove? host_rewrite_literal?
WeightedCluster: envoy.config.route.v3.WeightedCluster
RequestMirrorPolicy: envoy.config.route.v3.RouteAction.RequestMirrorPolicy
HashedHeader: envoy.config.route.v3.RouteAction.HashPolicy.Header
HashedCookie: envoy.config.route.v3.RouteAction.HashPolicy.Cookie ttl?
ConnectionProperties: envoy.config.route.v3.RouteAction.HashPolicy.ConnectionProperties
HashedQueryParameter: envoy.config.route.v3.RouteAction.HashPolicy.QueryParameter
HashPolicy: envoy.config.route.v3.RouteAction.HashPolicy
MaxStreamDuration: envoy.config.route.v3.RouteAction.MaxStreamDuration max_stream_duration?
RouteAction: envoy.config.route.v3.RouteAction cluster_not_found_response_code? prefix_rewrite? regex_rewrite? timeout?
  retry_policy? request_mirror_policies! host_rewrite_literal?
Route: envoy.config.route.v3.Route typed_per_filter_config! stat_prefix? request_headers_to_remove?
  response_headers_to_remove?
VirtualHost: envoy.config.route.v3.VirtualHost routes!
RouteConfiguration: envoy.config.route.v3.RouteConfiguration virtual_hosts=VirtualHost|Message
FaultDelay: envoy.extensions.filters.common.fault.v3.FaultDelay fixed_delay?
CorsPolicy: envoy.extensions.filters.http.cors.v3.CorsPolicy max_age? allow_credentials?
FaultAbort: envoy.extensions.filters.http.fault.v3.FaultAbort
HTTPFault: envoy.extensions.filters.http.fault.v3.HTTPFault
PreviousPrioritiesConfig: envoy.extensions.retry.priority.previous_priorities.v3.PreviousPrioritiesConfig

# The RBAC, JWT and external authorization filters
RequestMatch: envoy.config.rbac.v3.Permission only header url_path
PermissionSet: envoy.config.rbac.v3.Permission.Set
Permission: envoy.config.rbac.v3.Permission
PrincipalSet: envoy.config.rbac.v3.Principal.Set
Authenticated: envoy.config.rbac.v3.Principal.Authenticated
Principal: envoy.config.rbac.v3.Principal
Policy: envoy.config.rbac.v3.Policy
RBACRules: envoy.config.rbac.v3.RBAC policies!
AuthorizationRequest: envoy.extensions.filters.http.ext_authz.v3.AuthorizationRequest
AuthorizationResponse: envoy.extensions.filters.http.ext_authz.v3.AuthorizationResponse allowed_upstream_headers?
  allowed_client_headers? allowed_client_headers_on_success?
AuthorizationService: envoy.extensions.filters.http.ext_authz.v3.HttpService path_prefix?
ExtAuthz: envoy.extensions.filters.http.ext_authz.v3.ExtAuthz failure_mode_allow? with_request_body? clear_route_cache?
  allowed_headers?
JwtHeader: envoy.extensions.filters.http.jwt_authn.v3.JwtHeader value_prefix?
NormalizePayload: envoy.extensions.filters.http.jwt_authn.v3.JwtProvider.NormalizePayload
JwtClaimToHeader: envoy.extensions.filters.http.jwt_authn.v3.JwtClaimToHeader
JwtProvider: envoy.extensions.filters.http.jwt_authn.v3.JwtProvider issuer? audiences? forward? from_params?
  from_cookies? forward_payload_header?
JwtRequirementOrList: envoy.extensions.filters.http.jwt_authn.v3.JwtRequirementOrList
JwtRequirementAndList: envoy.extensions.filters.http.jwt_authn.v3.JwtRequirementAndList
JwtRequirement: envoy.extensions.filters.http.jwt_authn.v3.JwtRequirement
RequirementRule: envoy.extensions.filters.http.jwt_authn.v3.RequirementRule
JwtAuthentication: envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
HttpRBAC: envoy.extensions.filters.http.rbac.v3.RBAC only rules shadow_rules shadow_rules_stat_prefix
NetworkRBAC: envoy.extensions.filters.network.rbac.v3.RBAC only rules shadow_rules shadow_rules_stat_prefix
  stat_prefix

# TLS contexts, secrets and other transport sockets
ProxyProtocolUpstreamTransport: envoy.extensions.transport_sockets.proxy_protocol.v3.ProxyProtocolUpstreamTransport
CertificateProviderPluginInstance: envoy.extensions.transport_sockets.tls.v3.CertificateProviderPluginInstance
SubjectAltNameMatcher: envoy.extensions.transport_sockets.tls.v3.SubjectAltNameMatcher
CertificateValidationContext: envoy.extensions.transport_sockets.tls.v3.CertificateValidationContext
  verify_certificate_spki? verify_certificate_hash? crl?
TlsParameters: envoy.extensions.transport_sockets.tls.v3.TlsParameters
TlsCertificate: envoy.extensions.transport_sockets.tls.v3.TlsCertificate
SdsSecretConfig: envoy.extensions.transport_sockets.tls.v3.SdsSecretConfig
CombinedCertificateValidationContext:
  envoy.extensions.transport_sockets.tls.v3.CommonTlsContext.CombinedCertificateValidationContext
CommonTlsContext: envoy.extensions.transport_sockets.tls.v3.CommonTlsContext
DownstreamTlsContext: envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
Secret: envoy.extensions.transport_sockets.tls.v3.Secret
UpstreamTlsContext: envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
