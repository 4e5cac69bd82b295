"""The ``KubeSchedulerConfiguration`` file, version ``kubescheduler.config.k8s.io/v1``."""

import math
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from sextant._shared.foundation.config import ConfigError, read_mapping
from sextant._shared.foundation.formats.go.durations import parse_seconds
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject, without_nulls
from sextant._shared.kube.client.leaderelection import LeaseSettings
from sextant._systems.kubernetes.scheduler.config.arguments import Percent, Section
from sextant._systems.kubernetes.scheduler.podinfo import DEFAULT_NAME

API_VERSION = "kubescheduler.config.k8s.io/v1"
FILE_KIND = "KubeSchedulerConfiguration"

Point = Literal[
    "multiPoint",
    "preEnqueue",
    "queueSort",
    "preFilter",
    "filter",
    "postFilter",
    "preScore",
    "score",
    "reserve",
    "permit",
    "preBind",
    "bind",
    "postBind",
    "placementGenerate",
    "placementScore",
    "podGroupPostFilter",
]
Positive = Annotated[int, Meta(gt=0)]


class NamedPlugin(Section, frozen=True):
    name: str
    weight: Annotated[int, Meta(ge=0)] = 0


class PluginSet(Section, frozen=True):
    enabled: tuple[NamedPlugin, ...] = ()
    disabled: tuple[NamedPlugin, ...] = ()


class PluginConfig(Section, frozen=True):
    name: str
    args: JSONObject = msgspec.field(default_factory=dict)


class ProfileConfig(Section, frozen=True):
    scheduler_name: str = DEFAULT_NAME
    percentage_of_nodes_to_score: Percent = 0
    plugins: dict[Point, PluginSet] = msgspec.field(default_factory=dict)
    plugin_config: tuple[PluginConfig, ...] = ()

    def __post_init__(self) -> None:
        _require_distinct("pluginConfig", (entry.name for entry in self.plugin_config))
        for point, plugins in self.plugins.items():
            _require_distinct(f"plugins.{point}.enabled", (plugin.name for plugin in plugins.enabled))


class ExtenderTLS(Section, frozen=True):
    insecure: bool = False
    server_name: str | None = None
    cert_file: str | None = None
    key_file: str | None = None
    ca_file: str | None = None
    cert_data: bytes | None = None
    key_data: bytes | None = None
    ca_data: bytes | None = None


class ManagedResource(Section, frozen=True):
    name: str
    ignored_by_scheduler: bool = False


class ExtenderConfig(Section, frozen=True):
    url_prefix: Annotated[str, Meta(pattern="^https?://.")]
    filter_verb: str = ""
    preempt_verb: str = ""
    prioritize_verb: str = ""
    bind_verb: str = ""
    weight: int = 0
    enable_https: bool = msgspec.field(default=False, name="enableHTTPS")
    tls_config: ExtenderTLS = ExtenderTLS()
    http_timeout: str = "5s"
    node_cache_capable: bool = False
    managed_resources: tuple[ManagedResource, ...] = ()
    ignorable: bool = False

    def __post_init__(self) -> None:
        parse_seconds(self.http_timeout)
        if self.prioritize_verb and self.weight <= 0:
            raise ValueError(f"weight: Invalid value: {self.weight}: must have a positive weight applied to it")


class LeaderElection(Section, frozen=True):
    leader_elect: bool = True
    lease_duration: str = "15s"
    renew_deadline: str = "10s"
    retry_period: str = "2s"
    resource_lock: Literal["leases"] = "leases"
    resource_name: str = "kube-scheduler"
    resource_namespace: str = "kube-system"

    def __post_init__(self) -> None:
        if self.leader_elect:
            self.lease("")

    def lease(self, identity: str) -> LeaseSettings:
        times = (
            math.ceil(parse_seconds(self.lease_duration)),
            parse_seconds(self.renew_deadline),
            parse_seconds(self.retry_period),
        )
        return LeaseSettings(self.resource_namespace, self.resource_name, identity, *times)


class ClientConnection(Section, frozen=True):
    kubeconfig: str = ""
    accept_content_types: str = ""
    content_type: str = ""
    qps: float = 50
    burst: int = 100


class KubeSchedulerConfiguration(Section, frozen=True):
    api_version: str = API_VERSION
    kind: str = FILE_KIND
    parallelism: Positive = 16
    leader_election: LeaderElection = LeaderElection()
    client_connection: ClientConnection = ClientConnection()
    enable_profiling: bool = True
    enable_contention_profiling: bool = True
    percentage_of_nodes_to_score: Percent = 0
    pod_initial_backoff_seconds: Positive = 1
    pod_max_backoff_seconds: Positive = 10
    profiles: tuple[ProfileConfig, ...] = ()
    extenders: tuple[ExtenderConfig, ...] = ()
    delay_cache_until_active: bool = False

    def __post_init__(self) -> None:
        _require_distinct("profiles", (profile.scheduler_name for profile in self.profiles))
        if self.pod_max_backoff_seconds < self.pod_initial_backoff_seconds:
            raise ValueError("podMaxBackoffSeconds must be greater than or equal to podInitialBackoffSeconds")
        if (binders := sum(bool(extender.bind_verb) for extender in self.extenders)) > 1:
            raise ValueError(f"extenders: only one extender can implement bind, found {binders}")


def parse_configuration(document: JSONMapping) -> KubeSchedulerConfiguration:
    """Parse a KubeSchedulerConfiguration. Raises ``ConfigError`` with the path of an invalid field."""
    try:
        return msgspec.convert(without_nulls(document), KubeSchedulerConfiguration)  # an empty section gets defaults
    except msgspec.ValidationError as error:
        raise ConfigError(f"invalid {FILE_KIND}: {error}") from None


def read_configuration(path: Path | None) -> KubeSchedulerConfiguration:
    """Read a KubeSchedulerConfiguration file. If ``path`` is None, return the default configuration."""
    if path is None:
        return KubeSchedulerConfiguration()
    document = read_mapping(path)
    for key, wanted in (("apiVersion", API_VERSION), ("kind", FILE_KIND)):
        if document.get(key) != wanted:
            raise ConfigError(f"{path}: {key} is {document.get(key)!r}, expected {wanted!r}")
    return parse_configuration(document)


def _require_distinct(place: str, names: Iterable[str]) -> None:
    for name, count in Counter(names).items():
        if count > 1:
            raise ValueError(f'{place}: Duplicate value: "{name}"')
