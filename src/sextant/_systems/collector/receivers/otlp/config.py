"""Configuration of the ``otlp`` receiver."""

from urllib.parse import urlsplit

from sextant._systems.collector.component import Config, Duration, Section
from sextant._systems.collector.net.config import GRPCServerConfig, HTTPServerConfig


class URLPath(str):
    """The path of a URL, with a slash in front."""

    __slots__ = ()

    @classmethod
    def parse(cls, text: str) -> URLPath:
        try:
            path = urlsplit(text).path
        except ValueError as error:
            raise ValueError(f"invalid HTTP URL path set for signal: {error}") from error
        return cls(path if path.startswith("/") else f"/{path}")


class GRPCProtocol(GRPCServerConfig, frozen=True):
    """Settings of the OTLP/gRPC server."""

    endpoint: str = "localhost:4317"


class HTTPProtocol(HTTPServerConfig, frozen=True):
    """Settings of the OTLP/HTTP server, including the URL path of each signal."""

    endpoint: str = "localhost:4318"
    read_header_timeout: Duration = Duration(0)
    write_timeout: Duration = Duration(0)
    idle_timeout: Duration = Duration(0)
    traces_url_path: URLPath = URLPath("/v1/traces")
    metrics_url_path: URLPath = URLPath("/v1/metrics")
    logs_url_path: URLPath = URLPath("/v1/logs")


class Protocols(Config, frozen=True):
    """The OTLP receiver's protocols. A protocol is enabled if its key is present."""

    grpc: Section[GRPCProtocol] = None
    http: Section[HTTPProtocol] = None


class OTLPConfig(Config, frozen=True):
    """Configuration of the ``otlp`` receiver: the protocols to serve."""

    protocols: Protocols = Protocols()

    def __post_init__(self) -> None:
        if self.protocols.grpc is None and self.protocols.http is None:
            raise ValueError("must specify at least one protocol when using the OTLP receiver")
