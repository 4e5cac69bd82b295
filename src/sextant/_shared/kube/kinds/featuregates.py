"""Fields behind feature gates that are off in the newest version. As upstream, a write drops them.

Source: the ``+featureGate`` tags of k8s.io/api and pkg/features/kube_features.go. ``PodSpec.schedulingGroup`` is not
listed, because Sextant serves gang scheduling.
"""

# By protobuf message, without the prefix "k8s.io.api.".
DISABLED_FIELDS: dict[str, tuple[str, ...]] = {
    "batch.v1.JobSpec": ("scheduling",),
    "coordination.v1.LeaseSpec": ("strategy", "preferredHolder"),
    "core.v1.ClusterTrustBundleProjection": ("user",),
    "core.v1.ConfigMapVolumeSource": ("defaultUser",),
    "core.v1.DownwardAPIVolumeFile": ("user",),
    "core.v1.DownwardAPIVolumeSource": ("defaultUser",),
    "core.v1.EmptyDirVolumeSource": ("mode",),
    "core.v1.GRPCAction": ("mode",),
    "core.v1.HTTPGetAction": ("protocol",),
    "core.v1.KeyToPath": ("user",),
    "core.v1.Lifecycle": ("stopSignal",),
    "core.v1.NodeSpec": ("configSource", "podPreemptionPolicy"),
    "core.v1.NodeStatus": ("config",),
    "core.v1.PersistentVolumeClaimStatus": ("healthStatus",),
    "core.v1.PodCertificateProjection": ("user",),
    "core.v1.PodSpec": ("evictionResponders",),
    "core.v1.PodStatus": ("nodeAllocatableResourceClaimStatuses", "volumeHealth"),
    "core.v1.ProjectedVolumeSource": ("defaultUser",),
    "core.v1.SecretVolumeSource": ("defaultUser",),
    "core.v1.ServiceAccountTokenProjection": ("user",),
    "core.v1.VolumeMount": ("bindMountOptions",),
    "core.v1.VolumeMountStatus": ("volumeStatus",),
    "discovery.v1.Endpoint": ("deprecatedTopology",),
    "resource.v1.Device": ("nodeAllocatableResources",),
    "resource.v1.DeviceAttribute": ("bools", "ints", "strings", "versions"),
    "resource.v1.DeviceCounterConsumption": ("compatibilityGroups",),
    "resource.v1.DeviceRequestAllocationResult": ("skipNodeOperations",),
    "resource.v1.DeviceSubRequest": ("derivedAttributes",),
    "resource.v1.ExactDeviceRequest": ("derivedAttributes",),
    "resource.v1.ResourceSliceSpec": ("partitionTypeAttribute", "skipNodeOperations"),
    "storage.v1.CSINodeStatus": ("storageHealth",),
}
