"""Mesh-wide settings: the fields of Istio's MeshConfig."""

import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Annotated, Any, Final, Literal

import msgspec

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery.cel.values import parse_duration
from sextant._systems.mesh.model.config import walk
from sextant._systems.mesh.model.refused_settings import (
    REFUSED_MESH_FIELDS,
    REFUSED_PROXY_FIELDS,
    json_name,
    mesh_refusals,
)

CIPHER_SUITE: Final = re.compile(
    r"ALL|\W.+|(ECDHE-(ECDSA|RSA)-)?AES(128(-GCM-SHA256|-SHA)|256(-GCM-SHA384|-SHA))|ECDHE-(ECDSA|RSA)-CHACHA20-POLY1305"
)
"""Matches the cipher suite names and cipher list expressions that Envoy supports.

Any other value would make Envoy reject the listener.
"""
_BUILT_IN_PROVIDERS: Final[tuple[JSONObject, ...]] = (
    {"name": "envoy", "envoyFileAccessLog": {"path": "/dev/stdout"}},
    {"name": "prometheus", "prometheus": {}},
)
_REMOTE_PROVIDERS: Final = ("envoyExtAuthzHttp", "envoyExtAuthzGrpc", "envoyOtelAls", "opentelemetry", "zipkin")
PROVIDER_TYPES: Final = ("envoyFileAccessLog", "prometheus", *_REMOTE_PROVIDERS)
_IDLE_IN_PROVIDERS: Final = (
    "dynatraceSampler",
    "enable64bitTraceId",
    "envName",
    "omitEmptyValues",
    "resourceDetectors",
    "traceContextOption",
)
_OF_DEFAULT_CONFIG: Final = (
    *("concurrency", "discoveryAddress", "gatewayTopology", "holdApplicationUntilProxyStarts", "interceptionMode"),
    *("proxyMetadata", "terminationDrainDuration", "tracing"),
)
_DURATIONS: Final = ("backoff", "connectTimeout", "interval", "perTryTimeout", "time", "timeout")
_FREE_FORM: Final = re.compile(r"\.(defaultConfig|labels|includeAdditionalHeadersInCheck|to)\.")
"""The fields whose keys are user-defined, or are validated together with their parent."""
_Normalization = Literal["DEFAULT", "NONE", "BASE", "MERGE_SLASHES", "DECODE_AND_MERGE_SLASHES"]
_Count = Annotated[int, msgspec.Meta(ge=0, le=65535)]


class SettingsError(SextantError):
    """The text is not a MeshConfig that can be applied."""


