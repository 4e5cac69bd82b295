"""The factory of ``k8s_cluster``."""

from functools import partial

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.k8s_cluster.config import K8sClusterConfig
from sextant._systems.collector.receivers.k8s_cluster.receiver import K8sCluster
from sextant._systems.collector.receivers.leader_election import elected

FACTORY = receiver("k8s_cluster", K8sClusterConfig, partial(elected, K8sCluster), {Signal.METRICS: Stability.BETA})
