"""Discovery priorities of the API groups that this server serves, which order them among aggregated groups."""

CUSTOM_GROUP_PRIORITY, CUSTOM_VERSION_PRIORITY, BUILT_IN_VERSION_PRIORITY = 1000, 100, 15
_BUILT_IN = {
    "": 18000,
    "apiregistration.k8s.io": 18000,
    "apps": 17800,
    "events.k8s.io": 17750,
    "authentication.k8s.io": 17700,
    "authorization.k8s.io": 17600,
    "autoscaling": 17500,
    "batch": 17400,
    "certificates.k8s.io": 17300,
    "networking.k8s.io": 17200,
    "policy": 17100,
    "rbac.authorization.k8s.io": 17000,
    "storage.k8s.io": 16800,
    "admissionregistration.k8s.io": 16700,
    "apiextensions.k8s.io": 16700,
    "scheduling.k8s.io": 16600,
    "coordination.k8s.io": 16500,
    "node.k8s.io": 16300,
    "discovery.k8s.io": 16200,
    "resource.k8s.io": 16200,
    "flowcontrol.apiserver.k8s.io": 16100,
    "storagemigration.k8s.io": 15800,
}


def local_priorities(group: str) -> tuple[int, int]:
    """Return the discovery priorities (group priority, version priority) of a built-in or CRD API group."""
    if group in _BUILT_IN:
        return _BUILT_IN[group], BUILT_IN_VERSION_PRIORITY
    return CUSTOM_GROUP_PRIORITY, CUSTOM_VERSION_PRIORITY
