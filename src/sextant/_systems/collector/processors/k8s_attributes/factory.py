"""The factory of ``k8s_attributes``."""

from sextant._systems.collector.component import ALL_SIGNALS, Consumer, Settings, Signal, processor
from sextant._systems.collector.processors.k8s_attributes.config import K8sAttributesConfig
from sextant._systems.collector.processors.k8s_attributes.processor import K8sAttributes


def build(signal: Signal, config: K8sAttributesConfig, settings: Settings, next_: Consumer) -> K8sAttributes:
    return K8sAttributes(signal, config, settings, next_)


FACTORY = processor("k8s_attributes", K8sAttributesConfig, build, ALL_SIGNALS)
