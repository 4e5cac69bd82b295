"""The addresses and the Node object of a simulated node. Nothing in them depends on the host."""

from collections.abc import Sequence
from ipaddress import IPv4Network
from pathlib import Path

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.kinds.ip_families import IPV4
from sextant._systems.kubernetes.node.machine.registration import (
    DECLARED_FEATURES,
    KUBELET_VERSION,
    NodeInfo,
    healthy_conditions,
    node_object,
)
from sextant._tools.simulation.ip_families import in_families
from sextant._tools.simulation.nodes import DEFAULT_CAPACITY, NodeSpec

NODE_NETWORK = IPv4Network("10.127.0.0/16")
POD_NETWORK = IPv4Network("10.128.0.0/9")
RUNTIME_NAME = "simulated"

_POD_PREFIX_LENGTH = 22
_KUBELET_PORT = 10250


def node_info(name: str, index: int, directory: Path) -> NodeInfo:
    """Return the address, the pod range and the data directory of the cluster's node number ``index``."""
    pod_cidr = f"{POD_NETWORK[index << (32 - _POD_PREFIX_LENGTH)]}/{_POD_PREFIX_LENGTH}"
    return NodeInfo(name, str(NODE_NETWORK[index + 1]), _KUBELET_PORT, pod_cidr, directory / name)


def simulated_node(spec: NodeSpec, info: NodeInfo, now: float, ip_families: Sequence[str] = (IPV4,)) -> JSONObject:
    """Return the Node to create, which is Ready."""
    architecture = spec.labels.get("kubernetes.io/arch", "amd64")
    labels = {
        "kubernetes.io/arch": architecture,
        "beta.kubernetes.io/arch": architecture,
        "sextant.dev/runtime": RUNTIME_NAME,
        **({"topology.kubernetes.io/zone": spec.zone} if spec.zone else {}),
    }
    node = node_object(info, labels | spec.labels)
    if info.pod_cidr:
        pod_cidrs = in_families(info.pod_cidr, ip_families)
        node["spec"] |= {"podCIDR": pod_cidrs[0], "podCIDRs": pod_cidrs}
    addresses = [{"type": "InternalIP", "address": address} for address in in_families(info.address, ip_families)]
    if spec.taints:
        node["spec"]["taints"] = msgspec.to_builtins(list(spec.taints))
    capacity = DEFAULT_CAPACITY | {resource: str(amount) for resource, amount in spec.capacity.items()}
    times = dict.fromkeys(("lastHeartbeatTime", "lastTransitionTime"), rfc3339(now))
    node["status"] = {
        "capacity": capacity,
        "allocatable": capacity,
        "addresses": [*addresses, {"type": "Hostname", "address": info.name}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": info.kubelet_port}},
        "declaredFeatures": list(DECLARED_FEATURES),
        "nodeInfo": {
            **dict.fromkeys(("machineID", "systemUUID", "bootID", "kernelVersion", "kubeProxyVersion"), ""),
            "osImage": "Simulated",
            "containerRuntimeVersion": f"{RUNTIME_NAME}://1",
            "kubeletVersion": KUBELET_VERSION,
            "operatingSystem": "linux",
            "architecture": architecture,
        },
        "conditions": [condition | times for condition in healthy_conditions()],
    }
    return node
