"""Configuration of the ``loadbalancing`` exporter."""

import msgspec

from sextant._systems.collector.component import Config, Duration, Section
from sextant._systems.collector.exporterhelper.config import QueueConfig, RetryConfig
from sextant._systems.collector.exporters.loadbalancing.routing import RoutingKey
from sextant._systems.collector.exporters.otlp.exporter import OTLPExporterConfig


class BackendConfig(OTLPExporterConfig, frozen=True):
    """The OTLP exporter settings used for each backend. The endpoint comes from the resolver."""

    endpoint: str = "resolved:4317"


class ProtocolConfig(Config, frozen=True):
    """The protocol settings for the backends."""

    otlp: BackendConfig = BackendConfig()


class StaticConfig(Config, frozen=True):
    """The static resolver: a fixed list of backends."""

    hostnames: list[str] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        if not self.hostnames:
            raise ValueError("no hostnames specified to resolve the backends")


class DNSConfig(Config, frozen=True):
    """The DNS resolver: all addresses of a host name, refreshed periodically."""

    hostname: str = ""
    port: str | int = "4317"
    interval: Duration = Duration(5)
    timeout: Duration = Duration(1)

    def __post_init__(self) -> None:
        if not self.hostname:
            raise ValueError("no hostname specified to resolve the backends")


class KubernetesConfig(Config, frozen=True):
    """The Kubernetes resolver: the pods behind a Service, given as ``name`` or ``name.namespace``."""

    service: str = ""
    ports: list[int] = msgspec.field(default_factory=lambda: [4317])
    timeout: Duration = Duration(1)
    return_hostnames: bool = False

    def __post_init__(self) -> None:
        if not self.service:
            raise ValueError("no service specified to resolve the backends")


class ResolverConfig(Config, frozen=True):
    """The backend resolver. Exactly one must be set."""

    static: Section[StaticConfig] = None
    dns: Section[DNSConfig] = None
    k8s: Section[KubernetesConfig] = None


class LoadBalancingConfig(Config, frozen=True):
    """The backends and the routing key, which defaults to the trace ID, or the service for metrics."""

    protocol: ProtocolConfig = ProtocolConfig()
    resolver: ResolverConfig = ResolverConfig()
    routing_key: RoutingKey = ""
    routing_attributes: list[str] = msgspec.field(default_factory=list)
    timeout: Duration = Duration(0)
    sending_queue: QueueConfig | None = None
    retry_on_failure: RetryConfig = RetryConfig(enabled=False)

    def __post_init__(self) -> None:
        given = [self.resolver.static, self.resolver.dns, self.resolver.k8s]
        if sum(resolver is not None for resolver in given) != 1:
            raise ValueError("exactly one resolver must be specified: static, dns or k8s")
        if self.routing_key == "attributes" and not self.routing_attributes:
            raise ValueError("'routing_attributes' must be given for the routing key 'attributes'")
