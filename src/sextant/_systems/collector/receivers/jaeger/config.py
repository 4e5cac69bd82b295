"""Configuration of the ``jaeger`` receiver."""

from typing import Any

from sextant._systems.collector.component import Config, Section
from sextant._systems.collector.net.config import GRPCServerConfig, HTTPServerConfig
from sextant._systems.collector.net.listeners import host_and_port


class GRPCProtocol(GRPCServerConfig, frozen=True):
    """Settings of the Jaeger ``grpc`` endpoint."""

    endpoint: str = "localhost:14250"


class HTTPProtocol(HTTPServerConfig, frozen=True):
    """Settings of the Jaeger ``thrift_http`` endpoint."""

    endpoint: str = "localhost:14268"


class UDPProtocol(Config, frozen=True):
    """Settings common to both UDP protocols. ``workers`` is accepted but ignored."""

    endpoint: str
    queue_size: int = 1000
    max_packet_size: int = 65_000
    workers: int = 10
    socket_buffer_size: int = 0


class CompactProtocol(UDPProtocol, frozen=True):
    """Settings of the Jaeger ``thrift_compact`` UDP endpoint."""

    endpoint: str = "localhost:6831"


class BinaryProtocol(UDPProtocol, frozen=True):
    """Settings of the Jaeger ``thrift_binary`` UDP endpoint."""

    endpoint: str = "localhost:6832"


class Protocols(Config, frozen=True):
    """``protocols``: each protocol that is listed is enabled."""

    grpc: Section[GRPCProtocol] = None
    thrift_http: Section[HTTPProtocol] = None
    thrift_compact: Section[CompactProtocol] = None
    thrift_binary: Section[BinaryProtocol] = None


_NAMES = {
    "grpc": "the gRPC endpoint",
    "thrift_http": "the Thrift HTTP endpoint",
    "thrift_binary": "the Thrift UDP Binary endpoint",
    "thrift_compact": "the Thrift UDP Compact endpoint",
}


class JaegerConfig(Config, frozen=True):
    """Configuration of the ``jaeger`` receiver: the protocols to serve."""

    protocols: Protocols = Protocols()
    remote_sampling: dict[str, Any] | None = None

    def __post_init__(self) -> None:
        given = {name: getattr(self.protocols, name) for name in _NAMES}
        if not any(given.values()):
            raise ValueError("must specify at least one protocol when using the Jaeger receiver")
        for name, protocol in given.items():
            if protocol is None:
                continue
            try:
                host_and_port(protocol.endpoint)
            except ValueError as error:
                raise ValueError(f"invalid port number for {_NAMES[name]}: {error}") from error
        if self.remote_sampling is not None:
            raise ValueError(
                "remote sampling config detected in the Jaeger receiver; use the `jaegerremotesampling` extension "
                "instead"
            )
