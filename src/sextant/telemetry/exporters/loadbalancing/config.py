"""What ``loadbalancing`` may be told."""

import msgspec

from sextant.telemetry.component import Config, Duration, Section
from sextant.telemetry.exporters.loadbalancing.routing import RoutingKey
from sextant.telemetry.exporters.otlp.exporter import OTLPExporterConfig
from sextant.telemetry.sending.config import QueueConfig, RetryConfig


class BackendConfig(OTLPExporterConfig, frozen=True):
    """The OTLP exporter's keys; the endpoint comes from the resolver."""

    endpoint: str = "resolved:4317"


class ProtocolConfig(Config, frozen=True):
    """How to speak with the back ends."""

    otlp: BackendConfig = BackendConfig()


class StaticConfig(Config, frozen=True):
    """A list that does not change."""

    hostnames: list[str] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        if not self.hostnames:
            raise ValueError("no hostnames specified to resolve the backends")


class DNSConfig(Config, frozen=True):
    """All addresses of a name, asked for again and again."""

    hostname: str = ""
    port: str | int = "4317"
    interval: Duration = Duration(5)
    timeout: Duration = Duration(1)

    def __post_init__(self) -> None:
        if not self.hostname:
            raise ValueError("no hostname specified to resolve the backends")


class KubernetesConfig(Config, frozen=True):
    """The pods behind a service, ``name`` or ``name.namespace``."""

    service: str = ""
    ports: list[int] = msgspec.field(default_factory=lambda: [4317])
    timeout: Duration = Duration(1)
    return_hostnames: bool = False

    def __post_init__(self) -> None:
        if not self.service:
            raise ValueError("no service specified to resolve the backends")


class ResolverConfig(Config, frozen=True):
    """One of these says where the back ends are."""

    static: Section[StaticConfig] = None
    dns: Section[DNSConfig] = None
    k8s: Section[KubernetesConfig] = None


class LoadBalancingConfig(Config, frozen=True):
    """Back ends, and what decides which one gets what: the trace, or for metrics the service."""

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
