"""Addresses, data sources, services and other messages that all parts of the configuration use."""

from collections.abc import Mapping, Sequence
from typing import TypedDict

from sextant.foundation.jsonio import JSONMapping


class Empty(TypedDict):
    """A message without fields, whose presence is the setting."""


class Extension(TypedDict):
    """envoy.config.core.v3.TypedExtensionConfig

    Filters, transport sockets and tracers have the same two fields.
    """

    name: str
    typed_config: JSONMapping


class Percent(TypedDict, total=False):
    """envoy.type.v3.Percent"""

    value: float


class PathConfigSource(TypedDict, total=False):
    """envoy.config.core.v3.PathConfigSource"""

    path: str


class EnvoyGrpc(TypedDict, total=False):
    """envoy.config.core.v3.GrpcService.EnvoyGrpc"""

    cluster_name: str
    authority: str


class HeaderValue(TypedDict, total=False):
    """envoy.config.core.v3.HeaderValue"""

    key: str
    value: str


class GrpcService(TypedDict, total=False):
    """envoy.config.core.v3.GrpcService"""

    envoy_grpc: EnvoyGrpc
    timeout: str | None
    initial_metadata: Sequence[HeaderValue]


class ApiConfigSource(TypedDict, total=False):
    """envoy.config.core.v3.ApiConfigSource"""

    api_type: str
    transport_api_version: str
    grpc_services: Sequence[GrpcService]


class ConfigSource(TypedDict, total=False):
    """envoy.config.core.v3.ConfigSource"""

    path_config_source: PathConfigSource
    api_config_source: ApiConfigSource
    ads: Empty
    initial_fetch_timeout: str
    resource_api_version: str


class Locality(TypedDict, total=False):
    """envoy.config.core.v3.Locality"""

    region: str
    zone: str
    sub_zone: str


class SocketAddress(TypedDict, total=False):
    """envoy.config.core.v3.SocketAddress"""

    protocol: str
    address: str
    port_value: int


class Pipe(TypedDict, total=False):
    """envoy.config.core.v3.Pipe"""

    path: str


class Address(TypedDict, total=False):
    """envoy.config.core.v3.Address"""

    socket_address: SocketAddress
    pipe: Pipe


class Metadata(TypedDict, total=False):
    """envoy.config.core.v3.Metadata"""

    filter_metadata: Mapping[str, JSONMapping]


class BindConfig(TypedDict, total=False):
    """envoy.config.core.v3.BindConfig"""

    source_address: SocketAddress


class RuntimeDouble(TypedDict, total=False):
    """envoy.config.core.v3.RuntimeDouble"""

    default_value: float
    runtime_key: str


class TcpKeepalive(TypedDict, total=False):
    """envoy.config.core.v3.TcpKeepalive"""

    keepalive_probes: int | None
    keepalive_time: int | None
    keepalive_interval: int | None


class CidrRange(TypedDict, total=False):
    """envoy.config.core.v3.CidrRange"""

    address_prefix: str
    prefix_len: int


class DataSource(TypedDict, total=False):
    """envoy.config.core.v3.DataSource"""

    filename: str
    inline_bytes: str
    inline_string: str


class HeaderValueOption(TypedDict, total=False):
    """envoy.config.core.v3.HeaderValueOption"""

    header: HeaderValue
    append_action: str


class Http1ProtocolOptions(TypedDict, total=False):
    """envoy.config.core.v3.Http1ProtocolOptions"""

    accept_http_10: bool


class Http2ProtocolOptions(TypedDict, total=False):
    """envoy.config.core.v3.Http2ProtocolOptions"""

    max_concurrent_streams: int | None


class HttpProtocolOptions(TypedDict, total=False):
    """envoy.config.core.v3.HttpProtocolOptions"""

    idle_timeout: str | None
    max_connection_duration: str | None
    max_requests_per_connection: int | None


class HttpUri(TypedDict, total=False):
    """envoy.config.core.v3.HttpUri"""

    uri: str
    cluster: str
    timeout: str | None


class HttpService(TypedDict, total=False):
    """envoy.config.core.v3.HttpService"""

    http_uri: HttpUri
    request_headers_to_add: Sequence[HeaderValueOption]


class FractionalPercent(TypedDict, total=False):
    """envoy.type.v3.FractionalPercent"""

    numerator: int
    denominator: str


class RuntimeFractionalPercent(TypedDict, total=False):
    """envoy.config.core.v3.RuntimeFractionalPercent"""

    default_value: FractionalPercent


class SubstitutionFormatString(TypedDict, total=False):
    """envoy.config.core.v3.SubstitutionFormatString"""

    json_format: JSONMapping
    text_format_source: DataSource


class UpstreamHttpProtocolOptions(TypedDict, total=False):
    """envoy.config.core.v3.UpstreamHttpProtocolOptions"""

    auto_sni: bool


class Int32Range(TypedDict, total=False):
    """envoy.type.v3.Int32Range"""

    start: int
    end: int


class HttpStatus(TypedDict, total=False):
    """envoy.type.v3.HttpStatus"""

    code: int | str
