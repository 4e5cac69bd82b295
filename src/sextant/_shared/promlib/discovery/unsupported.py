"""Prometheus service discovery mechanisms that Sextant does not implement.

Their configuration is validated, so that ``promtool`` can check it. A server refuses it, and names an alternative.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, make_dataclass
from functools import partial
from typing import Any, Final, NamedTuple

from sextant._shared.foundation.deferred import DeferredValues
from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.promlib.config.fields import ALWAYS, INLINE, Settings, SettingsError
from sextant._shared.promlib.config.http_client import TLS, HttpClient
from sextant._shared.promlib.config.scalars import (
    NO_FILE,
    NO_SECRET,
    Duration,
    FileName,
    Secret,
    Url,
    without_password,
)
from sextant._shared.promlib.discovery.settings import check_server_url

INSTEAD: Final = (
    "{kind}_sd_configs is not supported: let a program that lists these targets serve them to "
    "http_sd_configs, "
    "or write them to a file for file_sd_configs"
)


@dataclass(slots=True, kw_only=True)
class Filter(Settings):
    """A cloud provider's instance filter."""

    name: str = field(default="", metadata=ALWAYS)
    values: list[str] = field(default_factory=list, metadata=ALWAYS)


class _Form(NamedTuple):
    type: Any
    read: Callable[[str], Any]


_FORMS: Final[Mapping[str, _Form]] = {
    "text": _Form(str, str),
    "number": _Form(int, lambda text: int(text or 0)),
    "flag": _Form(bool, lambda text: text == "true"),
    "secret": _Form(Secret, lambda _: NO_SECRET),
    "file": _Form(FileName, lambda _: NO_FILE),
    "time": _Form(Duration, lambda text: Duration.parse(text or "1m")),
}
_LISTS: Final = {"texts": list[str], "map": dict[str, str], "filters": list[Filter]}

_TABLE: Final = """
aws: role region endpoint access_key secret_key:secret profile role_arn external_id refresh_interval:time port:number \
    filters:filters clusters:texts http
azure: environment=AzurePublicCloud port:number=80 subscription_id tenant_id client_id client_secret:secret \
    refresh_interval:time=5m authentication_method=OAuth resource_group http
digitalocean: refresh_interval:time port:number=80 role=droplets http
dockerswarm: host role port:number=80 filters:filters refresh_interval:time http
ecs: region endpoint access_key secret_key:secret profile role_arn external_id clusters:texts port:number=80 \
    refresh_interval:time request_concurrency:number=20 http
elasticache: region endpoint access_key secret_key:secret profile role_arn external_id clusters:texts port:number=80 \
    refresh_interval:time request_concurrency:number=10 http
eureka: server refresh_interval:time=30s http
gce: project zone filter refresh_interval:time port:number=80 tag_separator=,
hetzner: refresh_interval:time port:number=80 role label_selector http
ionos: datacenter_id refresh_interval:time port:number=80 http
kuma: refresh_interval:time=15s fetch_timeout:time=2m server client_id http
lightsail: endpoint region access_key secret_key:secret profile role_arn external_id refresh_interval:time \
    port:number=80 http
linode: refresh_interval:time port:number=80 tag_separator=, region http
marathon: servers:texts refresh_interval:time=30s auth_token:secret auth_token_file:file http
msk: region endpoint access_key secret_key:secret profile role_arn external_id clusters:texts port:number=80 \
    refresh_interval:time request_concurrency:number=10 http
nerve: servers:texts paths:texts timeout:time=10s
nomad: allow_stale:flag=true namespace=default refresh_interval:time region=global server=http://localhost:4646 \
    tag_separator=, http
oci: auth=api_key tenancy user fingerprint key_file:file key_passphrase:secret key_passphrase_file:file region \
    compartments:texts port:number=80 refresh_interval:time http
openstack: identity_endpoint username userid password:secret project_name project_id domain_name domain_id \
    application_credential_name application_credential_id application_credential_secret:secret role region \
    refresh_interval:time port:number=80 all_tenants:flag availability=public tls
outscale: endpoint region=eu-west-2 access_key secret_key:secret secret_key_file:file refresh_interval:time \
    port:number=80 http
ovhcloud: endpoint=ovh-eu application_key application_secret:secret consumer_key:secret refresh_interval:time service
puppetdb: refresh_interval:time url query include_parameters:flag port:number=80 http
rds: region endpoint access_key secret_key:secret profile role_arn external_id clusters:texts port:number=80 \
    refresh_interval:time filters:filters request_concurrency:number=10 http
scaleway: project_id api_url=https://api.scaleway.com zone=fr-par-1 access_key secret_key:secret secret_key_file:file \
    name_filter tags_filter:texts refresh_interval:time port:number=80 role http
serverset: servers:texts paths:texts timeout:time=10s
stackit: project refresh_interval:time port:number=80 region=eu01 endpoint service_account_key:secret \
    private_key:secret service_account_key_path:file private_key_path:file credentials_file_path:file http
triton: account role=container dns_suffix endpoint groups:texts port:number=9163 refresh_interval:time \
    version:number=1 tls
uyuni: server username password:secret entitlement=monitoring_entitled separator=, refresh_interval:time http
vultr: refresh_interval:time port:number=80 http
"""
"""Fields by mechanism, as ``name:type=default``. ``http`` and ``tls`` stand for all HTTP or TLS client fields."""

