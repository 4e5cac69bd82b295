"""The resource types of prometheus-operator's API group that the metrics server acts on."""

from typing import Final

from sextant._shared.kube.client.resources import ResourceType

_GROUP: Final = "monitoring.coreos.com"
SERVICE_MONITORS: Final = ResourceType(_GROUP, "v1", "servicemonitors", "ServiceMonitor")
POD_MONITORS: Final = ResourceType(_GROUP, "v1", "podmonitors", "PodMonitor")
PROMETHEUS_RULES: Final = ResourceType(_GROUP, "v1", "prometheusrules", "PrometheusRule")
