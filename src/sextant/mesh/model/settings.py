"""What holds for the whole mesh: the fields of Istio's MeshConfig."""

from typing import Any, Final, Literal

import msgspec

from sextant.foundation import yamlio
from sextant.foundation.errors import SextantError
from sextant.foundation.jsonio import JSONMapping, JSONObject

_BUILT_IN_PROVIDERS: Final[tuple[JSONObject, ...]] = (
    {"name": "envoy", "envoyFileAccessLog": {"path": "/dev/stdout"}},
    {"name": "prometheus", "prometheus": {}},
)


class SettingsError(SextantError):
    """The text is not a MeshConfig."""


class MeshSettings(msgspec.Struct, frozen=True, rename="camel"):
    """The supported fields, with Istio's defaults."""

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
    path_normalization: dict[Literal["normalization"], str] = {}
    locality_lb_setting: dict[str, Any] = {}
    default_http_retry_policy: dict[str, Any] = msgspec.field(default_factory=lambda: {"attempts": 2})
    default_config: dict[str, Any] = {}
    default_providers: dict[str, list[str]] = {}
    extension_providers: tuple[dict[str, Any], ...] = ()

    @property
    def trust_domains(self) -> tuple[str, ...]:
        return self.trust_domain, *self.trust_domain_aliases

    def provider(self, name: str) -> JSONMapping:
        """Return an extension provider; nothing if there is none of this name."""
        return next((one for one in (*self.extension_providers, *_BUILT_IN_PROVIDERS) if one.get("name") == name), {})

    def spiffe_id(self, namespace: str, account: str) -> str:
        return f"spiffe://{self.trust_domain}/ns/{namespace}/sa/{account}"


def read_settings(text: str | bytes, base: MeshSettings) -> tuple[MeshSettings, list[str]]:
    """Return ``base`` with what a MeshConfig says, and the names of the fields that have no effect.

    Raises:
        SettingsError: it is not YAML, or a field has the wrong type.

    """
    known = msgspec.to_builtins(base)
    try:
        given = msgspec.convert(yamlio.load(text) or {}, dict[str, Any])
        settings = msgspec.convert(known | {key: one for key, one in given.items() if one is not None}, MeshSettings)
    except (yamlio.YAMLError, msgspec.ValidationError) as error:
        raise SettingsError(f"invalid mesh configuration: {error}") from error
    for provider in settings.extension_providers:
        for kind, body in provider.items():
            if kind.startswith(("envoyExtAuthz", "envoyOtelAls", "opentelemetry", "zipkin")) and not (
                isinstance(body, dict) and {"service", "port"} <= body.keys()
            ):
                raise SettingsError(
                    f"invalid mesh configuration: provider {provider.get('name')!r}: {kind} needs service and port"
                )
    defaults = base.default_config | settings.default_config
    return msgspec.structs.replace(settings, default_config=defaults), sorted(given.keys() - known.keys())
