"""Pod-level cgroups, which limit all of a pod's containers together. Upstream: kubelet's pod container manager."""

import logging
from collections.abc import Iterable, Mapping
from typing import Any

from sextant._shared.foundation.linux.cgroups import UNLIMITED, CgroupTree, Limits
from sextant._shared.kube.kinds.containers import is_engine_pod
from sextant._systems.kubernetes.node.pod.criconfig import CPU_PERIOD, PODS_CGROUP, cgroup_parent, quality_of_service
from sextant._systems.kubernetes.node.pod.resources import pod_amounts

MINIMUM_QUOTA = 1000
MINIMUM_SHARES, MAXIMUM_SHARES = 2, 262144

logger = logging.getLogger("sextant.node.cgroup")


def pod_limits(pod: Mapping[str, Any]) -> Limits:
    """Return the pod cgroup's limits: CPU shares from requests; quota and memory only if all containers have limits."""
    if is_engine_pod(pod):  # the engine sets the shares, and limits here would cap ``docker update``
        return Limits()
    requests = pod_amounts(pod["spec"], "requests")
    limits = pod_amounts(pod["spec"], "limits")
    shares = _shares(requests.get("cpu", 0))
    if quality_of_service(pod) == "BestEffort":
        return Limits(cpu_shares=MINIMUM_SHARES)
    cpu, memory = limits.get("cpu"), limits.get("memory")
    return Limits(
        cpu_shares=shares,
        cpu_quota_us=max(MINIMUM_QUOTA, cpu * CPU_PERIOD // 1000) if cpu else UNLIMITED,
        cpu_period_us=CPU_PERIOD,
        memory_bytes=memory or UNLIMITED,
    )


def _shares(millicores: int) -> int:
    return min(max(millicores * 1024 // 1000, MINIMUM_SHARES), MAXIMUM_SHARES)


def remove_groups(tree: CgroupTree, uids: Iterable[str], pods_cgroup: str = PODS_CGROUP) -> None:
    """Remove the cgroups of the stopped pods with these UIDs, in any QoS class below the parent ``pods_cgroup``."""
    for uid in uids:
        for path in _possible_paths(uid, pods_cgroup):
            tree.remove(path)


def _possible_paths(uid: str, pods_cgroup: str) -> list[str]:
    """Return the pod's possible cgroup paths; it may have started before ``cgroupRoot`` was set."""
    roots = dict.fromkeys((pods_cgroup, PODS_CGROUP))
    return [f"{root}{parent}/pod{uid}" for root in roots for parent in ("", "/burstable", "/besteffort")]


class PodCgroups:
    """The pod cgroup manager: creates and removes pod-level cgroups.

    Without a cgroup tree, every call is a no-op.
    """

    def __init__(self, tree: CgroupTree | None, pods_cgroup: str = PODS_CGROUP, pids_limit: int = UNLIMITED) -> None:
        self._tree = tree
        self._pods_cgroup = pods_cgroup
        self._pids_limit = pids_limit if pids_limit > 0 else None
        self._burstable_shares = 0

    @property
    def is_unified(self) -> bool:
        """Whether the node uses cgroup v2."""
        return self._tree is not None and self._tree.version == 2

    def make(self, pod: Mapping[str, Any]) -> None:
        """Create the pod's cgroup with its limits.

        A rejected CPU or memory limit is only reported, since containers have their own.

        Raises:
            OSError: the limit on processes was rejected.

        """
        path = cgroup_parent(pod, self._pods_cgroup)
        self._limit(path, pod_limits(pod))
        if self._tree is not None and self._pids_limit is not None:
            self._tree.set_limits(path, Limits(pids=self._pids_limit))

    def weigh_classes(self, pods: Iterable[Mapping[str, Any]]) -> None:
        """Set the CPU shares of the QoS classes' cgroups: the sum of the requests for Burstable, least for BestEffort.

        ``pods`` are the node's active pods. Upstream: kubelet's QoS container manager.
        """
        burstable = (pod["spec"] for pod in pods if quality_of_service(pod) == "Burstable")
        shares = _shares(sum(pod_amounts(spec, "requests").get("cpu", 0) for spec in burstable))
        if shares != self._burstable_shares:
            self._burstable_shares = shares
            self._limit(f"{self._pods_cgroup}/burstable", Limits(cpu_shares=shares))
            self._limit(f"{self._pods_cgroup}/besteffort", Limits(cpu_shares=MINIMUM_SHARES))

    def widen(self, old: Mapping[str, Any], new: Mapping[str, Any]) -> None:
        """Raise the pod cgroup's limits during a resize, to fit both the ``old`` and the ``new`` version of the pod."""

        def wider(*limits: int | None) -> int:
            return UNLIMITED if {None, UNLIMITED} & set(limits) else max(limit or 0 for limit in limits)

        before, after = pod_limits(old), pod_limits(new)
        quota, memory = wider(before.cpu_quota_us, after.cpu_quota_us), wider(before.memory_bytes, after.memory_bytes)
        self._limit(cgroup_parent(new, self._pods_cgroup), Limits(cpu_quota_us=quota, memory_bytes=memory))

    def _limit(self, path: str, limits: Limits) -> None:
        if self._tree is None:
            return
        try:
            self._tree.create(path)
            self._tree.set_limits(path, limits)
        except OSError as error:
            logger.warning("group=%s its limits were not set: %s", path, error)

    def remove(self, pod: Mapping[str, Any]) -> None:
        """Remove the pod's cgroup from every QoS class, since an orphaned pod's class is unknown.

        Raises:
            OSError: it still has processes.

        """
        if self._tree is None:
            return
        for path in _possible_paths(pod["metadata"]["uid"], self._pods_cgroup):
            if not self._tree.remove(path):
                self._tree.kill(path)
                if not self._tree.remove(path):
                    raise OSError(f"cgroup {path} is still in use")
