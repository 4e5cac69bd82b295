"""Gang scheduling: the pods of a PodGroup are placed together or not at all."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.kubernetes.scheduler.columns import Columns
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.preemption import Victims


class PodGroup(NamedTuple):
    min_count: int = 1
    topology_key: str = ""
    """The node label whose value must be the same for all pods of the group."""
    leaves_together: bool = False

    @classmethod
    def of(cls, document: JSONMapping) -> PodGroup:
        spec = document["spec"]
        topology = (spec.get("schedulingConstraints") or {}).get("topology")
        gang = spec["schedulingPolicy"].get("gang")
        return cls(
            gang["minCount"] if gang else 1,
            topology[0]["key"] if topology else "",
            "all" in (spec.get("disruptionMode") or ()),
        )


def placed_count(group: str, columns: Columns) -> int:
    return sum(columns.held.slots(("group", group)).values())


def placed_members(group: str, columns: Columns) -> list[PodInfo]:
    return [
        pod
        for slot in columns.held.slots(("group", group))
        for pod in columns.node(slot).pods.values()
        if pod.group == group
    ]


def domain_candidates(pods: Sequence[PodInfo], key: str, columns: Columns) -> Iterator[Sequence[PodInfo]]:
    """Yield a copy of a gang's pods for each value of the node label ``key``, constrained to that topology domain.

    If members of the gang are already placed, only their domain is a candidate. Without a ``key``, the pods are yielded
    once, unchanged.
    """
    if not key:
        yield pods
        return
    column = columns.label(key)
    settled = list(columns.held.slots(("group", pods[0].group)))
    for number in np.unique(column.ids[settled] if settled else column.ids):
        value = column.values[number]
        if value is not None and all(pod.node_selector.get(key, value) == value for pod in pods):
            mark = f"{key}={value}".encode()
            yield [
                replace(
                    pod, node_selector={**pod.node_selector, key: value}, template=pod.template and pod.template + mark
                )
                for pod in pods
            ]


def make_room(
    pods: Iterable[PodInfo], needed: int, columns: Columns, room_for: Callable[[PodInfo], Victims | None]
) -> list[tuple[PodInfo, Victims]]:
    """Plan preemption for a gang: return ``needed`` of its pods, each with a node and the victims there.

    ``room_for(pod)`` finds the node and victims for one pod. The result is empty if that many pods do not fit.
    """
    found: list[tuple[PodInfo, Victims]] = []
    with ExitStack() as trial:
        for pod in pods:
            if victims := room_for(pod):
                trial.enter_context(columns.trying([(pod, victims.node)], victims.pods))
                found.append((pod, victims))
                if len(found) >= needed:
                    return found
    return []
