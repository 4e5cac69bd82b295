"""HTTP client configuration (``http_config``): credentials, TLS, proxies and headers."""

from dataclasses import dataclass, field
from typing import Any, ClassVar, Final

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.path_access import ReadPath
from sextant._shared.promlib.config.fields import ALWAYS, HIDDEN, INLINE, Settings, SettingsError
from sextant._shared.promlib.config.scalars import NO_FILE, NO_SECRET, NO_URL, FileName, Secret, Url
from sextant._shared.wire.egress import EgressPolicy

JWT_BEARER: Final = "urn:ietf:params:oauth:grant-type:jwt-bearer"
_TLS_VERSIONS: Final = ("TLS10", "TLS11", "TLS12", "TLS13")
_RESERVED: Final = frozenset(
    name.lower()
    for name in (
        "Authorization", "Host", "Content-Encoding", "Content-Length", "Content-Type", "User-Agent", "Connection",
        "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization", "Www-Authenticate", "Accept-Encoding",
        "X-Prometheus-Remote-Write-Version", "X-Prometheus-Remote-Read-Version", "X-Prometheus-Scrape-Timeout-Seconds",
        "X-Amz-Date", "X-Amz-Security-Token", "X-Amz-Content-Sha256",
    )
)  # fmt: skip


def at_most_one(words: str, *values: object) -> None:
    """Check that at most one of several mutually exclusive settings is set.

    Raises:
        SettingsError: more than one is set; the message is ``words``.

    """
    if sum(1 for value in values if value) > 1:
        raise SettingsError(words)


class TLSVersion(str):
    """A TLS version name in ``tls_config``, from ``TLS10`` to ``TLS13``."""

    __slots__ = ()

    @classmethod
    def parse(cls, text: str) -> TLSVersion:
        """Parse a TLS version name.

        Raises:
            ValueError: the name is unknown.

        """
        if text not in _TLS_VERSIONS:
            raise ValueError(f"unknown TLS version: {text}")
        return cls(text)


_ANY_VERSION: Final = TLSVersion()


@dataclass(slots=True, kw_only=True)
class BasicAuth(Settings):
    """The ``basic_auth`` section: user name and password for HTTP basic authentication."""

    username: str = ""
    username_file: ReadPath[FileName] = NO_FILE
    username_ref: str = ""
    password: Secret = NO_SECRET
    password_file: ReadPath[FileName] = NO_FILE
    password_ref: str = ""


@dataclass(slots=True, kw_only=True)
class Authorization(Settings):
    """``authorization``: credentials for a scheme other than ``Basic``."""

    go_type: ClassVar[str] = "config.Authorization"

    type: str = ""
    credentials: Secret = NO_SECRET
    credentials_file: ReadPath[FileName] = NO_FILE
    credentials_ref: str = ""


@dataclass(slots=True, kw_only=True)
class TLS(Settings):
    """The ``tls_config`` section: TLS settings of an HTTP client."""

    ca: str = ""
    cert: str = ""
    key: Secret = NO_SECRET
    ca_file: ReadPath[FileName] = NO_FILE
    cert_file: ReadPath[FileName] = NO_FILE
    key_file: ReadPath[FileName] = NO_FILE
    ca_ref: str = ""
    cert_ref: str = ""
    key_ref: str = ""
    server_name: str = ""
    insecure_skip_verify: bool = field(default=False, metadata=ALWAYS)
    min_version: TLSVersion = _ANY_VERSION
    max_version: TLSVersion = _ANY_VERSION

    def check(self) -> None:
        """Reject a certificate or key given in several ways, and a client certificate or key without the other."""
        at_most_one("at most one of ca, ca_file & ca_ref must be configured", self.ca, self.ca_file, self.ca_ref)
        certificates, keys = (self.cert, self.cert_file, self.cert_ref), (self.key, self.key_file, self.key_ref)
        at_most_one("at most one of cert, cert_file & cert_ref must be configured", *certificates)
        at_most_one("at most one of key and key_file must be configured", *keys)
        if any(certificates) and not any(keys):
            raise SettingsError(
                "exactly one of key or key_file must be configured when a client certificate is configured"
            )
        if any(keys) and not any(certificates):
            raise SettingsError("exactly one of cert or cert_file must be configured when a client key is configured")


@dataclass(slots=True, kw_only=True)
class Proxy(Settings):
    """HTTP proxy settings."""

    proxy_url: Url = NO_URL
    no_proxy: str = ""
    proxy_from_environment: bool = False
    proxy_connect_header: dict[str, list[Secret]] = field(default_factory=dict)

    def check(self) -> None:
        """Reject proxy options when no proxy is configured."""
        if self.proxy_connect_header and not (self.proxy_from_environment or self.proxy_url):
            raise SettingsError(
                "if proxy_connect_header is configured, proxy_url or proxy_from_environment must also be configured"
            )
        if self.proxy_from_environment and self.proxy_url:
            raise SettingsError("if proxy_from_environment is configured, proxy_url must not be configured")
        if self.proxy_from_environment and self.no_proxy:
            raise SettingsError("if proxy_from_environment is configured, no_proxy must not be configured")
        if self.no_proxy and not self.proxy_url:
            raise SettingsError("if no_proxy is configured, proxy_url must also be configured")


