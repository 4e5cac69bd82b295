"""Node registration: the Node object, its status and its lease.

Promises: the lease is renewed every ten seconds, independently of other work; the status is written only on change or
every five minutes. Upstream counterpart: kubelet's ``nodestatus`` and node lease controller.
"""

import logging
import os
import platform
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path

import orjson

from sextant import __version__
from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import rfc3339, rfc3339_micro
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import LEASES, NODES
from sextant._shared.kube.client.response_status import is_already_exists, is_not_found
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds import docker_annotations
from sextant._shared.kube.kinds.versions.release import NEWEST
from sextant._systems.kubernetes.node.kubeletconfig import KubeletConfiguration
from sextant._systems.kubernetes.node.machine.capacity import NodeCapacity
from sextant._systems.kubernetes.node.net.monitor import PASSED, PASSED_WITHOUT_DNS
from sextant._systems.kubernetes.node.net.tunnel import ADDRESS_ANNOTATION
from sextant._systems.kubernetes.node.pod.status import merge_conditions
from sextant._systems.kubernetes.node.volumes.claims import persistent_directory

LEASE_NAMESPACE = "kube-node-lease"
LEASE_SECONDS = 40
RENEW_SECONDS = 10.0
KUBELET_VERSION = f"v{NEWEST}.0"
DECLARED_FEATURES = (
    "InPlacePodLevelResourcesVerticalScaling",
    "InPlacePodVerticalScalingInitContainers",
    "InPlacePodVerticalScalingMemoryBackedVolumes",
    "RestartAllContainersOnContainerExits",
    docker_annotations.NODE_FEATURE,
    docker_annotations.EXACT_PORT_FEATURE,
    docker_annotations.LIFECYCLE_FEATURE,
    docker_annotations.OWNERS_FEATURE,
    docker_annotations.TMPFS_FEATURE,
)
_PRESSURES = {
    "MemoryPressure": (
        ("KubeletHasSufficientMemory", "sufficient memory available"),
        ("KubeletHasInsufficientMemory", "insufficient memory available"),
    ),
    "DiskPressure": (("KubeletHasNoDiskPressure", "no disk pressure"), ("KubeletHasDiskPressure", "disk pressure")),
    "PIDPressure": (
        ("KubeletHasSufficientPID", "sufficient PID available"),
        ("KubeletHasInsufficientPID", "insufficient PID available"),
    ),
}
"""The reason and message of each condition when it is false, and when it is true."""

logger = logging.getLogger("sextant.node.registration")


@dataclass(frozen=True, slots=True)
class NodeInfo:
    """Static node information. ``kubelet_address`` is where the API server reaches the kubelet API."""

    name: str
    address: str
    kubelet_port: int
    pod_cidr: str
    data_dir: Path
    kubelet_address: str = ""
    tunnel_address: str = ""

    @property
    def memory_bytes(self) -> int:
        return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")


@dataclass(frozen=True, slots=True)
class Health:
    """The node's health. ``problem`` and ``network_problem`` are "" if healthy.

    ``clamped`` lists the features that are disabled on this node. A ``network_problem`` of None means unknown, and
    leaves the node condition unchanged.
    """

    problem: str = ""
    network_problem: str | None = None
    tier: str = ""
    clamped: tuple[str, ...] = ()
    handlers: tuple[JSONObject, ...] = ()
    has_group_policy: bool = False
    pressures: frozenset[str] = frozenset()
    stuck_pods: str = ""
    """The node fault that prevents pods from starting or stopping, if any."""
    network_untested: str = ""
    """Why the self-test of Services does not run, or "" if it does."""
    route_overlap: str = ""
    """Which route of another program overlaps the pod or Service range, if any."""
    has_dns: bool = True


def signature(status: JSONObject) -> str:
    """Return a fingerprint of a status for change detection, ignoring fields that always change."""
    images = sorted(name for image in status.get("images") or () for name in image["names"])
    kept = {key: value for key, value in status.items() if key != "images"}
    return orjson.dumps([kept, images], option=orjson.OPT_SORT_KEYS).decode()


