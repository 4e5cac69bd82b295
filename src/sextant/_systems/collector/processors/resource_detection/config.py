"""Configuration of the ``resource_detection`` processor, with a section per detector."""

from typing import Any, Final, Literal

import msgspec

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.collector.cluster import ClusterAccess
from sextant._systems.collector.component import Config, Duration
from sextant._systems.collector.exporterhelper.config import RetryConfig
from sextant._systems.collector.net.config import HTTPClientConfig

_CLOUD: Final = ("cloud.provider", "cloud.platform", "cloud.region", "cloud.account.id", "host.id", "host.name")
_OPTIONAL: Final = {
    "system": (
        *("host.arch", "host.cpu.cache.l2.size", "host.cpu.family", "host.cpu.model.id", "host.cpu.model.name"),
        *("host.cpu.stepping", "host.cpu.vendor.id", "host.id", "host.interface", "host.ip", "host.mac"),
        *("os.build.id", "os.build_id", "os.description", "os.name", "os.version"),
    ),
    "docker": ("container.image.name", "container.name"),
    "k8s_api": ("host.id",),
    "eks": (*_CLOUD[2:], "cloud.availability_zone", "host.image.id", "host.type", "k8s.cluster.name"),
    "aks": ("k8s.cluster.name",),
    "azure": ("cloud.availability_zone",),
    "gcp": ("gcp.gce.instance.hostname", "gcp.gce.instance.name"),
}
"""The attributes that are disabled by default."""
_DEFAULT: Final = {
    "env": (),
    "system": ("host.name", "os.type"),
    "docker": ("host.name", "os.type"),
    "k8s_api": ("k8s.cluster.uid", "k8s.node.name", "k8s.node.uid"),
    "kubeadm": ("k8s.cluster.name", "k8s.cluster.uid"),
    "ec2": (*_CLOUD, "cloud.availability_zone", "host.image.id", "host.type"),
    "gcp": (*_CLOUD, "cloud.availability_zone", "host.type", "k8s.cluster.name"),
    "azure": (*_CLOUD, "azure.resourcegroup.name", "azure.vm.name", "azure.vm.scaleset.name", "azure.vm.size"),
    "eks": _CLOUD[:2],
    "aks": _CLOUD[:2],
    "heroku": (
        *("cloud.provider", "heroku.app.id", "heroku.dyno.id", "heroku.release.commit"),
        *("heroku.release.creation_timestamp", "service.instance.id", "service.name", "service.version"),
    ),
    "lambda": (
        *("aws.log.group.names", "aws.log.stream.names", "cloud.platform", "cloud.provider", "cloud.region"),
        *("faas.instance", "faas.max_memory", "faas.name", "faas.version"),
    ),
}
NOT_IMPLEMENTED: Final = (
    *("akamai", "consul", "digitalocean", "dynatrace", "ecs", "elastic_beanstalk", "hetzner", "nova", "openshift"),
    *("oraclecloud", "scaleway", "upcloud", "vultr"),
)
"""The Collector's detectors that are refused. Their sections may stay in a file while ``detectors`` lacks them."""


class Switch(Config, frozen=True):
    """Whether a resource attribute is enabled."""

    enabled: bool = True


class Detector(Config, frozen=True):
    """Settings common to all detectors."""

    resource_attributes: dict[str, Switch] = msgspec.field(default_factory=dict)


class Remote(Detector, frozen=True):
    """Settings of a detector that queries a server. The factory fills in the default ``endpoint``."""

    endpoint: str = ""


class Patterns(Config, frozen=True):
    """Name patterns with the wildcards ``*`` and ``?``."""

    included: list[str] = msgspec.field(default_factory=list)
    excluded: list[str] = msgspec.field(default_factory=list)


class Env(Config, frozen=True):
    """Settings of the ``env`` detector: which attributes to take from ``OTEL_RESOURCE_ATTRIBUTES``."""

    attributes: Patterns = Patterns()


