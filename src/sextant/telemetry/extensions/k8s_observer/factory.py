"""The factory of ``k8s_observer``."""

from sextant.telemetry.component import Stability, extension
from sextant.telemetry.extensions.k8s_observer.extension import KubernetesObserver, ObserverConfig

FACTORY = extension("k8s_observer", ObserverConfig, KubernetesObserver, Stability.ALPHA)