def node_object(facts: NodeInfo, extra_labels: dict[str, str]) -> JSONObject:
    """Return the Node to create, with metadata and spec. The status is written separately."""
    machine = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())
    labels = {
        "kubernetes.io/hostname": facts.name,
        "kubernetes.io/os": "linux",
        "kubernetes.io/arch": machine,
        "beta.kubernetes.io/os": "linux",
        "beta.kubernetes.io/arch": machine,
        **extra_labels,
    }
    # where the provisioner of local volumes may put them
    annotations = {"sextant.dev/volumes": str(persistent_directory(facts.data_dir))}
    annotations["sextant.dev/confirms-volume-deletion"] = "true"
    # the API server beside the node needs no way through the pod network
    annotations["sextant.dev/kubelet-address"] = facts.kubelet_address or facts.address
    if facts.tunnel_address:
        annotations[ADDRESS_ANNOTATION] = facts.tunnel_address
    metadata = {"name": facts.name, "labels": labels, "annotations": annotations}
    spec = {"podCIDR": facts.pod_cidr, "podCIDRs": [facts.pod_cidr]}
    return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": spec}


def node_status(
    facts: NodeInfo,
    runtime: JSONObject,
    images: list[JSONObject],
    health: Health,
    resources: NodeCapacity | None = None,
) -> JSONObject:
    """Return the Node's status without condition timestamps.

    ``runtime`` is the CRI Version response, and ``images`` the CRI image list. ``resources`` supplies capacity and
    allocatable; by default they follow the default kubelet configuration.
    """
    resources = resources or NodeCapacity(KubeletConfiguration(), facts.data_dir, None)
    return {
        "capacity": _quantities(resources.capacity()),
        "allocatable": _quantities(resources.allocatable()),
        "addresses": [
            {"type": "InternalIP", "address": facts.address},
            *([{"type": "ExternalIP", "address": facts.tunnel_address}] if facts.tunnel_address else []),
            {"type": "Hostname", "address": facts.name},
        ],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": facts.kubelet_port}},
        "runtimeHandlers": list(health.handlers),
        "features": {"supplementalGroupsPolicy": health.has_group_policy},
        "declaredFeatures": list(DECLARED_FEATURES),
        "nodeInfo": _node_info(runtime),
        "images": [_image(image) for image in images[:50]],
        "conditions": [
            *_pressures(health.pressures),
            *_own_conditions(health),
            _ready(health.problem),
        ],
    }


def healthy_conditions() -> list[JSONObject]:
    """Return the kubelet's conditions of a Ready node without pressure, without timestamps."""
    return [*_pressures(()), _ready("")]


def _quantities(amounts: Mapping[str, int]) -> dict[str, str]:
    sizes = {name: f"{amounts[name] // 1024}Ki" for name in ("memory", "ephemeral-storage")}
    return {"cpu": str(Quantity.of_milli(amounts["cpu"])), **sizes, "pods": str(amounts["pods"])}


def _node_info(runtime: JSONObject) -> JSONObject:
    release = _os_release()
    return {
        "machineID": _first_line("/etc/machine-id"),
        "systemUUID": _first_line("/sys/class/dmi/id/product_uuid") or _first_line("/etc/machine-id"),
        "bootID": _first_line("/proc/sys/kernel/random/boot_id"),
        "kernelVersion": platform.release(),
        "osImage": release,
        "containerRuntimeVersion": f"{runtime.get('runtimeName', 'unknown')}://{runtime.get('runtimeVersion', '')}",
        "kubeletVersion": f"{KUBELET_VERSION}+sextant.{__version__}",
        "kubeProxyVersion": "",
        "operatingSystem": "linux",
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine()),
    }


def _os_release() -> str:
    try:
        return platform.freedesktop_os_release().get("PRETTY_NAME", "Linux")
    except OSError:
        return "Linux"


def _first_line(path: str) -> str:
    try:
        return Path(path).read_text().strip()
    except OSError:
        return ""


def _image(image: JSONObject) -> JSONObject:
    names = [*(image.get("repoDigests") or ()), *(image.get("repoTags") or ())]
    return {"names": names, "sizeBytes": int(image.get("size") or 0)}


def _pressures(pressures: Collection[str]) -> list[JSONObject]:
    return [
        {"type": kind, "status": str(kind in pressures), "reason": reason, "message": f"kubelet has {text}"}
        for kind, outcomes in _PRESSURES.items()
        for reason, text in [outcomes[kind in pressures]]
    ]


