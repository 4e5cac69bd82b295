"""The factory of ``k8s_leader_elector``."""

from sextant._systems.collector.component import Stability, extension
from sextant._systems.collector.extensions.k8s_leader_elector.extension import KubernetesLeadership, LeaderElectorConfig

FACTORY = extension("k8s_leader_elector", LeaderElectorConfig, KubernetesLeadership, Stability.ALPHA)
