"""The kinds whose objects are known to stand for no data, so that applying a manifest again restores all of one.

An object of any other kind may stand for a database, a bucket or a topic, which its operator deletes with it.
"""

from sextant._shared.kube.client.resources import ResourceType

REQUEST_HOOK_GROUPS = ("admissionregistration.k8s.io", "apiregistration.k8s.io")
"""The groups of objects that make the API server call a workload."""
WORKLOAD_GROUPS = ("", "apps", "autoscaling", "batch", "policy", "networking.k8s.io")
_OTHER_BUILT_IN_GROUPS = ("coordination.k8s.io", "discovery.k8s.io", "resource.k8s.io")
_CLUSTER_SETTINGS_GROUPS = (*REQUEST_HOOK_GROUPS, "rbac.authorization.k8s.io", "flowcontrol.apiserver.k8s.io")
_CLASSES = (
    ("networking.k8s.io", "IngressClass"),
    ("node.k8s.io", "RuntimeClass"),
    ("resource.k8s.io", "DeviceClass"),
    ("scheduling.k8s.io", "PriorityClass"),
    ("storage.k8s.io", "StorageClass"),
    ("storage.k8s.io", "VolumeAttributesClass"),
)
_BUNDLED_GROUPS = (
    "extensions.istio.io",
    "gateway.networking.k8s.io",
    "networking.istio.io",
    "policies.kubewarden.io",
    "security.istio.io",
    "tekton.dev",
    "telemetry.istio.io",
    "triggers.sextant.dev",
    "triggers.tekton.dev",
)
_BUNDLED_KINDS = (
    ("monitoring.coreos.com", "PodMonitor"),
    ("monitoring.coreos.com", "PrometheusRule"),
    ("monitoring.coreos.com", "ServiceMonitor"),
    ("serving.kserve.io", "InferenceService"),
)


def is_cluster_setting(resource: ResourceType) -> bool:
    """Whether a built-in kind only configures the cluster."""
    return resource.group in _CLUSTER_SETTINGS_GROUPS or (resource.group, resource.kind) in _CLASSES


def may_hold_data(resource: ResourceType) -> bool:
    """Whether an object may stand for data outside the volume claims."""
    is_built_in = resource.namespaced and resource.group in (*WORKLOAD_GROUPS, *_OTHER_BUILT_IN_GROUPS)
    is_bundled = resource.group in _BUNDLED_GROUPS or (resource.group, resource.kind) in _BUNDLED_KINDS
    return not (is_built_in or is_bundled or is_cluster_setting(resource))
