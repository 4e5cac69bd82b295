"""What-if simulations: adding nodes and applying manifests. Each modifies the given snapshot."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations, controller_of, deletion_timestamp, key_of
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.strategies.podspec import MIRROR_ANNOTATION
from sextant._systems.kubernetes.scheduler.columns import CsiState
from sextant._systems.kubernetes.scheduler.explain.cluster_snapshot import ClusterSnapshot
from sextant._systems.kubernetes.scheduler.explain.simulated_devices import copy_devices
from sextant._systems.kubernetes.scheduler.explain.simulated_pods import PodSimulator
from sextant._systems.kubernetes.scheduler.live.placer import Placer
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.profiles import PREEMPTION
from sextant._systems.kubernetes.scheduler.selectors import HOSTNAME


class WhatIfError(SextantError):
    """The simulation cannot be run on this cluster."""


@dataclass(frozen=True, slots=True)
class Move:
    """A pod's simulated placement. If it is unschedulable, ``target`` is empty and ``reason`` says why."""

    pod: PodInfo
    target: str
    reason: str = ""


async def add_nodes(cluster: ClusterSnapshot, count: int, like: str = "") -> list[Move]:
    """Simulate adding ``count`` copies of the node named ``like``, and schedule the pending pods.

    The copies also get its devices and DaemonSet pods. Without ``like``, the first node by name is copied.
    """
    columns = cluster.snapshot.columns
    model = find_node(cluster.snapshot.nodes.get, like or min(columns.slot_of, default=""))
    slot = columns.node(columns.slot_of[key_of(model)])
    taints = [
        taint for taint in model.get("spec", {}).get("taints", ()) if not taint["key"].startswith("node.kubernetes.io/")
    ]
    for name in (f"{slot.name}-new-{number + 1}" for number in range(count)):
        node = {
            **model,
            "metadata": {**model["metadata"], "name": name, "labels": {**slot.labels, HOSTNAME: name}},
            "spec": {"taints": taints},
        }
        cluster.snapshot.nodes.put(node)
        columns.set_node(node, CsiState(slot.csi.limits))
        copy_devices(cluster.snapshot.devices, slot.name, name)
        for pod in slot.pods.values():
            if pod.controller[0] == "DaemonSet":
                columns.add_pod(replace(pod, uid=f"{pod.uid}@{name}"), name)
    return await place_all(cluster, cluster.waiting.values())


async def apply(
    cluster: ClusterSnapshot, client: RestClient, documents: Sequence[JSONObject], namespace: str
) -> list[Move]:
    """Simulate applying manifests and schedule their pods.

    They replace the existing pods of a workload with the same name.
    """
    return await place_all(cluster, await PodSimulator(cluster.snapshot, client, namespace).pods_of(documents))


async def place_all(cluster: ClusterSnapshot, pods: Iterable[PodInfo]) -> list[Move]:
    """Simulate scheduling the pods: highest priority first, pod groups together, and with preemption."""
    moves: list[Move] = []
    units: dict[str, list[PodInfo]] = {}
    for pod in sorted(pods, key=lambda one: -one.priority):
        if why := _held_back(cluster, pod):
            moves.append(Move(pod, "", why))
        else:
            units.setdefault(pod.group or pod.uid, []).append(pod)
    for unit in units.values():
        moves += await _place(cluster.placer, unit)
    return moves


async def _place(placer: Placer, pods: Sequence[PodInfo]) -> list[Move]:
    stages = placer.profiles[pods[0].scheduler].stages
    group = placer.snapshot.group(pods[0].group)
    placements = await placer.place_gang(pods, group) if group else [await placer.place(pods[0])]
    moves = {pod.uid: Move(pod, one.node or "", "" if one.node else one.message) for pod, one in placements}
    if pods[0].may_preempt and PREEMPTION in stages and not any(move.target for move in moves.values()):
        room = (
            placer.gang_victims(pods, group)
            if group
            else [(placements[0].pod, (await placer.victims(*placements[0])).victims)]
        )
        for pod, victims in room:
            if victims:
                leaving = placer.evicted_for(pod, victims)
                for victim in leaving:
                    placer.snapshot.columns.remove_pod(victim.uid)
                placer.snapshot.assume(pod, victims.node)
                names = ", ".join(victim.key for victim in leaving)
                moves[pod.uid] = Move(pod, victims.node, names and f"preempts {names}")
    return list(moves.values())


def _held_back(cluster: ClusterSnapshot, pod: PodInfo) -> str:
    if pod.scheduler not in cluster.placer.profiles:
        return f'no profile is called "{pod.scheduler}"'
    if pod.group and not cluster.snapshot.group(pod.group):
        return f'pod group "{pod.group}" not found'
    return f"waiting for scheduling gates: {', '.join(pod.gates)}" if pod.gates else ""


def is_moved_by_drain(pod: JSONObject) -> bool:
    """Whether a drain evicts the pod: it is not a DaemonSet's, not static, and not terminating already."""
    stays = (controller_of(pod) or {}).get("kind") in {"DaemonSet", "Node"} or MIRROR_ANNOTATION in annotations(pod)
    return not stays and not deletion_timestamp(pod)


def find_node(lookup: Callable[[str], JSONObject | None], name: str) -> JSONObject:
    """Return the node that the user has named, or raise WhatIfError."""
    if node := lookup(name):
        return node
    raise WhatIfError(f'nodes "{name}" not found')
