"""The other API versions of the built-in kinds that kube-apiserver can still decode, served or not."""

_WORKLOAD = ("apps/v1beta2", "extensions/v1beta1")
_ADMISSION = ("admissionregistration.k8s.io/v1beta1",)
_POLICY = (*_ADMISSION, "admissionregistration.k8s.io/v1alpha1")
_FLOW_CONTROL = tuple(f"flowcontrol.apiserver.k8s.io/{version}" for version in ("v1beta1", "v1beta2", "v1beta3", "v1"))
_NETWORKING = ("networking.k8s.io/v1beta1",)
_RBAC = ("rbac.authorization.k8s.io/v1alpha1", "rbac.authorization.k8s.io/v1beta1")
_DEVICES = ("resource.k8s.io/v1beta1", "resource.k8s.io/v1beta2")
_STORAGE = ("storage.k8s.io/v1beta1",)
_STORAGE_SINCE_ALPHA = (*_STORAGE, "storage.k8s.io/v1alpha1")

FORMER_VERSIONS: dict[str, tuple[str, ...]] = {
    "APIService": ("apiregistration.k8s.io/v1beta1",),
    "CSIDriver": _STORAGE,
    "CSINode": _STORAGE,
    "CSIStorageCapacity": _STORAGE_SINCE_ALPHA,
    "CertificateSigningRequest": ("certificates.k8s.io/v1beta1",),
    "ClusterRole": _RBAC,
    "ClusterRoleBinding": _RBAC,
    "ControllerRevision": ("apps/v1beta1", "apps/v1beta2"),
    "CronJob": ("batch/v1beta1",),
    "CustomResourceDefinition": ("apiextensions.k8s.io/v1beta1",),
    "DaemonSet": _WORKLOAD,
    "Deployment": (*_WORKLOAD, "apps/v1beta1"),
    "DeviceClass": _DEVICES,
    "EndpointSlice": ("discovery.k8s.io/v1beta1",),
    "Event": ("v1", "events.k8s.io/v1", "events.k8s.io/v1beta1"),
    "FlowSchema": _FLOW_CONTROL,
    "HorizontalPodAutoscaler": ("autoscaling/v1", "autoscaling/v2", "autoscaling/v2beta1", "autoscaling/v2beta2"),
    "IPAddress": _NETWORKING,
    "Ingress": (*_NETWORKING, "extensions/v1beta1"),
    "IngressClass": _NETWORKING,
    "Lease": ("coordination.k8s.io/v1beta1",),
    "MutatingAdmissionPolicy": _POLICY,
    "MutatingAdmissionPolicyBinding": _POLICY,
    "MutatingWebhookConfiguration": _ADMISSION,
    "NetworkPolicy": ("extensions/v1beta1",),
    "PodDisruptionBudget": ("policy/v1beta1",),
    "PriorityClass": ("scheduling.k8s.io/v1alpha1", "scheduling.k8s.io/v1beta1"),
    "PriorityLevelConfiguration": _FLOW_CONTROL,
    "ReplicaSet": _WORKLOAD,
    "ResourceClaim": _DEVICES,
    "ResourceClaimTemplate": _DEVICES,
    "ResourceSlice": _DEVICES,
    "Role": _RBAC,
    "RoleBinding": _RBAC,
    "RuntimeClass": ("node.k8s.io/v1beta1",),
    "ServiceCIDR": _NETWORKING,
    "StatefulSet": ("apps/v1beta1", "apps/v1beta2"),
    "StorageClass": _STORAGE,
    "ValidatingAdmissionPolicy": _POLICY,
    "ValidatingAdmissionPolicyBinding": _POLICY,
    "ValidatingWebhookConfiguration": _ADMISSION,
    "VolumeAttachment": _STORAGE_SINCE_ALPHA,
    "VolumeAttributesClass": _STORAGE_SINCE_ALPHA,
}
"""By kind, the versions that a JSON patch or a merge patch may name."""
