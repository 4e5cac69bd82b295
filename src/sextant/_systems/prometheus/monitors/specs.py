"""The specs of ServiceMonitor and PodMonitor (``monitoring.coreos.com/v1``), and their decoding."""

from collections.abc import Iterator
from typing import Any, Literal

import msgspec
from msgspec import field

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import without_nulls


class RejectedError(SextantError):
    """An object is invalid or asks for something that is not allowed, so no part of it takes effect."""


class _Spec(msgspec.Struct, rename="camel", kw_only=True):
    pass


class KeySelector(_Spec):
    """One key of a Secret or ConfigMap in the monitor's own namespace."""

    name: str = ""
    key: str = ""
    optional: bool = False


class SecretOrConfigMap(_Spec):
    secret: KeySelector | None = None
    config_map: KeySelector | None = None


class TLSConfig(_Spec):
    ca: SecretOrConfigMap = field(default_factory=SecretOrConfigMap)
    cert: SecretOrConfigMap = field(default_factory=SecretOrConfigMap)
    key_secret: KeySelector | None = None
    server_name: str | None = None
    insecure_skip_verify: bool | None = None
    min_version: str | None = None
    max_version: str | None = None
    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""


class BasicAuth(_Spec):
    username: KeySelector = field(default_factory=KeySelector)
    password: KeySelector = field(default_factory=KeySelector)


class Authorization(_Spec):
    type: str = ""
    credentials: KeySelector | None = None


class ClientConfig(_Spec):
    """The TLS and proxy fields that an endpoint and its OAuth2 token server have in common."""

    tls_config: TLSConfig | None = None
    proxy_url: str = ""
    proxy_from_environment: bool = False


class OAuth2(ClientConfig, kw_only=True):
    client_id: SecretOrConfigMap
    client_secret: KeySelector
    token_url: str
    scopes: list[str] | None = None
    endpoint_params: dict[str, str] | None = None


class RelabelConfig(_Spec):
    source_labels: list[str] = []
    separator: str | None = None
    target_label: str = ""
    regex: str = ""
    modulus: int = 0
    replacement: str | None = None
    action: str = ""


class Endpoint(ClientConfig):
    """One endpoint of a ServiceMonitor. It becomes one scrape job."""

    port: str = ""
    target_port: int | str = ""
    path: str = ""
    scheme: Literal["", "http", "https", "HTTP", "HTTPS"] = ""
    params: dict[str, list[str]] | None = None
    interval: str = ""
    scrape_timeout: str = ""
    honor_labels: bool = False
    honor_timestamps: bool | None = None
    track_timestamps_staleness: bool | None = None
    filter_running: bool = True
    follow_redirects: bool | None = None
    enable_http2: bool | None = None
    relabelings: list[RelabelConfig] = []
    metric_relabelings: list[RelabelConfig] = []
    bearer_token_file: str = ""
    bearer_token_secret: KeySelector | None = None
    basic_auth: BasicAuth | None = None
    authorization: Authorization | None = None
    oauth2: OAuth2 | None = None


class PodEndpoint(Endpoint):
    """One endpoint of a PodMonitor."""

    port_number: int = 0


class Requirement(_Spec):
    key: str
    operator: str
    values: list[str] = []


class LabelSelector(_Spec):
    match_labels: dict[str, str] = {}
    match_expressions: list[Requirement] = []


class NamespaceSelector(_Spec):
    any: bool = False
    match_names: list[str] = []


class AttachMetadata(_Spec):
    node: bool = False


class Monitor(_Spec):
    """The fields that ServiceMonitor and PodMonitor have in common."""

    selector: LabelSelector
    selector_mechanism: Literal["RelabelConfig", "RoleSelector"] = "RelabelConfig"
    namespace_selector: NamespaceSelector = field(default_factory=NamespaceSelector)
    job_label: str = ""
    pod_target_labels: list[str] = []
    attach_metadata: AttachMetadata | None = None
    scrape_class: str = ""
    sample_limit: int | None = None
    target_limit: int | None = None
    label_limit: int | None = None
    label_name_length_limit: int | None = None
    label_value_length_limit: int | None = None
    keep_dropped_targets: int | None = None
    body_size_limit: str | None = None
    scrape_protocols: list[str] | None = None
    fallback_scrape_protocol: str | None = None
    scrape_native_histograms: bool | None = None
    scrape_classic_histograms: bool | None = None
    native_histogram_bucket_limit: int | None = None
    native_histogram_min_bucket_factor: float | str | None = None
    convert_classic_histograms_to_nhcb: bool | None = field(default=None, name="convertClassicHistogramsToNHCB")


class ServiceMonitor(Monitor, kw_only=True):
    endpoints: list[Endpoint]
    target_labels: list[str] = []
    service_discovery_role: Literal["Endpoints", "EndpointSlice"] = "Endpoints"


class PodMonitor(Monitor, kw_only=True):
    endpoints: list[PodEndpoint] = field(default_factory=list, name="podMetricsEndpoints")


class Rule(msgspec.Struct):
    expr: int | str
    record: str = ""
    alert: str = ""
    for_: str | None = field(default=None, name="for")
    keep_firing_for: str | None = None
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}


class RuleGroup(msgspec.Struct):
    name: str
    interval: str | None = None
    query_offset: str | None = None
    limit: int = 0
    labels: dict[str, str] = {}
    rules: list[Rule] = []


class PrometheusRule(msgspec.Struct):
    groups: list[RuleGroup] = []


def decode[S: msgspec.Struct](spec: object, kind: type[S]) -> tuple[S, list[str]]:
    """Decode an object's ``spec``, and return it with the paths of the fields that ``kind`` does not have.

    Null fields, which Helm templates often leave, count as absent.

    Raises:
        RejectedError: a field is missing or has the wrong type.

    """
    given = without_nulls(spec)
    try:
        decoded = msgspec.convert(given, kind)
    except msgspec.ValidationError as error:
        raise RejectedError(str(error).replace("`$", "`spec")) from error
    return decoded, list(_unknown_fields(given, msgspec.to_builtins(decoded), "spec"))


def _unknown_fields(given: object, known: Any, path: str) -> Iterator[str]:
    if isinstance(given, dict):
        for key, item in given.items():
            yield from _unknown_fields(item, known[key], f"{path}.{key}") if key in known else [f"{path}.{key}"]
    elif isinstance(given, list):
        for index, item in enumerate(given):
            yield from _unknown_fields(item, known[index], f"{path}[{index}]")
