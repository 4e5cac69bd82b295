"""Tells the API groups of custom resources from those of Kubernetes."""

_BUILT_IN_DOMAINS = (
    "admissionregistration", "apiextensions", "apiregistration", "certificates", "coordination", "discovery", "events",
    "flowcontrol.apiserver", "internal.apiserver", "networking", "node", "rbac.authorization", "resource", "scheduling",
    "storage", "storagemigration",
)  # fmt: skip


def is_custom(api_group: str) -> bool:
    return "." in api_group and api_group.removesuffix(".k8s.io") not in _BUILT_IN_DOMAINS
