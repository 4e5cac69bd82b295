"""The web configuration file (``--web.config.file``): TLS, basic authentication and response headers.

Upstream counterpart: exporter-toolkit's ``web``.
"""

import re
from dataclasses import dataclass, field
from pathlib import Path
from typing import ClassVar, Final

from sextant._shared.promlib.config.decode import load
from sextant._shared.promlib.config.fields import Settings, SettingsError
from sextant._shared.promlib.config.scalars import Duration
from sextant._shared.wire.tls import ServerTLS

_BCRYPT: Final = re.compile(r"\$2[abxy]\$\d\d\$[./A-Za-z0-9]{53}")
_HEADERS: Final = (
    "Content-Security-Policy",
    "Strict-Transport-Security",
    "X-Content-Type-Options",
    "X-Frame-Options",
    "X-XSS-Protection",
)
_VERIFYING: Final = ("VerifyClientCertIfGiven", "RequireAndVerifyClientCert")


@dataclass(slots=True, kw_only=True)
class TLSServer(Settings):
    """The ``tls_server_config`` section of the web configuration.

    A TLS restriction that Sextant cannot enforce is rejected, never ignored.
    """

    go_type: ClassVar[str] = "web.TLSConfig"

    cert_file: str = ""
    key_file: str = ""
    client_ca_file: str = ""
    client_auth_type: str = "NoClientCert"
    client_allowed_sans: list[str] = field(default_factory=list)
    min_version: str = "TLS12"
    max_version: str = "TLS13"
    prefer_server_cipher_suites: bool = True

    def check(self) -> None:
        for name in ("cert", "key"):
            if not getattr(self, f"{name}_file"):
                raise SettingsError(f"missing {name}_file")
        if self.client_auth_type not in (allowed := ("", "NoClientCert", "RequestClientCert", *_VERIFYING)):
            raise SettingsError(f"invalid ClientAuth: {self.client_auth_type} (supported: {', '.join(allowed[1:])})")
        if bool(self.client_ca_file) != (self.client_auth_type in _VERIFYING):
            raise SettingsError(f"client_ca_file and a client_auth_type of {' or '.join(_VERIFYING)} need each other")
        if self.min_version not in ("TLS10", "TLS11", "TLS12", "TLS13"):
            raise SettingsError(f"unknown TLS version: {self.min_version}")
        if self.max_version != "TLS13":
            raise SettingsError(f"max_version: {self.max_version} is not supported, only TLS13")

    def resolved(self, directory: Path) -> ServerTLS:
        return ServerTLS(
            str(directory / self.cert_file),
            str(directory / self.key_file),
            str(directory / self.client_ca_file) if self.client_ca_file else None,
            requires_client_cert=self.client_auth_type == "RequireAndVerifyClientCert",
            only_tls13=self.min_version == "TLS13",
        )


@dataclass(slots=True, kw_only=True)
class HTTPServer(Settings):
    """The ``http_server_config`` section of the web configuration file."""

    go_type: ClassVar[str] = "web.HTTPConfig"

    http2: bool = True
    headers: dict[str, str] = field(default_factory=dict)

    def check(self) -> None:
        for name, value in self.headers.items():
            if name not in _HEADERS:
                raise SettingsError(f'HTTP header "{name}" can not be configured')
            if not value.isprintable():
                raise SettingsError(f"invalid value for {name}: {value!r}")


@dataclass(slots=True, kw_only=True)
class RateLimit(Settings):
    """Rate limit: one request per ``interval``, with bursts of up to ``burst``."""

    go_type: ClassVar[str] = "web.RateLimiterConfig"

    burst: int = 0
    interval: Duration = field(default_factory=lambda: Duration(0))


@dataclass(slots=True, kw_only=True)
class WebConfig(Settings):
    """The content of the ``--web.config.file`` file."""

    go_type: ClassVar[str] = "web.Config"

    tls_server_config: TLSServer | None = None
    http_server_config: HTTPServer = field(default_factory=HTTPServer)
    rate_limit: RateLimit = field(default_factory=RateLimit)
    basic_auth_users: dict[str, str] = field(default_factory=dict, repr=False)

    def check(self) -> None:
        for user, hashed in self.basic_auth_users.items():
            if not _BCRYPT.fullmatch(hashed):
                raise SettingsError(f"basic_auth_users: the password of {user!r} is not a bcrypt hash")


def read_web_config(path: Path) -> tuple[WebConfig, ServerTLS | None]:
    """Read the web configuration file, and check that its TLS certificates can be loaded.

    Return the configuration and the server's TLS settings, which are None if TLS is not configured.

    Raises:
        SettingsError: the file is unreadable or invalid.

    """
    try:
        config = load(path.read_bytes(), WebConfig)
        tls = config.tls_server_config.resolved(path.parent) if config.tls_server_config else None
        if tls is not None:
            tls.stamp()  # names a missing file, which the ssl module does not
            tls.context()
    except (OSError, SettingsError) as error:
        raise SettingsError(f"{path}: {error}") from error
    return config, tls
