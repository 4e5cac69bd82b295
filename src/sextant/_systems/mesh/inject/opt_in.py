"""The labels by which namespaces and pods ask for a sidecar."""

from collections.abc import Mapping
from typing import Final

INJECT: Final = "sidecar.istio.io/inject"
NAMESPACE_LABEL: Final = "istio-injection"
REVISION: Final = "istio.io/rev"


def is_wanted(labels: Mapping[str, str], annotations: Mapping[str, str], of_namespace: Mapping[str, str]) -> bool:
    if (
        labels.get(INJECT, annotations.get(INJECT)) == "false"
        or of_namespace.get(NAMESPACE_LABEL, "enabled") != "enabled"
    ):
        return False
    return NAMESPACE_LABEL in of_namespace or of_namespace.get(REVISION) == "default" or labels.get(INJECT) == "true"
