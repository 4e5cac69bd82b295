"""The factory of ``k8s_objects``."""

from functools import partial

from sextant.telemetry.component import Signal, Stability, receiver
from sextant.telemetry.receivers.k8s_objects.config import K8sObjectsConfig
from sextant.telemetry.receivers.k8s_objects.receiver import K8sObjects
from sextant.telemetry.receivers.leader_election import elected

FACTORY = receiver("k8s_objects", K8sObjectsConfig, partial(elected, K8sObjects), {Signal.LOGS: Stability.BETA})