def _own_conditions(health: Health) -> list[JSONObject]:
    """Return Sextant's own node conditions. True is healthy, except for the one that lists disabled features."""
    clamped = "; ".join(health.clamped)
    features = {
        "type": "FeaturesClamped",
        "status": "True" if clamped else "False",
        "reason": "MachineLacksFeatures" if clamped else "AllFeaturesPresent",
        "message": clamped or "the machine has all that containers can ask for",
    }
    stuck = {
        "type": "PodsStuck",
        "status": str(bool(health.stuck_pods)),
        "reason": "PodSyncFailing" if health.stuck_pods else "PodsAreSynced",
        "message": health.stuck_pods or "pods can be started and stopped",
    }
    return [features, stuck] if health.network_problem is None else [_service_network(health), features, stuck]


def _service_network(health: Health) -> JSONObject:
    status, reason, message = "True", "ServiceNetworkReady", PASSED if health.has_dns else PASSED_WITHOUT_DNS
    if health.network_problem:
        status, reason, message = "False", "ServiceNetworkUnavailable", health.network_problem
    elif health.network_untested:
        reason, message = (
            "ServiceNetworkUntested",
            f"the rules for Services are set, but not tested: {health.network_untested}",
        )
    elif health.route_overlap:
        reason, message = "RouteOverlapsRange", health.route_overlap
    return {"type": "ServiceNetworkReady", "status": status, "reason": reason, "message": message}


def _ready(problem: str) -> JSONObject:
    if problem:
        return {"type": "Ready", "status": "False", "reason": "KubeletNotReady", "message": problem}
    return {"type": "Ready", "status": "True", "reason": "KubeletReady", "message": "kubelet is posting ready status"}


class NodeRegistration:
    """Registers the Node object, writes its status and renews its Lease."""

    def __init__(self, client: RestClient, clock: Clock, facts: NodeInfo) -> None:
        self._client = client
        self._clock = clock
        self.facts = facts
        self.node: JSONObject = {}

    async def register(self, labels: dict[str, str]) -> None:
        """Create the Node or adopt the existing one, and set its labels and annotations."""
        wanted = node_object(self.facts, labels)
        try:
            self.node = await self._client.create(NODES, wanted)
        except StatusError as error:
            if not is_already_exists(error):
                raise
            patch = {"metadata": {key: wanted["metadata"][key] for key in ("labels", "annotations")}}
            self.node = await self._client.patch(NODES, self.facts.name, patch)

    async def refresh(self) -> None:
        """Reread the Node to pick up changes made by others."""
        self.node = await self._client.get(NODES, self.facts.name)

    async def write_status(self, status: JSONObject) -> None:
        """Write the Node's status, updating the heartbeat timestamps."""
        live = await self._client.get(NODES, self.facts.name)
        now = rfc3339(self._clock.now())
        old = (live.get("status") or {}).get("conditions") or []
        conditions = [
            {**{key: value for key, value in condition.items() if key != "lastProbeTime"}, "lastHeartbeatTime": now}
            for condition in merge_conditions(old, status["conditions"], now)
        ]
        patch = {"status": {**status, "conditions": conditions}}
        self.node = await self._client.patch(NODES, self.facts.name, patch, subresource="status")

    async def keep_lease(self) -> None:
        """Renew the node lease until cancelled. A failed renewal is retried at the next interval."""
        async for attempt in every(
            RENEW_SECONDS,
            "node lease",
            self._clock,
            logger,
            first_after=0,
            complaint="the node's lease was not renewed",
        ):
            with attempt:
                async with timeout(self._clock, RENEW_SECONDS):
                    await self.renew_lease()

    async def renew_lease(self) -> None:
        """Renew the node's Lease."""
        stamp = rfc3339_micro(self._clock.now())
        try:
            await self._client.patch(LEASES, self.facts.name, {"spec": {"renewTime": stamp}}, LEASE_NAMESPACE)
        except StatusError as error:
            if not is_not_found(error):
                raise
            await self._create_lease(stamp)

    async def _create_lease(self, stamp: str) -> None:
        owner = {
            "apiVersion": "v1",
            "kind": "Node",
            "name": self.facts.name,
            "uid": self.node["metadata"]["uid"],
        }
        lease = {
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {"name": self.facts.name, "namespace": LEASE_NAMESPACE, "ownerReferences": [owner]},
            "spec": {
                "holderIdentity": self.facts.name,
                "leaseDurationSeconds": LEASE_SECONDS,
                "renewTime": stamp,
            },
        }
        await self._client.create(LEASES, lease)
