"""The factory of ``k8s_objects``."""

from functools import partial

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.k8s_objects.config import K8sObjectsConfig
from sextant._systems.collector.receivers.k8s_objects.receiver import K8sObjects
from sextant._systems.collector.receivers.leader_election import elected

FACTORY = receiver("k8s_objects", K8sObjectsConfig, partial(elected, K8sObjects), {Signal.LOGS: Stability.BETA})