class TLSSettings(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    min_protocol_version: Literal["TLS_AUTO", "TLSV1_2", "TLSV1_3"] = "TLSV1_2"
    cipher_suites: tuple[str, ...] = ()
    ecdh_curves: tuple[str, ...] = ()


class _Tracing(msgspec.Struct):
    sampling: Annotated[float, msgspec.Meta(ge=0, le=100)] = 0


class _ProxyConfig(msgspec.Struct):
    tracing: _Tracing | None = None


class _Remote(msgspec.Struct):
    service: str
    port: _Count


class MeshSettings(msgspec.Struct, frozen=True, rename="camel"):
    """The supported fields of Istio's MeshConfig, with Istio's defaults."""

    trust_domain: str = "cluster.local"
    trust_domain_aliases: tuple[str, ...] = ()
    root_namespace: str = "istio-system"
    proxy_http_port: int = 0
    connect_timeout: str = "10s"
    enable_auto_mtls: bool = True
    access_log_file: str = ""
    access_log_format: str = ""
    access_log_encoding: Literal["TEXT", "JSON"] = "TEXT"
    outbound_traffic_policy: dict[Literal["mode"], Literal["ALLOW_ANY", "REGISTRY_ONLY"]] = {}
    path_normalization: dict[Literal["normalization"], _Normalization] = {}
    locality_lb_setting: dict[str, Any] = {}
    default_http_retry_policy: dict[str, Any] = msgspec.field(default_factory=lambda: {"attempts": 2})
    default_service_export_to: tuple[str, ...] = ()
    default_virtual_service_export_to: tuple[str, ...] = ()
    default_destination_rule_export_to: tuple[str, ...] = ()
    mesh_mtls: TLSSettings = msgspec.field(default=TLSSettings(), name="meshMTLS")
    tls_defaults: TLSSettings = TLSSettings()
    tcp_keepalive: dict[Literal["probes", "time", "interval"], _Count | str] | None = None
    default_config: dict[str, Any] = {}
    default_providers: dict[str, list[str]] = {}
    extension_providers: tuple[dict[str, Any], ...] = ()
    enable_prometheus_merge: bool = True
    enable_multiple_custom_authz_providers: bool = False
    """In Istio, this is istiod's variable ``PILOT_ENABLE_MULTIPLE_CUSTOM_AUTHZ_PROVIDERS``."""
    enable_ingress_nginx_defaults: bool = False
    """Not Istio's: gives the class ``nginx`` ingress-nginx's body limit, timeouts, HSTS and header rules."""

    @property
    def trust_domains(self) -> tuple[str, ...]:
        return self.trust_domain, *self.trust_domain_aliases

    @property
    def sampling_percent(self) -> float:
        return (self.default_config.get("tracing") or {}).get("sampling") or 1

    def provider(self, name: str) -> JSONMapping:
        """Look up a configured or built-in extension provider by name. Returns an empty mapping if there is none."""
        return next(
            (
                provider
                for provider in (*self.extension_providers, *_BUILT_IN_PROVIDERS)
                if provider.get("name") == name
            ),
            {},
        )

    def spiffe_id(self, namespace: str, account: str) -> str:
        return f"spiffe://{self.trust_domain}/ns/{namespace}/sa/{account}"


def read_settings(text: str | bytes, base: MeshSettings) -> tuple[MeshSettings, list[str]]:
    """Merge a MeshConfig over ``base``. Return the result and the names of the fields that have no effect.

    Raises:
        SettingsError: it is not YAML, or a field has the wrong type or is refused.

    """
    require_supported(text)
    return _merged(_fields(text), base)


def require_supported(text: str | bytes) -> None:
    """Raise SettingsError if a MeshConfig has a field that is refused, whatever else is wrong with it."""
    if refused := refusals(text):
        raise SettingsError(f"invalid mesh configuration: {'; '.join(refused)}")


def refusals(text: str | bytes) -> list[str]:
    """Return a reason for each field of a MeshConfig that is refused."""
    fields: JSONObject = {}
    with suppress(SettingsError):  # a text that cannot be read has no such field
        fields = _fields(text)
    return mesh_refusals(fields)


def with_valid_fields(text: str, settings: MeshSettings) -> MeshSettings:
    """Merge the valid top-level fields of an invalid MeshConfig over ``settings``.

    An outbound traffic policy that cannot be read fails closed: after a restart, the earlier one is unknown.
    """
    if _may_restrict_outbound(text):
        settings = msgspec.structs.replace(settings, outbound_traffic_policy={"mode": "REGISTRY_ONLY"})
    with suppress(SettingsError):
        for name, value in [*_fields(text).items()] * 2:  # a field may be valid only together with a later one
            with suppress(SettingsError):
                settings, _ = _merged({name: value}, settings)
    return settings


def _may_restrict_outbound(text: str) -> bool:
    """Whether a text, which need not be YAML, names an outbound traffic policy other than ALLOW_ANY."""
    letters = re.sub(r"(?m)^[ \t]*#.*|[_-]", "", text).lower()
    return "registryonly" in letters or ("outboundtrafficpolicy" in letters and "allowany" not in letters)


def _fields(text: str | bytes) -> JSONObject:
    try:
        given = msgspec.convert(yamlio.load(text) or {}, dict[str, Any])
    except (yamlio.YAMLError, msgspec.ValidationError) as error:
        raise SettingsError(f"invalid mesh configuration: {error}") from error
    return {json_name(name): value for name, value in given.items()}


def _merged(given: JSONObject, base: MeshSettings) -> tuple[MeshSettings, list[str]]:
    known = msgspec.to_builtins(base)
    try:
        settings = msgspec.convert(known | {key: one for key, one in given.items() if one is not None}, MeshSettings)
    except msgspec.ValidationError as error:
        raise SettingsError(f"invalid mesh configuration: {error}") from error
    for path, name, value in walk({key: one for key, one in given.items() if key in known and one is not None}, ""):
        try:
            if not _FREE_FORM.search(path):
                _check(name, value)
        except (SextantError, msgspec.MsgspecError) as error:
            raise SettingsError(f"invalid mesh configuration: {path[1:]}: {error}") from error
    if settings.access_log_encoding == "JSON":
        log_labels(settings.access_log_format)
    defaults = base.default_config | settings.default_config
    return msgspec.structs.replace(settings, default_config=defaults), sorted(
        [*given.keys() - known.keys() - REFUSED_MESH_FIELDS.keys(), *_idle(given)]
    )


def log_labels(text: str) -> JSONObject:
    """Parse ``accessLogFormat`` as a JSON object, for JSON access logs. Raises ``SettingsError`` if invalid."""
    try:
        return msgspec.json.decode(text or "{}", type=dict[str, Any])
    except msgspec.DecodeError as error:
        raise SettingsError(f"invalid mesh configuration: accessLogFormat: {error}") from error


def _check(name: str, value: Any) -> None:
    """Validate one MeshConfig field, as an unusable value would block the configuration of every proxy."""
    if name == "defaultConfig":
        msgspec.convert(value, _ProxyConfig)
    elif name in _REMOTE_PROVIDERS:
        msgspec.convert(value, _Remote, strict=False)
    elif name in ("attempts", "probes", "statusOnError"):
        msgspec.convert(value, _Count, strict=name != "statusOnError")
    elif name in _DURATIONS:
        parse_duration(msgspec.convert(value, str))


def _idle(given: JSONMapping) -> Iterator[str]:
    for key in ("meshMTLS", "tlsDefaults"):
        suites = (given.get(key) or {}).get("cipherSuites", ())
        yield from (f"{key}.cipherSuites[{suite}]" for suite in suites if not CIPHER_SUITE.fullmatch(suite))
    defaults = given.get("defaultConfig") or {}
    yield from (f"defaultConfig.{key}" for key in defaults if key not in (*_OF_DEFAULT_CONFIG, *REFUSED_PROXY_FIELDS))
    yield from (f"defaultConfig.tracing.{key}" for key in defaults.get("tracing") or () if key != "sampling")
    for key, names in (given.get("defaultProviders") or {}).items():
        if key not in ("accessLogging", "tracing") and (key, names) != ("metrics", ["prometheus"]):
            yield f"defaultProviders.{key}"
    for index, provider in enumerate(given.get("extensionProviders") or ()):
        yield from (f"extensionProviders[{index}].{key}" for key in provider if key not in ("name", *PROVIDER_TYPES))
        yield from (
            path for path, name, _ in walk(provider, f"extensionProviders[{index}]") if name in _IDLE_IN_PROVIDERS
        )
