"""NodePorts: rejects nodes on which a host port that the pod requests is already in use."""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from sextant._systems.kubernetes.scheduler.columns import Columns
from sextant._systems.kubernetes.scheduler.framework import Change, Event, Plugin, Rejection, Scope
from sextant._systems.kubernetes.scheduler.podinfo import WILDCARD_ADDRESS, PodInfo


class NodePorts(Plugin):
    name = "NodePorts"
    events = frozenset({Event.NODE, Event.POD_DELETED})

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.LOCAL if pod.host_ports else Scope.NONE

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        taken = np.zeros(columns.capacity, dtype=np.bool_)
        for port in pod.host_ports:
            if port.address == WILDCARD_ADDRESS:
                taken |= columns.held.per_node(("port", port.protocol, port.port)) > 0
            else:
                taken |= (
                    columns.held.per_node(port) + columns.held.per_node(replace(port, address=WILDCARD_ADDRESS)) > 0
                )
        return (Rejection("node(s) didn't have free ports for the requested pod ports", taken),)

    def helps(self, pod: PodInfo, change: Change, columns: Columns) -> bool:
        return change.pod is None or any(
            host_port.conflicts(freed) for host_port in pod.host_ports for freed in change.pod.host_ports
        )
