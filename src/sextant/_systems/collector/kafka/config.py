"""The settings of every Kafka client (otelcol's ``configkafka``), and their librdkafka properties."""

from typing import Any, Final, Literal

import msgspec

from sextant._systems.collector.component import Config, Duration, Secret, Section
from sextant._systems.collector.net.config import ClientTLSConfig

_MECHANISMS: Final = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")


class PlainTextConfig(Config, frozen=True):
    """A user name and a password."""

    username: str = ""
    password: Secret = Secret("")


class SASLConfig(PlainTextConfig, frozen=True):
    """SASL authentication."""

    mechanism: str = ""
    version: int = 0
    aws_msk: dict[str, Any] = msgspec.field(default_factory=dict)
    oauthbearer_token_source: str = ""

    def __post_init__(self) -> None:
        if self.mechanism not in _MECHANISMS:
            raise ValueError(f'mechanism "{self.mechanism}" is not supported (valid values: {list(_MECHANISMS)})')
        for key in ("username", "password"):
            if not getattr(self, key):
                raise ValueError(f"{key} is required")


class AuthConfig(Config, frozen=True):
    """Authentication. ``plain_text`` and ``tls`` are the older places of SASL PLAIN and of the client's ``tls``."""

    sasl: SASLConfig | None = None
    plain_text: PlainTextConfig | None = None
    tls: Section[ClientTLSConfig] = None
    kerberos: dict[str, Any] | None = None

    def __post_init__(self) -> None:
        if self.kerberos is not None:
            raise ValueError("'kerberos' is not supported")


class MetadataRetry(Config, frozen=True):
    """Retries of requests to a broker."""

    max: int = 20
    backoff: Duration = Duration(0.25)


class MetadataConfig(Config, frozen=True):
    """How the cluster's metadata is fetched."""

    full: bool = True
    refresh_interval: Duration = Duration(600)
    retry: MetadataRetry = MetadataRetry()


class ClientConfig(Config, frozen=True):
    """The brokers, and how to connect to them."""

    brokers: list[str] = msgspec.field(default_factory=lambda: ["localhost:9092"])
    resolve_canonical_bootstrap_servers_only: bool = False
    protocol_version: str = ""
    client_id: str = "otel-collector"
    rack_id: str = ""
    use_leader_epoch: bool = True
    conn_idle_timeout: Duration = Duration(540)
    auth: AuthConfig = AuthConfig()
    tls: Section[ClientTLSConfig] = None
    metadata: MetadataConfig = MetadataConfig()

    def __post_init__(self) -> None:
        if not self.brokers:
            raise ValueError("brokers must be specified")
        tls = self.tls or self.auth.tls or ClientTLSConfig()
        if tls.server_name_override or tls.reload_interval or tls.min_version == "1.3" or tls.max_version == "1.2":
            raise ValueError(
                "tls: 'server_name_override', 'reload_interval' and limits on the version are not supported for Kafka"
            )

    def properties(self) -> dict[str, Any]:
        """Return these settings as librdkafka's properties."""
        backoff = milliseconds(self.metadata.retry.backoff) or 1
        found: dict[str, Any] = {
            "bootstrap.servers": ",".join(self.brokers),
            "client.id": self.client_id,
            "client.rack": self.rack_id,
            "connections.max.idle.ms": milliseconds(self.conn_idle_timeout),
            "topic.metadata.refresh.interval.ms": milliseconds(min(self.metadata.refresh_interval or 600, 3600)),
            "retry.backoff.ms": backoff,
            "retry.backoff.max.ms": max(backoff, 5000),
            "enable.metrics.push": False,
            "log_level": 4,
        }
        if self.resolve_canonical_bootstrap_servers_only:
            found["client.dns.lookup"] = "resolve_canonical_bootstrap_servers_only"
        tls, user = self.tls or self.auth.tls, self.auth.sasl or self.auth.plain_text
        if tls is not None and (not tls.insecure or tls.ca_file or tls.ca_pem):
            found |= {"security.protocol": "ssl", **_tls_properties(tls)}
        if user is not None:
            found["security.protocol"] = f"sasl_{found.get('security.protocol', 'plaintext')}"
            found["sasl.mechanism"] = user.mechanism if isinstance(user, SASLConfig) else "PLAIN"
            found |= {"sasl.username": user.username, "sasl.password": str(user.password)}
        return found


def _tls_properties(tls: ClientTLSConfig) -> dict[str, Any]:
    given = {
        "ssl.ca.location": tls.ca_file,
        "ssl.ca.pem": str(tls.ca_pem),
        "ssl.certificate.location": tls.cert_file,
        "ssl.certificate.pem": str(tls.cert_pem),
        "ssl.key.location": tls.key_file,
        "ssl.key.pem": str(tls.key_pem),
    }
    return {
        **{name: value for name, value in given.items() if value},
        "enable.ssl.certificate.verification": not tls.insecure_skip_verify,
        "ssl.endpoint.identification.algorithm": "none" if tls.insecure_skip_verify else "https",
    }


def milliseconds(seconds: float) -> int:
    return round(seconds * 1000)


def with_signal_sections(raw: dict[str, Any], topic_key: Literal["topic", "topics"]) -> dict[str, Any]:
    """Move the older top-level ``topic`` and ``encoding`` into each signal's section, unless it has its own."""
    shared: dict[str, Any] = {key: raw[key] for key in ("topic", "encoding") if key in raw}
    found = {key: value for key, value in raw.items() if key not in shared}
    for signal in ("traces", "metrics", "logs", "profiles"):
        given = raw.get(signal)
        if given is not None and not isinstance(given, dict):
            continue
        section = shared | (given or {})
        if topic_key == "topics" and "topic" in section:
            section.setdefault("topics", [section.pop("topic")])
        if section:
            found[signal] = section
    return found
