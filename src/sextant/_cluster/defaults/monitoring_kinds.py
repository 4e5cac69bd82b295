"""The prometheus-operator kinds that a cluster with a metrics server serves until their real CRDs are installed."""

from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.monitoring import POD_MONITORS, PROMETHEUS_RULES, SERVICE_MONITORS

_SHORT_NAMES: Final = {SERVICE_MONITORS: "smon", POD_MONITORS: "pmon", PROMETHEUS_RULES: "promrule"}


def monitoring_definitions() -> tuple[JSONObject, ...]:
    """Return CRDs that keep every field, so that the metrics server can warn of those it does not support."""
    anything = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    schema = {"type": "object", "required": ["spec"], "properties": {"spec": anything, "status": anything}}
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": schema},
        "subresources": {"status": {}},
    }
    return tuple(
        {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": resource.group_resource, "generation": 1},
            "spec": {
                "group": resource.group,
                "scope": "Namespaced",
                "names": {
                    "kind": resource.kind,
                    "plural": resource.plural,
                    "shortNames": [short_name],
                    "categories": ["prometheus-operator"],
                },
                "versions": [version],
            },
        }
        for resource, short_name in _SHORT_NAMES.items()
    )
