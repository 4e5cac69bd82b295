"""The factory of ``k8s_observer``."""

from sextant._systems.collector.component import Stability, extension
from sextant._systems.collector.extensions.k8s_observer.extension import KubernetesObserver, ObserverConfig

FACTORY = extension("k8s_observer", ObserverConfig, KubernetesObserver, Stability.ALPHA)
