"""Configuration of the built-in service discovery mechanisms."""

import re
from dataclasses import dataclass, field
from enum import StrEnum
from typing import ClassVar, Final

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.path_access import KubeconfigPath, ReadPath
from sextant._shared.promlib.config.fields import ALWAYS, INLINE, Settings, SettingsError
from sextant._shared.promlib.config.http_client import HttpClient
from sextant._shared.promlib.config.scalars import NO_FILE, NO_URL, Duration, FileName, Url

_MINUTE: Final = Duration(60)
_FIVE_MINUTES: Final = Duration(300)
_HALF_A_MINUTE: Final = Duration(30)
_FILE_PATTERN: Final = re.compile(r"[^*]*(\*[^/]*)?\.(json|yml|yaml|JSON|YML|YAML)")
_DNS_TYPES: Final = ("A", "AAAA", "MX", "NS")


@dataclass(slots=True, kw_only=True)
class StaticGroup(Settings):
    """One item of ``static_configs``."""

    go_type: ClassVar[str] = "struct { Targets []string; Labels model.LabelSet }"

    targets: list[str] = field(default_factory=list, metadata=ALWAYS)
    labels: dict[str, str] = field(default_factory=dict)


@dataclass(slots=True, kw_only=True)
class FileDiscovery(Settings):
    """One item of ``file_sd_configs``: target groups from files that are reloaded on change."""

    go_type: ClassVar[str] = "file.plain"

    files: ReadPath[list[FileName]] = field(default_factory=list, metadata=ALWAYS)
    refresh_interval: Duration = _FIVE_MINUTES

    def check(self) -> None:
        """Check that the paths are patterns for JSON or YAML files."""
        if not self.files:
            raise SettingsError("file service discovery config must contain at least one path name")
        for name in self.files:
            if not _FILE_PATTERN.fullmatch(name):
                raise SettingsError(f"path name {quote(name)} is not valid for file discovery")


@dataclass(slots=True, kw_only=True)
class HttpDiscovery(Settings):
    """One item of ``http_sd_configs``: target groups fetched as JSON."""

    go_type: ClassVar[str] = "http.plain"

    http: HttpClient = field(default_factory=HttpClient, metadata=INLINE)
    refresh_interval: Duration = _MINUTE
    url: Url = NO_URL

    def check(self) -> None:
        """Validate the URL and the HTTP client settings."""
        check_server_url(self.url)
        self.http.check()


def check_server_url(url: Url) -> None:
    """Check that a URL is a valid HTTP or HTTPS URL.

    Raises:
        SettingsError: with Prometheus' message.

    """
    if not url:
        raise SettingsError("URL is missing")
    if url.parts.scheme not in {"http", "https"}:
        raise SettingsError("URL scheme must be 'http' or 'https'")
    if not url.parts.hostname:
        raise SettingsError("host is missing in URL")


@dataclass(slots=True, kw_only=True)
class DnsDiscovery(Settings):
    """One item of ``dns_sd_configs``: targets from periodic DNS lookups."""

    go_type: ClassVar[str] = "dns.plain"

    names: list[str] = field(default_factory=list, metadata=ALWAYS)
    refresh_interval: Duration = _HALF_A_MINUTE
    type: str = field(default="SRV", metadata=ALWAYS)
    port: int = field(default=0, metadata=ALWAYS)

    def check(self) -> None:
        """Validate the record names, the record type and the port."""
        if not self.names:
            raise SettingsError("DNS-SD config must contain at least one SRV record name")
        if self.type.upper() in _DNS_TYPES:
            if not self.port:
                raise SettingsError("a port is required in DNS-SD configs for all record types except SRV")
        elif self.type.upper() != "SRV":
            raise SettingsError(f"invalid DNS-SD records type {self.type}")


class Role(StrEnum):
    """The kind of Kubernetes object to discover targets from."""

    POD = "pod"
    SERVICE = "service"
    ENDPOINTS = "endpoints"
    ENDPOINT_SLICE = "endpointslice"
    NODE = "node"
    INGRESS = "ingress"
    NONE = ""

    @classmethod
    def _missing_(cls, value: object) -> Role:
        raise ValueError(f'unknown Kubernetes SD role "{value}"')


