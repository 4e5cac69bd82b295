"""Access logs and tracers."""

from collections.abc import Sequence
from typing import TypedDict

from sextant.foundation.jsonio import JSONMapping
from sextant.mesh.generate.schema.core import Extension, GrpcService, HttpService, SubstitutionFormatString


class LogTypeFilter(TypedDict, total=False):
    """envoy.config.accesslog.v3.LogTypeFilter"""

    types: Sequence[str]
    exclude: bool


class AndFilter(TypedDict, total=False):
    """envoy.config.accesslog.v3.AndFilter"""

    filters: Sequence["AccessLogFilter"]


class AccessLogFilter(TypedDict, total=False):
    """envoy.config.accesslog.v3.AccessLogFilter"""

    and_filter: AndFilter
    extension_filter: Extension
    log_type_filter: LogTypeFilter


class AccessLog(TypedDict, total=False):
    """envoy.config.accesslog.v3.AccessLog"""

    name: str
    filter: AccessLogFilter | None
    typed_config: JSONMapping


class OpenTelemetryConfig(TypedDict, total=False):
    """envoy.config.trace.v3.OpenTelemetryConfig"""

    grpc_service: GrpcService
    http_service: HttpService
    service_name: str
    resource_detectors: Sequence[Extension]


class ZipkinConfig(TypedDict, total=False):
    """envoy.config.trace.v3.ZipkinConfig"""

    collector_cluster: str
    collector_endpoint: str
    collector_endpoint_version: str
    collector_hostname: str


class FileAccessLog(TypedDict, total=False):
    """envoy.extensions.access_loggers.file.v3.FileAccessLog"""

    path: str
    log_format: SubstitutionFormatString


class ExpressionFilter(TypedDict, total=False):
    """envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter"""

    expression: str


class CommonGrpcAccessLogConfig(TypedDict, total=False):
    """envoy.extensions.access_loggers.grpc.v3.CommonGrpcAccessLogConfig"""

    log_name: str
    grpc_service: GrpcService
    transport_api_version: str


class AnyValue(TypedDict, total=False):
    """opentelemetry.proto.common.v1.AnyValue"""

    string_value: str


class KeyValue(TypedDict, total=False):
    """opentelemetry.proto.common.v1.KeyValue"""

    key: str
    value: AnyValue


class KeyValueList(TypedDict, total=False):
    """opentelemetry.proto.common.v1.KeyValueList"""

    values: Sequence[KeyValue]


class OpenTelemetryAccessLogConfig(TypedDict, total=False):
    """envoy.extensions.access_loggers.open_telemetry.v3.OpenTelemetryAccessLogConfig"""

    common_config: CommonGrpcAccessLogConfig
    body: AnyValue
    attributes: KeyValueList


class StatTag(TypedDict, total=False):
    """envoy.extensions.access_loggers.stats.v3.Config.Tag"""

    name: str
    value_format: str


class Stat(TypedDict, total=False):
    """envoy.extensions.access_loggers.stats.v3.Config.Stat"""

    name: str
    tags: Sequence[StatTag]


class StatHistogram(TypedDict, total=False):
    """envoy.extensions.access_loggers.stats.v3.Config.Histogram"""

    stat: Stat
    value_format: str


class StatCounter(TypedDict, total=False):
    """envoy.extensions.access_loggers.stats.v3.Config.Counter"""

    stat: Stat
    value_format: str
    value_fixed: int


class StatsAccessLog(TypedDict, total=False):
    """envoy.extensions.access_loggers.stats.v3.Config"""

    stat_prefix: str
    histograms: list[StatHistogram]
    counters: list[StatCounter]


class StdoutAccessLog(TypedDict, total=False):
    """envoy.extensions.access_loggers.stream.v3.StdoutAccessLog"""

    log_format: SubstitutionFormatString
