"""Kubelet admission: rechecks a pod, since the scheduler may have used stale data or been bypassed. No I/O.

Upstream counterpart: kubelet's ``lifecycle`` predicate admit handler.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase

from sextant._shared.cri.sysctls import dotted
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.apimachinery.node_affinity import fits_node
from sextant._shared.kube.kinds.device_claims import claimed_resources
from sextant._systems.kubernetes.node.pod.resources import amount, pod_amounts

_LABELS = {"cpu": "cpu", "memory": "memory", "ephemeral-storage": "ephemeral-storage", "pods": "pods"}
# Those with which a pod can neither harm its neighbours nor get round its limits.
_SAFE_SYSCTLS = (
    "kernel.shm_rmid_forced", "net.ipv4.ip_local_port_range", "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start", "net.ipv4.ping_group_range", "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl", "net.ipv4.tcp_keepalive_probes", "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_notsent_lowat", "net.ipv4.tcp_rmem", "net.ipv4.tcp_slow_start_after_idle", "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class Rejection:
    """An admission rejection: the reason and message of the pod's Failed status."""

    reason: str
    message: str


def admit(pod: JSONMapping, others: Iterable[JSONMapping], node: JSONMapping) -> Rejection | None:
    """Return a rejection if the pod does not fit beside ``others``, the node's active pods; else None."""
    if (pod["spec"].get("os") or {}).get("name", "linux") != "linux":
        return _rejected("PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS")
    if not fits_node(pod["spec"], node):
        return _predicate("NodeAffinity", "node(s) didn't match Pod's node affinity/selector")
    others = list(others)
    taken = {port for other in others for port in host_ports(other)}
    if any(_collides(port, used) for port in host_ports(pod) for used in taken):
        return _predicate("NodePorts", "node(s) didn't have free ports for the requested pod ports")
    return lacking(pod, others, node)


def forbidden_sysctl(pod: JSONMapping, allowed_unsafe: Sequence[str]) -> Rejection | None:
    """Return an admission rejection if the pod sets a sysctl that is neither safe nor allowed; else None.

    ``allowed_unsafe`` holds names or patterns such as ``net.core.*``.
    """
    for sysctl in (pod["spec"].get("securityContext") or {}).get("sysctls") or ():
        name = dotted(sysctl["name"])
        if not any(fnmatchcase(name, dotted(pattern)) for pattern in (*_SAFE_SYSCTLS, *allowed_unsafe)):
            remedy = "see allowedUnsafeSysctls in the node's kubelet.yaml"
            return _rejected("SysctlForbidden", f'forbidden sysctl: "{name}" not allowlisted ({remedy})')
    return None


def lacking(pod: JSONMapping, others: Sequence[JSONMapping], node: JSONMapping) -> Rejection | None:
    allocatable = (node.get("status") or {}).get("allocatable") or {}
    used: dict[str, int] = {"pods": len(others)}
    for other in others:
        for name, value in pod_amounts(other["spec"], "requests").items():
            used[name] = used.get(name, 0) + value
    for name, wanted in {"pods": 1, **pod_amounts(pod["spec"], "requests")}.items():
        capacity = amount(name, allocatable.get(name, "0"))
        is_known = name in allocatable or name not in _LABELS
        if is_known and wanted and used.get(name, 0) + wanted > capacity and name not in claimed_resources(pod):
            text = f"requested: {wanted}, used: {used.get(name, 0)}, capacity: {capacity}"
            if name == "pods":
                text += " (see maxPods in the node's kubelet.yaml, or 'sextant up --max-pods')"
            return _rejected(f"OutOf{name}", f"Node didn't have enough resource: {name}, {text}")
    return None


def host_ports(pod: JSONMapping) -> set[tuple[str, str, int]]:
    """Return the pod's host ports as (address, protocol, port)."""
    spec = pod["spec"]
    return {
        (port.get("hostIP") or "0.0.0.0", port.get("protocol") or "TCP", port["hostPort"])  # noqa: S104 - a wildcard to compare
        for container in (*spec["containers"], *(spec.get("initContainers") or ()))
        for port in container.get("ports") or ()
        if port.get("hostPort")
    }


def _collides(one: tuple[str, str, int], other: tuple[str, str, int]) -> bool:
    return one[1:] == other[1:] and (one[0] == other[0] or "0.0.0.0" in (one[0], other[0]))  # noqa: S104 - as above


def _predicate(name: str, text: str) -> Rejection:
    return _rejected(name, f"Predicate {name} failed: {text}")


def _rejected(reason: str, text: str) -> Rejection:
    return Rejection(reason, f"Pod was rejected: {text}")
