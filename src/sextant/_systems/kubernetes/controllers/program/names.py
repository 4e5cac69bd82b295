"""The controller names that kube-controller-manager's ``--controllers`` accepts beyond those of ``builtin``."""

from typing import Final

ALIASES: Final = {
    "attachdetach": "persistentvolume-attach-detach-controller",
    "bootstrapsigner": "bootstrap-signer-controller",
    "csrapproving": "certificatesigningrequest-approving-controller",
    "csrcleaner": "certificatesigningrequest-cleaner-controller",
    "csrsigning": "certificatesigningrequest-signing-controller",
    "endpoint": "endpoints-controller",
    "endpointslicemirroring": "endpointslice-mirroring-controller",
    "garbagecollector": "garbage-collector-controller",
    "horizontalpodautoscaling": "horizontal-pod-autoscaler-controller",
    "legacy-service-account-token-cleaner": "legacy-serviceaccount-token-cleaner-controller",
    "nodeipam": "node-ipam-controller",
    "nodelifecycle": "node-lifecycle-controller",
    "podgc": "pod-garbage-collector-controller",
    "pv-protection": "persistentvolume-protection-controller",
    "pvc-protection": "persistentvolumeclaim-protection-controller",
    "resource-claim-controller": "resourceclaim-controller",
    "root-ca-cert-publisher": "root-ca-certificate-publisher-controller",
    "route": "node-route-controller",
    "service": "service-lb-controller",
    "storage-version-gc": "storageversion-garbage-collector-controller",
    "svm": "storage-version-migrator-controller",
    "tokencleaner": "token-cleaner-controller",
}
"""Maps legacy controller names to current ones. Other legacy names just lack the ``-controller`` suffix."""

ABSENT: Final = frozenset(
    {
        "cloud-node-lifecycle-controller",
        "device-taint-eviction-controller",
        "node-route-controller",
        "podcheckpoint-controller",
        "resourcepoolstatusrequest-controller",
        "selinux-warning-controller",
        "storageversion-garbage-collector-controller",
        "validatingadmissionpolicy-status-controller",
    }
)
"""The kube-controller-manager controllers that the manager lacks. Disabling one is not an error.

The API server itself writes the status of admission policies.
"""