_SELECTABLE: Final = {
    Role.POD: (Role.POD, Role.NODE),
    Role.SERVICE: (Role.SERVICE,),
    Role.ENDPOINT_SLICE: (Role.POD, Role.SERVICE, Role.ENDPOINT_SLICE),
    Role.ENDPOINTS: (Role.POD, Role.SERVICE, Role.ENDPOINTS),
    Role.NODE: (Role.NODE,),
    Role.INGRESS: (Role.INGRESS,),
}


@dataclass(slots=True, kw_only=True)
class Namespaces(Settings):
    """The namespaces to watch; empty means all."""

    go_type: ClassVar[str] = "kubernetes.plain"

    own_namespace: bool = field(default=False, metadata=ALWAYS)
    names: list[str] = field(default_factory=list)


@dataclass(slots=True, kw_only=True)
class Selector(Settings):
    """Label and field selectors for the objects of one role."""

    go_type: ClassVar[str] = "kubernetes.SelectorConfig"

    role: Role = Role.NONE
    label: str = ""
    field: str = ""


@dataclass(slots=True, kw_only=True)
class AttachedMetadata(Settings):
    """``attach_metadata``: the related objects whose labels are added to targets."""

    go_type: ClassVar[str] = "kubernetes.plain"

    node: bool = field(default=False, metadata=ALWAYS)
    namespace: bool = field(default=False, metadata=ALWAYS)
    deployment: bool = field(default=False, metadata=ALWAYS)
    job: bool = field(default=False, metadata=ALWAYS)
    cronjob: bool = field(default=False, metadata=ALWAYS)


@dataclass(slots=True, kw_only=True)
class KubernetesDiscovery(Settings):
    """One item of ``kubernetes_sd_configs``."""

    go_type: ClassVar[str] = "kubernetes.plain"

    api_server: Url = NO_URL
    role: Role = field(default=Role.NONE, metadata=ALWAYS)
    kubeconfig_file: KubeconfigPath[FileName] = field(default=NO_FILE, metadata=ALWAYS)
    http: HttpClient = field(default_factory=HttpClient, metadata=INLINE)
    namespaces: Namespaces = field(default_factory=Namespaces)
    selectors: list[Selector] = field(default_factory=list)
    attach_metadata: AttachedMetadata = field(default_factory=AttachedMetadata)

    def check(self) -> None:
        """Reject conflicting API server settings, and selectors that the role does not support."""
        if self.role is Role.NONE:
            raise SettingsError("role missing (one of: pod, service, endpoints, endpointslice, node, ingress)")
        has_own_client = self.http != HttpClient()
        self.http.check()
        if self.api_server and self.kubeconfig_file:
            raise SettingsError("cannot use 'kubeconfig_file' and 'api_server' simultaneously")
        if self.kubeconfig_file and has_own_client:
            raise SettingsError("cannot use a custom HTTP client configuration together with 'kubeconfig_file'")
        if not self.api_server and has_own_client:
            raise SettingsError(
                "to use custom HTTP client configuration please provide the 'api_server' URL explicitly"
            )
        for name in ("api_server", "kubeconfig_file"):
            if getattr(self, name) and self.namespaces.own_namespace:
                raise SettingsError(f"cannot use '{name}' and 'namespaces.own_namespace' simultaneously")
        self._check_selectors()

    def problem(self) -> str:
        """Return why the API server cannot be reached with these settings, or "" if it can."""
        http = self.http
        if http.oauth2 or http.proxy.proxy_url or http.proxy.proxy_from_environment or http.http_headers:
            return "does not support oauth2, proxies and http_headers; use kubeconfig_file"
        return ""

    def _check_selectors(self) -> None:
        found: set[Role] = set()
        for selector in self.selectors:
            if selector.role in found:
                raise SettingsError(f"duplicated selector role: {selector.role}")
            found.add(selector.role)
            allowed = _SELECTABLE[self.role]
            if selector.role not in allowed:
                raise SettingsError(f"{self.role} role supports only {', '.join(allowed)} selectors")
            for term in filter(None, selector.field.split(",")):
                if "=" not in term:
                    raise SettingsError(f"invalid selector: '{selector.field}'; can't understand '{term}'")
