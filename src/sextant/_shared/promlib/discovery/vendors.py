"""What the discovery mechanisms that use a vendor's library have in common."""

from dataclasses import dataclass, field

from sextant._shared.promlib.config.fields import INLINE, Settings
from sextant._shared.promlib.config.http_client import HttpClient


@dataclass(slots=True, kw_only=True)
class VendorDiscovery(Settings):
    """Base class of their settings. The library makes the connections, so only a part of ``http_config`` applies."""

    http: HttpClient = field(default_factory=HttpClient, metadata=INLINE)

    def problem(self) -> str:
        """Return why this mechanism cannot run with these settings, or "" if it can."""
        tls, proxy = self.http.tls_config, self.http.proxy
        tls_fields = ("ca", "cert", "key", "server_name", "min_version", "max_version")
        given = [f"tls_config.{name}" for name in tls_fields if getattr(tls, name)]
        given += [name for name in ("no_proxy", "proxy_connect_header") if getattr(proxy, name)]
        return f"does not support {', '.join(given)}" if given else ""

    @property
    def verify(self) -> str | bool:
        """The CA file, or whether to verify the server, as both libraries take it."""
        tls = self.http.tls_config
        return False if tls.insecure_skip_verify else str(tls.ca_file) or True

    @property
    def client_certificate(self) -> tuple[str, str] | None:
        tls = self.http.tls_config
        return (str(tls.cert_file), str(tls.key_file)) if tls.cert_file else None

    @property
    def proxies(self) -> dict[str, str]:
        url = self.http.proxy.proxy_url
        return dict.fromkeys(("http", "https"), url.reveal()) if url else {}
