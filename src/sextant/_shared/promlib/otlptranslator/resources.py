"""The resource attributes that identify a target, and the ``job`` and ``instance`` labels made of them."""

from collections.abc import Mapping
from typing import Final

SERVICE_NAME: Final = "service.name"
SERVICE_NAMESPACE: Final = "service.namespace"
SERVICE_INSTANCE: Final = "service.instance.id"
IDENTIFYING: Final = frozenset((SERVICE_NAME, SERVICE_NAMESPACE, SERVICE_INSTANCE))
"""The resource attributes that become the labels ``job`` and ``instance``."""


def identifying_labels(resource: Mapping[str, str]) -> dict[str, str]:
    """Derive the ``job`` and ``instance`` labels from a resource's ``service.*`` attributes, if present."""
    labels = {}
    if SERVICE_NAME in resource:
        namespace = resource.get(SERVICE_NAMESPACE)
        labels["job"] = resource[SERVICE_NAME] if namespace is None else f"{namespace}/{resource[SERVICE_NAME]}"
    if SERVICE_INSTANCE in resource:
        labels["instance"] = resource[SERVICE_INSTANCE]
    return labels
