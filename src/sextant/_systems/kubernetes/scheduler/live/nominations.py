"""Nominated nodes: the resources freed by preemption, reserved for the preempting pods."""

from collections.abc import Callable

from sextant._systems.kubernetes.scheduler.framework import Change, Event
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo


class PodNominator:
    """Tracks nominated pods. ``released`` is called when a nomination is removed."""

    def __init__(self, released: Callable[[Change], None]) -> None:
        self.by_node: dict[str, dict[str, PodInfo]] = {}
        self._node_of: dict[str, str] = {}
        self._released = released

    def node_of(self, uid: str) -> str:
        return self._node_of.get(uid, "")

    def add(self, pod: PodInfo, node: str) -> None:
        self.remove(pod.uid, node)
        self._node_of[pod.uid] = node
        self.by_node.setdefault(node, {})[pod.uid] = pod

    def remove(self, uid: str, goes_to: str = "") -> None:
        if node := self._node_of.pop(uid, ""):
            pod = self.by_node[node].pop(uid)
            if not self.by_node[node]:
                del self.by_node[node]
            if node != goes_to:
                self._released(Change(Event.POD_DELETED, node, pod))

    def outranked_by(self, pod: PodInfo, node: str) -> list[PodInfo]:
        return [other for other in self.by_node.get(node, {}).values() if other.priority < pod.priority]