_REQUIRED: Final = {
    ("azure", "subscription_id"): "azure SD configuration requires a subscription_id",
    ("dockerswarm", "host"): "host missing",
    ("eureka", "server"): "eureka_sd: empty or null eureka server",
    ("gce", "project"): "GCE SD configuration requires a project",
    ("gce", "zone"): "GCE SD configuration requires a zone",
    ("ionos", "datacenter_id"): "datacenter id can't be empty",
    ("kuma", "server"): "kuma SD server must not be empty: ",
    ("marathon", "servers"): "marathon_sd: must contain at least one Marathon server",
    ("nerve", "servers"): "nerve SD config must contain at least one Zookeeper server",
    ("nerve", "paths"): "nerve SD config must contain at least one path",
    ("nomad", "server"): "nomad SD configuration requires a server address",
    ("oci", "region"): "oci_sd: region is required",
    ("openstack", "region"): "openstack SD configuration requires a region",
    ("outscale", "region"): "outscale SD configuration requires a region",
    ("outscale", "access_key"): "outscale SD configuration requires access_key",
    ("ovhcloud", "application_key"): "application key can not be empty",
    ("ovhcloud", "application_secret"): "application secret can not be empty",
    ("ovhcloud", "consumer_key"): "consumer key can not be empty",
    ("scaleway", "project_id"): "project_id is mandatory",
    ("scaleway", "access_key"): "access_key is mandatory",
    ("serverset", "servers"): "serverset SD config must contain at least one Zookeeper server",
    ("serverset", "paths"): "serverset SD config must contain at least one path",
    ("triton", "account"): "triton SD configuration requires an account",
    ("triton", "dns_suffix"): "triton SD configuration requires a dns_suffix",
    ("triton", "endpoint"): "triton SD configuration requires an endpoint",
    ("uyuni", "server"): "Uyuni SD configuration requires server host",
    ("uyuni", "username"): "Uyuni SD configuration requires a username",
    ("uyuni", "password"): "Uyuni SD configuration requires a password",
}
_CHOICES: Final = {
    ("aws", "role"): (("ec2", "ecs", "elasticache", "lightsail", "msk", "rds"), 'unknown AWS SD role "{}"'),
    ("azure", "authentication_method"): (
        ("OAuth", "ManagedIdentity", "SDK", "WorkloadIdentity"),
        'unknown authentication_type "{}". Supported types are "OAuth", "ManagedIdentity", "SDK" or "WorkloadIdentity"',
    ),
    ("digitalocean", "role"): (("droplets", "databases"), 'unknown DigitalOcean SD role "{}"'),
    ("dockerswarm", "role"): (("services", "nodes", "tasks"), "invalid role {}, expected tasks, services, or nodes"),
    ("hetzner", "role"): (("robot", "hcloud"), 'unknown role "{}"'),
    ("oci", "auth"): (
        ("api_key", "instance_principal"),
        'oci_sd: unknown auth method "{}", expected "api_key" or "instance_principal"',
    ),
    ("openstack", "availability"): (
        ("public", "internal", "admin"),
        "unknown availability {}, must be one of admin, internal or public",
    ),
    ("openstack", "role"): (("instance", "hypervisor", "loadbalancer"), 'unknown OpenStack SD role "{}"'),
    ("ovhcloud", "service"): (("dedicated_server", "vps"), "unknown service: {}"),
    ("scaleway", "role"): (("instance", "baremetal"), 'unknown role "{}"'),
    ("triton", "role"): (("container", "cn"), "triton SD configuration requires role to be 'container' or 'cn'"),
}


