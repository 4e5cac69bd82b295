"""Workloads: groups of proxies that get identical configuration, regardless of the number of replicas."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final

from sextant._shared.foundation.errors import SextantError
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.locality import Locality, augmented, pod_locality
from sextant._systems.mesh.model.peers import NAME_LABELS, Peer
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.xds.messages import Node

SIDECAR: Final = "sidecar"
ROUTER: Final = "router"
PROXYLESS: Final = "grpc"
GATEWAY_NAME: Final = "gateway.networking.k8s.io/gateway-name"
TEMPLATES: Final = "inject.istio.io/templates"
PROXY_CONFIG: Final = "proxy.istio.io/config"
INSTANCE_METADATA: Final = frozenset({"INSTANCE_IPS", "NAME", "NODE_NAME", "POD_NAME"})
"""The node metadata that differs between replicas, and so is no part of a workload."""
LOOPBACK: Final = "127.0.0.1"
ANY_ADDRESS: Final = "0.0.0.0"  # noqa: S104 - inside a pod's own network


class NodeError(SextantError):
    """A proxy's node ID or metadata is malformed."""


@dataclass(frozen=True)
class Workload:
    """The properties of a proxy that its generated xDS configuration depends on.

    ``type`` is ``sidecar``, ``router`` (gateway) or ``grpc``.
    """

    type: str = SIDECAR
    namespace: str = "default"
    label_items: frozenset[tuple[str, str]] = frozenset()
    service_account: str = "default"
    named_ports: frozenset[tuple[str, int]] = frozenset()
    locality: Locality = Locality()  # noqa: RUF009 - a tuple
    captures: bool = True
    """Whether connections are redirected to the proxy; otherwise it listens on explicit ports."""
    http_proxy_port: int = 0
    bind: str = ANY_ADDRESS
    """The bind address of listeners that accept connections from other machines."""
    has_agent: bool = False
    """Whether Istio's agent runs beside the proxy and gives it its certificate."""
    reports_metrics: bool = False
    """Whether the proxy's bootstrap publishes Istio's standard metrics."""
    is_authenticated: bool = False
    may_read_secrets: bool = False
    """Whether the service account may list the Secrets of its namespace."""
    proxy_config: str = ""
    """The value of a gateway pod's proxy configuration annotation (``PROXY_CONFIG``)."""
    metadata_items: frozenset[tuple[str, str]] = frozenset()
    """The node metadata that EnvoyFilters can match."""
    owner: str = ""
    """The name of the Deployment or other controller of the proxy's pod."""
    is_injected: bool = False
    """Whether the proxy's bootstrap and environment name it in traces, and check its readiness."""
    captures_dns: bool = False
    """Whether the pod's queries for the hosts of ServiceEntries are redirected to the proxy."""
    evicts_stats: bool = False
    """Whether the proxy's bootstrap frees unused gauges, so that each open TCP connection can have its own."""

    def __hash__(self) -> int:
        """Hash only the namespace and labels, for speed: a workload is part of most memoization keys."""
        return hash(self.namespace) ^ hash(self.label_items)

    @cached_property
    def labels(self) -> Mapping[str, str]:
        return dict(self.label_items)

    @property
    def name(self) -> str:
        """The canonical service name."""
        return next((self.labels[key] for key in NAME_LABELS if key in self.labels), self.service_account)

    @property
    def peer(self) -> Peer:
        return Peer.of(self.owner or self.name, self.namespace, self.labels)


def proxy_name(node: Node) -> str:
    """Extract ``POD.NAMESPACE`` from a node ID like ``sidecar~10.0.0.7~reviews-1.default~DOMAIN``.

    As in Istio the namespace is that of the metadata, else that of the domain.

    Raises:
        NodeError: the ID has another form.

    """
    parts = node.id.split("~")
    if len(parts) != 4 or parts[0] not in (SIDECAR, ROUTER):
        raise NodeError(
            f"node id {node.id[:200]!r} is not TYPE~ADDRESS~NAME.NAMESPACE~DOMAIN with the type sidecar or router"
        )
    namespace = node.metadata.get("NAMESPACE") or (parts[3].partition(".")[0] if ".svc" in parts[3] else "")
    namespace = namespace or (parts[2].rpartition(".")[2] if "." in parts[2] else "default")
    return f"{parts[2].removesuffix(f'.{namespace}')}.{namespace}"


def workload_of(world: World, node: Node) -> Workload:
    """Build the Workload for an xDS client's node. If its pod is known, the pod overrides the node metadata.

    Raises:
        NodeError: the node is malformed.

    """
    name, _, namespace = proxy_name(node).rpartition(".")
    metadata = node.metadata
    labels, port = metadata.get("LABELS") or {}, str(metadata.get("HTTP_PROXY_PORT") or 0)
    if not isinstance(labels, dict) or not (port.isdecimal() and len(port) <= 5):
        raise NodeError("in the node's metadata LABELS must be an object and HTTP_PROXY_PORT a string of digits")
    if metadata.get("GENERATOR") not in (None, "", PROXYLESS):
        raise NodeError(f"GENERATOR {metadata['GENERATOR']!r:.100} is not supported; the only one is grpc")
    claimed = Workload(
        type=PROXYLESS if metadata.get("GENERATOR") == "grpc" else node.id.partition("~")[0],
        namespace=namespace,
        label_items=frozenset((key, str(value)) for key, value in labels.items()),
        service_account=str(metadata.get("SERVICE_ACCOUNT") or "default"),
        locality=Locality(node.region, node.zone, node.sub_zone),
        captures=metadata.get("INTERCEPTION_MODE") != "NONE",
        http_proxy_port=int(port),
        bind=str(metadata.get("BIND_ADDRESS") or ANY_ADDRESS),
        has_agent="ENVOY_STATUS_PORT" in metadata,
        reports_metrics="STANDARD_METRICS" in metadata,
        metadata_items=_shared_metadata(metadata),
        owner=str(metadata.get("WORKLOAD_NAME") or ""),
        is_injected="INJECTED" in metadata,
        captures_dns="DNS_PROXY" in metadata,
        evicts_stats="STATS_EVICTION" in metadata,
    )
    pod = world.peek("Pod", namespace, name)
    return claimed if pod is None else with_pod(world, claimed, pod)


def _shared_metadata(metadata: Mapping[str, object]) -> frozenset[tuple[str, str]]:
    return frozenset(
        (key, value) for key, value in metadata.items() if isinstance(value, str) and key not in INSTANCE_METADATA
    )


def with_pod(world: World, workload: Workload, pod: Config) -> Workload:
    locality = pod_locality(world, pod)
    return replace(
        workload,
        namespace=pod.namespace,
        label_items=frozenset(augmented(world, pod.labels, locality, pod.spec["nodeName"]).items()),
        metadata_items=_shared_metadata(dict(workload.metadata_items) | pod.spec["proxyMetadata"]),
        service_account=pod.spec["serviceAccountName"],
        owner=pod.spec["workloadName"],
        named_ports=frozenset(pod.spec["ports"].items()),
        locality=locality if any(locality) else workload.locality,
        proxy_config=pod.annotations.get(PROXY_CONFIG, "") if workload.type == ROUTER else "",
    )


def pod_workload(world: World, pod: Config) -> Workload:
    """Build the Workload for a pod's proxy, whether or not the pod has one yet."""
    is_gateway = GATEWAY_NAME in pod.labels or "gateway" in pod.annotations.get(TEMPLATES, "").split(",")
    return with_pod(world, Workload(ROUTER if is_gateway else SIDECAR), pod)