@dataclass(slots=True, kw_only=True)
class OAuth2(Settings):
    """``oauth2``: the token URL and the client credentials."""

    client_id: str = ""
    client_secret: Secret = NO_SECRET
    client_secret_file: ReadPath[FileName] = NO_FILE
    client_secret_ref: str = ""
    client_certificate_key_id: str = ""
    client_certificate_key: Secret = NO_SECRET
    client_certificate_key_file: ReadPath[FileName] = NO_FILE
    client_certificate_key_ref: str = ""
    grant_type: str = ""
    signature_algorithm: str = ""
    iss: str = ""
    audience: str = ""
    claims: dict[str, Any] = field(default_factory=dict)
    scopes: list[str] = field(default_factory=list)
    token_url: str = ""
    endpoint_params: dict[str, str] = field(default_factory=dict)
    tls_config: TLS = field(default_factory=TLS)
    proxy: Proxy = field(default_factory=Proxy, metadata=INLINE)
    egress: EgressPolicy | None = field(default=None, compare=False, repr=False, metadata=HIDDEN)
    """Restricts the token server's addresses. Set if ``token_url`` comes from a namespaced object."""

    def check(self) -> None:
        """Check that the fields needed to obtain a token are set."""
        self.proxy.check()
        if not self.client_id:
            raise SettingsError("oauth2 client_id must be configured")
        if not self.token_url:
            raise SettingsError("oauth2 token_url must be configured")
        if self.grant_type == JWT_BEARER:
            at_most_one(
                "at most one of oauth2 client_certificate_key, client_certificate_key_file & "
                "client_certificate_key_ref "
                f"must be configured using grant-type={JWT_BEARER}",
                self.client_certificate_key,
                self.client_certificate_key_file,
                self.client_certificate_key_ref,
            )
            if self.signature_algorithm not in ("", "RS256", "RS384", "RS512"):
                raise SettingsError("valid signature algorithms are RS256, RS384 and RS512")
        else:
            at_most_one(
                "at most one of oauth2 client_secret, client_secret_file & client_secret_ref must be configured "
                "using grant-type=client_credentials",
                self.client_secret,
                self.client_secret_file,
                self.client_secret_ref,
            )


@dataclass(slots=True, kw_only=True)
class Header(Settings):
    """The configured values of one custom HTTP header in ``http_headers``."""

    go_type: ClassVar[str] = "config.Header"

    values: list[str] = field(default_factory=list)
    secrets: list[Secret] = field(default_factory=list)
    files: ReadPath[list[FileName]] = field(default_factory=list)


@dataclass(slots=True, kw_only=True)
class HttpClient(Settings):
    """``http_config``, inlined into scrape, Alertmanager, remote storage and service discovery configurations."""

    basic_auth: BasicAuth | None = None
    authorization: Authorization | None = None
    oauth2: OAuth2 | None = None
    bearer_token: Secret = NO_SECRET
    bearer_token_file: ReadPath[FileName] = NO_FILE
    tls_config: TLS = field(default_factory=TLS)
    follow_redirects: bool = field(default=True, metadata=ALWAYS)
    enable_http2: bool = field(default=True, metadata=ALWAYS)
    proxy: Proxy = field(default_factory=Proxy, metadata=INLINE)
    http_headers: dict[str, Header] = field(default_factory=dict)

    def check(self) -> None:
        """Reject multiple authentication methods, and convert bearer token fields to ``authorization``."""
        bearer = (self.bearer_token, self.bearer_token_file)
        at_most_one("at most one of bearer_token & bearer_token_file must be configured", *bearer)
        if any(bearer) and (self.basic_auth or self.oauth2):
            raise SettingsError(
                "at most one of basic_auth, oauth2, bearer_token & bearer_token_file must be configured"
            )
        if self.basic_auth is not None:
            self._check_basic(self.basic_auth)
        if self.authorization is not None:
            self._check_authorization(self.authorization)
        elif any(bearer):
            self.authorization = Authorization(
                type="Bearer", credentials=self.bearer_token, credentials_file=self.bearer_token_file
            )
            self.bearer_token, self.bearer_token_file = NO_SECRET, NO_FILE
        if self.oauth2 and self.basic_auth:
            raise SettingsError("at most one of basic_auth, oauth2 & authorization must be configured")
        self.proxy.check()
        for name in self.http_headers:
            if name.lower() in _RESERVED:
                raise SettingsError(f"setting header {quote(name.title())} is not allowed")

    @staticmethod
    def _check_basic(basic: BasicAuth) -> None:
        at_most_one(
            "at most one of basic_auth username, username_file & username_ref must be configured",
            basic.username,
            basic.username_file,
            basic.username_ref,
        )
        at_most_one(
            "at most one of basic_auth password, password_file & password_ref must be configured",
            basic.password,
            basic.password_file,
            basic.password_ref,
        )

    def _check_authorization(self, authorization: Authorization) -> None:
        if self.bearer_token or self.bearer_token_file:
            raise SettingsError("authorization is not compatible with bearer_token & bearer_token_file")
        at_most_one(
            "at most one of authorization credentials & credentials_file must be configured",
            authorization.credentials,
            authorization.credentials_file,
            authorization.credentials_ref,
        )
        authorization.type = authorization.type.strip() or "Bearer"
        if authorization.type.lower() == "basic":
            raise SettingsError('authorization type cannot be set to "basic", use "basic_auth" instead')
        if self.basic_auth or self.oauth2:
            raise SettingsError("at most one of basic_auth, oauth2 & authorization must be configured")


def check_headers(headers: dict[str, str], authorization_words: str) -> None:
    """Reject reserved HTTP headers in remote storage and tracing configurations.

    ``authorization_words`` is the error message for an ``Authorization`` header.

    Raises:
        SettingsError: with Prometheus' message.

    """
    for name in headers:
        if name.lower() == "authorization":
            raise SettingsError(authorization_words)
        if name.lower() in _RESERVED:
            raise SettingsError(f"{name} is a reserved header. It must not be changed")
