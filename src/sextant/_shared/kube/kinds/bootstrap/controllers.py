"""Default roles of the controllers, each bound to the service account of its name in kube-system."""

from __future__ import annotations

from sextant._shared.kube.kinds.bootstrap.rules import EVENTS, READ

_APPS = "apps extensions"
_SIGNERS = (
    "kubernetes.io/kube-apiserver-client kubernetes.io/kube-apiserver-client-kubelet"
    " kubernetes.io/kubelet-serving kubernetes.io/legacy-unknown"
)

CONTROLLERS: dict[str, tuple[str, ...]] = {
    "attachdetach-controller": (
        "list watch | core | persistentvolumeclaims persistentvolumes pods",
        f"{READ} | core | nodes",
        "patch update | core | nodes/status",
        EVENTS,
        f"create delete {READ} | storage.k8s.io | volumeattachments",
        f"{READ} | storage.k8s.io | csidrivers csinodes",
    ),
    "certificate-controller": (
        f"delete {READ} | certificates.k8s.io | certificatesigningrequests",
        "update | certificates.k8s.io | certificatesigningrequests/approval certificatesigningrequests/status",
        "approve | certificates.k8s.io | signers | kubernetes.io/kube-apiserver-client-kubelet",
        f"sign | certificates.k8s.io | signers | {_SIGNERS}",
        "create | authorization.k8s.io | subjectaccessreviews",
        EVENTS,
    ),
    "clusterrole-aggregation-controller": (f"escalate patch update {READ} | rbac.authorization.k8s.io | clusterroles",),
    "cronjob-controller": (
        f"update {READ} | batch | cronjobs",
        f"create delete patch update {READ} | batch | jobs",
        "update | batch | cronjobs/finalizers cronjobs/status",
        "delete list watch | core | pods",
        EVENTS,
    ),
    "daemon-set-controller": (
        f"{READ} | {_APPS} | daemonsets",
        f"update | {_APPS} | daemonsets/finalizers daemonsets/status",
        "list watch | core | nodes",
        "create delete list patch watch | core | pods",
        "create | core | pods/binding",
        f"create delete patch update {READ} | apps | controllerrevisions",
        EVENTS,
    ),
    "deployment-controller": (
        # "patch" is ours: the revision annotation is written as a patch, which cannot undo a scale made meanwhile
        f"patch | {_APPS} | deployments/status",
        f"patch update {READ} | {_APPS} | deployments",
        f"update | {_APPS} | deployments/finalizers deployments/status",
        f"create delete patch update {READ} | {_APPS} | replicasets",
        f"update {READ} | core | pods",
        EVENTS,
    ),
    "device-taint-eviction-controller": (
        f"delete {READ} | core | pods",
        "patch update | core | pods/status",
        f"{READ} | resource.k8s.io | deviceclasses devicetaintrules resourceclaims resourceslices",
        "patch update | resource.k8s.io | devicetaintrules/status",
        EVENTS,
    ),
    "disruption-controller": (
        f"{READ} | {_APPS} | deployments replicasets",
        f"{READ} | core | replicationcontrollers",
        f"{READ} | policy | poddisruptionbudgets",
        f"{READ} | apps | statefulsets",
        "update | policy | poddisruptionbudgets/status",
        "patch update | core | pods/status",
        "get | * | */scale",
        EVENTS,
    ),
    "endpoint-controller": (
        f"{READ} | core | pods services",
        f"create delete update {READ} | core | endpoints",
        "create | core | endpoints/restricted",
        EVENTS,
    ),
    "endpointslice-controller": (
        f"{READ} | core | nodes pods services",
        "update | core | services/finalizers",
        f"create delete update {READ} | discovery.k8s.io | endpointslices",
        EVENTS,
    ),
    "endpointslicemirroring-controller": (
        f"{READ} | core | endpoints services",
        "update | core | endpoints/finalizers services/finalizers",
        f"create delete update {READ} | discovery.k8s.io | endpointslices",
        EVENTS,
    ),
    "ephemeral-volume-controller": (
        f"{READ} | core | pods",
        "update | core | pods/finalizers",
        f"create {READ} | core | persistentvolumeclaims",
        EVENTS,
    ),
    "expand-controller": (
        f"patch update {READ} | core | persistentvolumes",
        "patch update | core | persistentvolumeclaims/status",
        f"{READ} | core | persistentvolumeclaims",
        EVENTS,
    ),
    "generic-garbage-collector": (f"delete patch update {READ} | * | *", EVENTS),
    "horizontal-pod-autoscaler": (
        f"{READ} | autoscaling | horizontalpodautoscalers",
        "update | autoscaling | horizontalpodautoscalers/status",
        "get update | * | */scale",
        "list watch | core | pods",
        "list watch | metrics.k8s.io | pods",
        f"{READ} | custom.metrics.k8s.io external.metrics.k8s.io | *",
        EVENTS,
    ),
    "job-controller": (
        f"patch update {READ} | batch | jobs",
        "update | batch | jobs/finalizers jobs/status",
        "create delete list patch watch | core | pods",
        EVENTS,
    ),
    "kube-apiserver-serving-clustertrustbundle-publisher": (
        "attest | certificates.k8s.io | signers | kubernetes.io/kube-apiserver-serving",
        "create delete list update watch | certificates.k8s.io | clustertrustbundles",
        EVENTS,
    ),
    "legacy-service-account-token-cleaner": (
        "get | core | configmaps | kube-apiserver-legacy-service-account-token-tracking",
        "delete patch | core | secrets",
    ),
    "namespace-controller": (
        f"delete {READ} | core | namespaces",
        "update | core | namespaces/finalize namespaces/status",
        f"delete deletecollection {READ} | * | *",
    ),
    "node-controller": (
        f"delete patch update {READ} | core | nodes",
        "patch update | core | nodes/status pods/status",
        f"delete {READ} | core | pods",
        f"{READ} | coordination.k8s.io | leases",
        EVENTS,
    ),
    "node-gateway-approving-controller": (
        "list | core | nodes",
        "update | certificates.k8s.io | certificatesigningrequests/approval",
        "approve | certificates.k8s.io | signers | kubernetes.io/kubelet-serving",
    ),
    "persistent-volume-binder": (
        f"create delete update {READ} | core | persistentvolumes",
        "update | core | persistentvolumeclaims/status persistentvolumes/status",
        f"update {READ} | core | persistentvolumeclaims",
        f"create delete {READ} | core | pods",
        f"{READ} | storage.k8s.io | storageclasses",
        "list watch | core | nodes",
        "watch | core | events",
        EVENTS,
    ),
    "pod-garbage-collector": (
        "delete list watch | core | pods",
        f"{READ} | core | nodes",
        "patch | core | pods/status",
    ),
    "podcertificaterequestcleaner": (f"delete {READ} | certificates.k8s.io | podcertificaterequests",),
    "podgroup-protection-controller": (f"update {READ} | scheduling.k8s.io | podgroups", f"{READ} | core | pods"),
    "pv-protection-controller": (f"update {READ} | core | persistentvolumes", EVENTS),
    "pvc-protection-controller": (
        f"update {READ} | core | persistentvolumeclaims",
        f"{READ} | core | pods",
        EVENTS,
    ),
    "replicaset-controller": (
        f"update {READ} | {_APPS} | replicasets",
        f"update | {_APPS} | replicasets/finalizers replicasets/status",
        "create delete list patch watch | core | pods",
        EVENTS,
    ),
    "replication-controller": (
        f"update {READ} | core | replicationcontrollers",
        "update | core | replicationcontrollers/finalizers replicationcontrollers/status",
        "create delete list patch watch | core | pods",
        EVENTS,
    ),
    "resource-claim-controller": (
        f"{READ} | core | pods",
        "update | core | pods/finalizers",
        f"create delete {READ} | resource.k8s.io | resourceclaims",
        "patch update | resource.k8s.io | resourceclaims resourceclaims/status",
        "patch update | core | pods/status",
        EVENTS,
    ),
    "resourcequota-controller": ("list watch | * | *", "update | core | resourcequotas/status", EVENTS),
    "root-ca-cert-publisher": ("create update | core | configmaps", EVENTS),
    "route-controller": ("list watch | core | nodes", "patch | core | nodes/status", EVENTS),
    "selinux-warning-controller": (
        EVENTS,
        f"{READ} | core | persistentvolumeclaims persistentvolumes pods",
        f"{READ} | storage.k8s.io | csidrivers",
    ),
    "service-account-controller": ("create | core | serviceaccounts", EVENTS),
    "service-cidrs-controller": (
        f"patch update {READ} | networking.k8s.io | servicecidrs",
        "patch update | networking.k8s.io | servicecidrs/finalizers servicecidrs/status",
        f"{READ} | networking.k8s.io | ipaddresses",
        EVENTS,
    ),
    "service-controller": (
        f"{READ} | core | services",
        "patch update | core | services/status",
        "list watch | core | nodes",
        EVENTS,
    ),
    "resource-metrics": ("list | core | nodes pods", "get | core | nodes/proxy"),
    "statefulset-controller": (
        "list watch | core | pods",
        f"{READ} | apps | statefulsets",
        "update | apps | statefulsets/finalizers statefulsets/status",
        "create delete get patch update | core | pods",
        f"create delete patch update {READ} | apps | controllerrevisions",
        f"create delete update {READ} | core | persistentvolumeclaims",
        "update | core | pods/finalizers",
        EVENTS,
    ),
    "storage-version-migrator-controller": (
        "create list patch watch | * | *",
        "get | apiextensions.k8s.io | customresourcedefinitions",
        "patch | apiextensions.k8s.io | customresourcedefinitions/status",
        "update | storagemigration.k8s.io | storageversionmigrations/status",
    ),
    "ttl-after-finished-controller": (f"delete {READ} | batch | jobs", EVENTS),
    "ttl-controller": ("list patch update watch | core | nodes", EVENTS),
    "validatingadmissionpolicy-status-controller": (
        f"{READ} | admissionregistration.k8s.io | validatingadmissionpolicies",
        "get patch update | admissionregistration.k8s.io | validatingadmissionpolicies/status",
        EVENTS,
    ),
    "volumeattributesclass-protection-controller": (
        f"{READ} | core | persistentvolumeclaims persistentvolumes",
        f"update {READ} | storage.k8s.io | volumeattributesclasses",
        EVENTS,
    ),
}
