"""The ``/configz`` endpoint: the settings that the node runs with, as a KubeletConfiguration."""

from collections.abc import Mapping

from sextant._shared.foundation.formats.go.durations import format_seconds
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._systems.kubernetes.node.config import NodeConfig
from sextant._systems.kubernetes.node.kubeletconfig import KubeletConfiguration
from sextant._systems.kubernetes.node.machine.capacity import NodeCapacity
from sextant._systems.kubernetes.node.machine.registration import LEASE_SECONDS
from sextant._systems.kubernetes.node.thresholds import Amount


def configz(config: NodeConfig, capacity: NodeCapacity) -> JSONObject:
    """Return the document of ``/configz``. Fields of features that this node lacks are left out."""
    kubelet = config.kubelet
    return {
        "kubeletconfig": {
            "kind": "KubeletConfiguration",
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            **_serving(config),
            **_eviction(kubelet),
            "clusterDomain": config.network.domain,
            "clusterDNS": [config.network.dns_address],
            "podCIDR": config.pod_cidr,
            "maxPods": kubelet.max_pods,
            "nodeLeaseDurationSeconds": LEASE_SECONDS,
            "containerRuntimeEndpoint": f"unix://{config.cri_socket}",
            "cgroupDriver": "cgroupfs",
            "cgroupRoot": kubelet.cgroup_root,
            "cgroupsPerQOS": config.cgroup_root is not None,
            "cpuManagerPolicy": "none",
            "memoryManagerPolicy": "None",
            "topologyManagerPolicy": "none",
            "podPidsLimit": kubelet.pod_pids_limit,
            "podLogsDir": str(config.log_root),
            "containerLogMaxSize": str(kubelet.container_log_max_bytes),
            "containerLogMaxFiles": kubelet.container_log_max_files,
            "allowedUnsafeSysctls": list(config.allowed_unsafe_sysctls),
            "defaultPodSysctls": dict(kubelet.default_pod_sysctls),
            "kubeReserved": _reserved(capacity.kube_reserved()),
            "systemReserved": _reserved(kubelet.system_reserved),
            "enforceNodeAllocatable": ["pods" if kubelet.enforces_allocatable else "none"],
        }
    }


def _serving(config: NodeConfig) -> JSONObject:
    if config.tls is None:
        return {"enableServer": False}
    return {
        "enableServer": True,
        "address": config.address,
        "port": config.kubelet_port,
        "tlsCertFile": str(config.tls.cert_file),
        "tlsPrivateKeyFile": str(config.tls.key_file),
        "authentication": {
            "x509": {"clientCAFile": str(config.tls.client_ca_file)},
            "webhook": {"enabled": True},
            "anonymous": {"enabled": False},
        },
        "authorization": {"mode": "Webhook"},
    }


def _eviction(kubelet: KubeletConfiguration) -> JSONObject:
    hard = [threshold for threshold in kubelet.thresholds if not threshold.grace_seconds]
    soft = [threshold for threshold in kubelet.thresholds if threshold.grace_seconds]
    reclaims = [threshold for threshold in kubelet.thresholds if threshold.minimum_reclaim != Amount()]
    return {
        "evictionHard": {threshold.signal: _amount(threshold.value) for threshold in hard},
        "evictionSoft": {threshold.signal: _amount(threshold.value) for threshold in soft},
        "evictionSoftGracePeriod": {threshold.signal: format_seconds(threshold.grace_seconds) for threshold in soft},
        "evictionMinimumReclaim": {threshold.signal: _amount(threshold.minimum_reclaim) for threshold in reclaims},
        "evictionPressureTransitionPeriod": format_seconds(kubelet.pressure_transition_seconds),
        "evictionMaxPodGracePeriod": kubelet.max_pod_grace_seconds,
    }


def _amount(amount: Amount) -> str:
    return f"{amount.fraction * 100:g}%" if amount.fraction else str(amount.quantity)


def _reserved(amounts: Mapping[str, int]) -> dict[str, str]:
    return {name: str(Quantity.of_milli(amount) if name == "cpu" else amount) for name, amount in amounts.items()}