@dataclass(slots=True, kw_only=True)
class UnsupportedDiscovery(Settings):
    """Configuration of an unimplemented service discovery mechanism."""

    def check(self) -> None:
        """Validate the configuration as Prometheus does."""
        kind = self.kind
        for (owner, name), (choices, words) in _CHOICES.items():
            if owner == kind and getattr(self, name) not in choices:
                raise SettingsError(words.format(getattr(self, name)))
        for (owner, name), words in _REQUIRED.items():
            if owner == kind and not getattr(self, name):
                raise SettingsError(words)
        if (own := _OWN_CHECKS.get(kind)) is not None:
            own(self)
        http = getattr(self, "http", None)
        if http is not None:
            http.check()

    @property
    def kind(self) -> str:
        return type(self).__name__

    @property
    def instead(self) -> str:
        """The message that tells the user what to use instead of this unimplemented discovery mechanism."""
        return INSTEAD.format(kind=self.kind)


def _check_azure(found: Any) -> None:
    if found.authentication_method == "OAuth":
        for name in ("tenant_id", "client_id", "client_secret"):
            if not getattr(found, name):
                raise SettingsError(f"azure SD configuration requires a {name}")


def _url(text: str) -> Url:
    try:
        return Url.parse(text)
    except ValueError as exc:
        raise SettingsError(str(exc)) from exc


def _check_eureka(found: Any) -> None:
    parts = _url(found.server).parts
    if not parts.scheme or not parts.netloc:
        raise SettingsError("eureka_sd: invalid eureka server URL")


def _check_marathon(found: Any) -> None:
    if not found.auth_token and not found.auth_token_file:
        return
    problems = {
        "auth_token & auth_token_file": found.auth_token and found.auth_token_file,
        "basic_auth, auth_token & auth_token_file": found.http.basic_auth,
        "bearer_token, bearer_token_file, auth_token & auth_token_file": found.http.bearer_token
        or found.http.bearer_token_file,
        "auth_token, auth_token_file & authorization": found.http.authorization,
    }
    for names, is_given in problems.items():
        if is_given:
            raise SettingsError(f"marathon_sd: at most one of {names} must be configured")


def _check_secret_key(found: Any) -> None:
    if not found.secret_key and not found.secret_key_file:
        raise SettingsError("one of secret_key & secret_key_file must be configured")
    if found.secret_key and found.secret_key_file:
        raise SettingsError("at most one of secret_key & secret_key_file must be configured")


def _check_puppetdb(found: Any) -> None:
    check_server_url(_url(found.url))
    if not found.query:
        raise SettingsError("query missing")


def _check_stackit(found: Any) -> None:
    try:
        Url.parse(found.endpoint)
    except ValueError as exc:
        raise SettingsError(f"stackit_sd: invalid endpoint {quote(without_password(found.endpoint))}: {exc}") from exc


_OWN_CHECKS: Final[Mapping[str, Callable[[Any], None]]] = {
    "azure": _check_azure,
    "eureka": _check_eureka,
    "marathon": _check_marathon,
    "outscale": _check_secret_key,
    "puppetdb": _check_puppetdb,
    "scaleway": _check_secret_key,
    "stackit": _check_stackit,
}


def _field(item: str) -> tuple[str, Any, Any]:
    name, _, default = item.partition("=")
    name, _, form = name.partition(":")
    if name == "http":
        return name, HttpClient, field(default_factory=HttpClient, metadata=INLINE)
    if name == "tls":
        return "tls_config", TLS, field(default_factory=TLS)
    if form in _LISTS:
        return name, _LISTS[form], field(default_factory=dict if form == "map" else list)
    kind = _FORMS[form or "text"]
    return name, kind.type, field(default=kind.read(default))


def _settings_class(kind: str, items: str) -> type[UnsupportedDiscovery]:
    fields = [_field(item) for item in items.split()]
    made: type[UnsupportedDiscovery] = make_dataclass(kind, fields, bases=(UnsupportedDiscovery,), kw_only=True)
    made.go_type = f"{kind}.plain"
    return made


_ROWS: Final = [line.split(": ", 1) for line in _TABLE.strip().splitlines()]
KINDS: Final = DeferredValues({kind: partial(_settings_class, kind, items) for kind, items in _ROWS})
"""Configuration classes by mechanism."""