class System(Detector, frozen=True):
    """Settings of the ``system`` detector: the host name sources, in order of preference."""

    hostname_sources: list[Literal["os", "dns", "cname", "lookup"]] = msgspec.field(
        default_factory=lambda: ["dns", "os"]
    )


class Tagged(Remote, frozen=True):
    """Settings of a cloud detector: patterns of the instance tags to add."""

    tags: list[str] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        try:
            for text in self.tags:
                Regex(text)
        except PatternError as error:
            raise ValueError(str(error)) from error


class EC2(Tagged, frozen=True):
    """Settings of the EC2 detector. ``tags`` are read from the metadata server, regardless of ``tags_from_imds``."""

    max_attempts: int = 3
    max_backoff: Duration = Duration(20)
    fail_on_missing_metadata: bool = False
    tags_from_imds: bool = False


class EKS(Remote, frozen=True):
    """Settings of the EKS detector. It reads everything from the metadata server, so it needs no node name."""

    node_from_env_var: str = ""


class Cluster(ClusterAccess, frozen=True):
    """Settings of a detector that queries the Kubernetes API server."""

    resource_attributes: dict[str, Switch] = msgspec.field(default_factory=dict)


class Node(Cluster, frozen=True):
    """Settings of a Kubernetes node detector: the environment variable that holds the node's name."""

    node_from_env_var: str = "K8S_NODE_NAME"


class ResourceDetectionConfig(HTTPClientConfig, frozen=True):
    """Configuration of the ``resource_detection`` processor.

    Detectors run in order, and the first value found for an attribute wins.
    """

    detectors: list[str] = msgspec.field(default_factory=lambda: ["env"])
    override: bool = True
    timeout: Duration = Duration(5)
    refresh_interval: Duration = Duration(0)
    fail_on_missing_metadata: bool = False
    retry: RetryConfig = RetryConfig(initial_interval=Duration(1), multiplier=2, max_elapsed_time=Duration(0))
    env: Env = Env()
    system: System = System()
    docker: Remote = Remote()
    k8s_api: Node = Node()
    k8snode: Node = Node()
    kubeadm: Cluster = Cluster()
    ec2: EC2 = EC2()
    eks: EKS = EKS()
    aks: Remote = Remote()
    gcp: Remote = Remote()
    azure: Tagged = Tagged()
    heroku: Detector = Detector()
    lambda_: Detector = msgspec.field(default_factory=Detector, name="lambda")

    @classmethod
    def prepared(cls, raw: dict[str, Any]) -> dict[str, Any]:
        return super().prepared({key: value for key, value in raw.items() if key not in NOT_IMPLEMENTED})

    def __post_init__(self) -> None:
        for name in self.detectors:
            if name in NOT_IMPLEMENTED:
                raise ValueError(f"the detector {name} is not implemented: remove it from 'detectors'")
            if name not in (*_DEFAULT, "k8snode"):
                raise ValueError(f"invalid detector key: {name} (valid values: [{' '.join(_DEFAULT)}])")
        if self.retry.enabled and not self.timeout and not self.retry.max_elapsed_time:
            raise ValueError(
                "retry.enabled requires either timeout > 0 or retry.max_elapsed_time > 0 to bound detection"
            )
        for name in _DEFAULT:
            self.wanted(name)

    def wanted(self, detector: str) -> frozenset[str]:
        """Return the names of a detector's enabled resource attributes.

        Raises:
            ValueError: the configuration names an attribute that the detector does not have.

        """
        section = getattr(self, "lambda_" if detector == "lambda" else detector)
        name = "k8s_api" if detector == "k8snode" else detector
        default = _DEFAULT[name]
        known = (*default, *_OPTIONAL.get(name, ()))
        switches: dict[str, Switch] = getattr(section, "resource_attributes", {})
        for attribute in switches:
            if attribute not in known:
                raise ValueError(f"{detector}::resource_attributes has invalid keys: {attribute}")
        return frozenset(key for key in known if switches.get(key, Switch(enabled=key in default)).enabled)
