"""Configuration of the ``k8s_attributes`` processor."""

import os
import re
from ipaddress import IPv4Network, ip_network
from typing import Final, Literal

import msgspec

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.collector.cluster import ClusterAccess
from sextant._systems.collector.component import Config, Duration

MAX_SOURCES: Final = 4
_WORKLOADS: Final = ("deployment", "replicaset", "statefulset", "daemonset", "job", "cronjob")
DEFAULT_METADATA: Final = (
    *("container.image.name", "container.image.tags", "k8s.deployment.name", "k8s.namespace.name", "k8s.node.name"),
    *("k8s.pod.name", "k8s.pod.start_time", "k8s.pod.uid"),
)
METADATA: Final = frozenset(
    {
        *DEFAULT_METADATA,
        *(f"k8s.{kind}.{field}" for kind in _WORKLOADS for field in ("name", "uid")),
        *("container.id", "container.image.repo_digests", "container.image.tag", "k8s.cluster.uid"),
        *("k8s.container.name", "k8s.node.uid", "k8s.pod.hostname", "k8s.pod.ip"),
        *("service.instance.id", "service.name", "service.namespace", "service.version"),
    }
)
_FROM: Final = ("pod", "namespace", *_WORKLOADS, "horizontalpodautoscaler", "node")


class FieldRule(Config, frozen=True):
    """A label or annotation, or all whose keys match ``key_regex``, and the name of the attribute it becomes."""

    tag_name: str = ""
    key: str = ""
    key_regex: str = ""
    from_: str = msgspec.field(default="pod", name="from")

    def __post_init__(self) -> None:
        if self.key and self.key_regex:
            raise ValueError(
                "Out of Key or KeyRegex only one option is expected to be configured at a time,"
                f" currently Key:{self.key} and KeyRegex:{self.key_regex}"
            )
        if self.from_ and self.from_ not in _FROM:
            raise ValueError(f"{self.from_} is not a valid choice for From. Must be one of: {', '.join(_FROM)}")
        _pattern(self.key_regex)


def _pattern(text: str) -> Regex:
    try:
        return Regex(text)
    except PatternError as error:
        raise ValueError(str(error)) from error


class Extract(Config, frozen=True):
    """``extract``: the metadata, labels and annotations to add."""

    metadata: list[str] | None = None
    annotations: list[FieldRule] = msgspec.field(default_factory=list)
    labels: list[FieldRule] = msgspec.field(default_factory=list)
    otel_annotations: bool = False
    deployment_name_from_replicaset: bool = True

    def __post_init__(self) -> None:
        for name in self.metadata or ():
            if name not in METADATA:
                raise ValueError(f'"{name}" is not a supported metadata field')

    @property
    def wanted(self) -> frozenset[str]:
        return frozenset(DEFAULT_METADATA if self.metadata is None else self.metadata)


class FieldFilter(Config, frozen=True):
    """A field selector that limits which pods are watched."""

    key: str = ""
    value: str = ""
    op: Literal["", "equals", "not-equals"] = "equals"


class LabelFilter(Config, frozen=True):
    """A label selector that limits which pods are watched."""

    key: str = ""
    value: str = ""
    op: Literal["", "equals", "not-equals", "exists", "does-not-exist"] = "equals"


class PodFilter(Config, frozen=True):
    """``filter``: the pods to watch."""

    node: str = ""
    node_from_env_var: str = ""
    namespace: str = ""
    fields: list[FieldFilter] = msgspec.field(default_factory=list)
    labels: list[LabelFilter] = msgspec.field(default_factory=list)

    def label_selector(self) -> str:
        forms = {"not-equals": "{0}!={1}", "exists": "{0}", "does-not-exist": "!{0}"}
        return ",".join(forms.get(label.op, "{0}={1}").format(label.key, label.value) for label in self.labels)

    def field_selector(self) -> str:
        parts = [f"{field.key}{'!=' if field.op == 'not-equals' else '='}{field.value}" for field in self.fields]
        return ",".join([*parts, *([f"spec.nodeName={self.node_name}"] if self.node_name else [])])

    @property
    def node_name(self) -> str:
        return os.environ.get(self.node_from_env_var, "") if self.node_from_env_var else self.node


class Source(Config, frozen=True):
    """A pod association source: the connection's address, or a resource attribute."""

    from_: Literal["connection", "resource_attribute"] = msgspec.field(name="from")
    name: str = ""


class Association(Config, frozen=True):
    """A ``pod_association`` rule, all of whose sources must match."""

    sources: list[Source] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        if len(self.sources) > MAX_SOURCES:
            raise ValueError(f"too many association sources. limit is {MAX_SOURCES}")


class ExcludedPod(Config, frozen=True):
    """A pattern of pod names to exclude."""

    name: str = ""

    def __post_init__(self) -> None:
        _pattern(self.name)


class Exclude(Config, frozen=True):
    """``exclude``: the pods whose metadata is not added."""

    pods: list[ExcludedPod] = msgspec.field(
        default_factory=lambda: [ExcludedPod("jaeger-agent"), ExcludedPod("jaeger-collector")]
    )


def is_service_account(entry: str) -> bool:
    """Whether an entry of ``verify_senders::trusted`` is ``NAMESPACE/SERVICE_ACCOUNT``."""
    return re.fullmatch(r"[a-z0-9-]+/[a-z0-9.-]+", entry) is not None


class SenderVerification(Config, frozen=True):
    """``verify_senders``, which the Collector does not have: the connection's address decides who sent the data."""

    trusted: list[str] = msgspec.field(default_factory=lambda: ["127.0.0.0/8", "::1"])
    """The addresses, CIDRs and ``NAMESPACE/SERVICE_ACCOUNT`` of the senders that may speak for others."""
    reserved_jobs: list[str] = msgspec.field(default_factory=list)
    """The Prometheus jobs whose series only trusted senders may write."""
    relayed_pod_network: str = ""
    """The range of the pods whose connections a rootless node relays to loopback."""

    def __post_init__(self) -> None:
        for entry in self.trusted:
            try:
                if not is_service_account(entry):
                    ip_network(entry, strict=False)
            except ValueError:
                raise ValueError(f"trusted: {entry!r} is not an address, a CIDR or NAMESPACE/SERVICE_ACCOUNT") from None
        if self.relayed_pod_network:
            IPv4Network(self.relayed_pod_network)


class K8sAttributesConfig(ClusterAccess, frozen=True):
    """Configuration of ``k8s_attributes``.

    With ``passthrough``, only the pod's IP is added and the API server is not contacted.
    """

    passthrough: bool = False
    extract: Extract = Extract()
    filter: PodFilter = PodFilter()
    pod_association: list[Association] = msgspec.field(default_factory=list)
    exclude: Exclude = Exclude()
    wait_for_metadata: bool = False
    wait_for_metadata_timeout: Duration = Duration(10)
    watch_sync_period: Duration = Duration(300)
    pod_delete_grace_period: Duration = Duration(120)
    verify_senders: SenderVerification | None = None

    def __post_init__(self) -> None:
        if self.passthrough and self.verify_senders is not None:
            raise ValueError("verify_senders needs to know the pods, so it cannot be used with passthrough")
        for name in ("watch_sync_period", "pod_delete_grace_period"):
            if getattr(self, name) < 0:
                raise ValueError(f"{name} must be greater than or equal to 0")
