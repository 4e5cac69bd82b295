"""The built-in controllers, by their upstream names."""

from collections.abc import Callable

from sextant._systems.kubernetes.controllers.accounttokens import TokenSecretController
from sextant._systems.kubernetes.controllers.autoscaling.controller import HorizontalAutoscaler
from sextant._systems.kubernetes.controllers.bootstrap_tokens import BootstrapSigner, KubeletApprover, TokenCleaner
from sextant._systems.kubernetes.controllers.certificates import CertificateSigner
from sextant._systems.kubernetes.controllers.cleaners import CertificateRequestCleaner, LegacyTokenCleaner
from sextant._systems.kubernetes.controllers.context import Controller, ControllerContext
from sextant._systems.kubernetes.controllers.cronjob.controller import CronJobController
from sextant._systems.kubernetes.controllers.daemonset.controller import DaemonSetController
from sextant._systems.kubernetes.controllers.deployment.controller import DeploymentController
from sextant._systems.kubernetes.controllers.disruption import DisruptionController
from sextant._systems.kubernetes.controllers.endpoints.legacy import EndpointsController
from sextant._systems.kubernetes.controllers.endpoints.mirroring import EndpointSliceMirroringController
from sextant._systems.kubernetes.controllers.endpoints.slices import EndpointSliceController
from sextant._systems.kubernetes.controllers.garbage.controller import GarbageCollector
from sextant._systems.kubernetes.controllers.job.controller import JobController
from sextant._systems.kubernetes.controllers.namespaces.controller import NamespaceController
from sextant._systems.kubernetes.controllers.nodes.cidr_allocator import node_ipam
from sextant._systems.kubernetes.controllers.nodes.eviction import TaintEvictionController
from sextant._systems.kubernetes.controllers.nodes.ipam import GatewayApprover
from sextant._systems.kubernetes.controllers.nodes.lifecycle import NodeLifecycleController
from sextant._systems.kubernetes.controllers.nodes.ttl import NodeTTLController
from sextant._systems.kubernetes.controllers.podgc import PodGarbageCollector
from sextant._systems.kubernetes.controllers.protection import PodGroupProtectionController, attributes_class_protection
from sextant._systems.kubernetes.controllers.quotas import ResourceQuotaController
from sextant._systems.kubernetes.controllers.replicaset import ReplicaSetController, ReplicationControllerController
from sextant._systems.kubernetes.controllers.resourceclaims import ResourceClaimController
from sextant._systems.kubernetes.controllers.role_aggregation import RoleAggregator
from sextant._systems.kubernetes.controllers.rootca import RootCAPublisher
from sextant._systems.kubernetes.controllers.service_repair import ServiceRepairController
from sextant._systems.kubernetes.controllers.serviceaccounts import ServiceAccountController
from sextant._systems.kubernetes.controllers.servicecidrs import ServiceCIDRController
from sextant._systems.kubernetes.controllers.servicelb import ServiceLoadBalancer
from sextant._systems.kubernetes.controllers.statefulset.controller import StatefulSetController
from sextant._systems.kubernetes.controllers.storage_migration import StorageVersionMigrator
from sextant._systems.kubernetes.controllers.trustbundles import PodCertificateRequestCleaner, TrustBundlePublisher
from sextant._systems.kubernetes.controllers.ttl import TTLAfterFinishedController
from sextant._systems.kubernetes.controllers.volumes.attachments import AttachDetachController
from sextant._systems.kubernetes.controllers.volumes.binder import VolumeBinder
from sextant._systems.kubernetes.controllers.volumes.ephemeral import EphemeralVolumeController
from sextant._systems.kubernetes.controllers.volumes.expansion import VolumeExpander
from sextant._systems.kubernetes.controllers.volumes.protection import PVCProtectionController, PVProtectionController
from sextant._systems.kubernetes.controllers.volumes.provisioner import LocalProvisioner

CONTROLLERS: dict[str, Callable[[ControllerContext], Controller]] = {
    "serviceaccount-controller": ServiceAccountController,
    "serviceaccount-token-controller": TokenSecretController,
    "root-ca-certificate-publisher-controller": RootCAPublisher,
    "replicaset-controller": ReplicaSetController,
    "replicationcontroller-controller": ReplicationControllerController,
    "deployment-controller": DeploymentController,
    "endpointslice-controller": EndpointSliceController,
    "endpointslice-mirroring-controller": EndpointSliceMirroringController,
    "endpoints-controller": EndpointsController,
    "service-lb-controller": ServiceLoadBalancer,
    "namespace-controller": NamespaceController,
    "garbage-collector-controller": GarbageCollector,
    "node-lifecycle-controller": NodeLifecycleController,
    "taint-eviction-controller": TaintEvictionController,
    "daemonset-controller": DaemonSetController,
    "statefulset-controller": StatefulSetController,
    "cronjob-controller": CronJobController,
    "job-controller": JobController,
    "ttl-after-finished-controller": TTLAfterFinishedController,
    "pod-garbage-collector-controller": PodGarbageCollector,
    "horizontal-pod-autoscaler-controller": HorizontalAutoscaler,
    "disruption-controller": DisruptionController,
    "resourcequota-controller": ResourceQuotaController,
    "persistentvolume-binder-controller": VolumeBinder,
    "persistentvolumeclaim-protection-controller": PVCProtectionController,
    "persistentvolume-protection-controller": PVProtectionController,
    "node-ipam-controller": node_ipam,
    "node-gateway-approving-controller": GatewayApprover,
    "persistentvolume-attach-detach-controller": AttachDetachController,
    "ephemeral-volume-controller": EphemeralVolumeController,
    "local-volume-provisioner": LocalProvisioner,
    "certificatesigningrequest-signing-controller": CertificateSigner,
    "certificatesigningrequest-approving-controller": KubeletApprover,
    "bootstrap-signer-controller": BootstrapSigner,
    "token-cleaner-controller": TokenCleaner,
    "kube-apiserver-serving-clustertrustbundle-publisher-controller": TrustBundlePublisher,
    "podcertificaterequest-cleaner-controller": PodCertificateRequestCleaner,
    "certificatesigningrequest-cleaner-controller": CertificateRequestCleaner,
    "legacy-serviceaccount-token-cleaner-controller": LegacyTokenCleaner,
    "persistentvolume-expander-controller": VolumeExpander,
    "podgroup-protection-controller": PodGroupProtectionController,
    "volumeattributesclass-protection-controller": attributes_class_protection,
    "resourceclaim-controller": ResourceClaimController,
    "service-cidr-controller": ServiceCIDRController,
    "service-repair-controller": ServiceRepairController,
    "storage-version-migrator-controller": StorageVersionMigrator,
    "ttl-controller": NodeTTLController,
    "clusterrole-aggregation-controller": RoleAggregator,
}

# The service account in kube-system that a controller acts as, where it is not called like the controller. The default
# policy binds each to the role of its work: a controller that errs can do no more than that.
SERVICE_ACCOUNTS: dict[str, str] = {
    "serviceaccount-token-controller": "",  # the manager itself: who makes tokens can be anybody
    "serviceaccount-controller": "service-account-controller",
    "root-ca-certificate-publisher-controller": "root-ca-cert-publisher",
    "replicationcontroller-controller": "replication-controller",
    "service-lb-controller": "service-controller",
    "endpoints-controller": "endpoint-controller",
    "endpointslice-mirroring-controller": "endpointslicemirroring-controller",
    "garbage-collector-controller": "generic-garbage-collector",
    "node-lifecycle-controller": "node-controller",
    "taint-eviction-controller": "node-controller",
    "horizontal-pod-autoscaler-controller": "horizontal-pod-autoscaler",
    "node-ipam-controller": "node-controller",
    "persistentvolume-attach-detach-controller": "attachdetach-controller",
    "daemonset-controller": "daemon-set-controller",
    "pod-garbage-collector-controller": "pod-garbage-collector",
    "certificatesigningrequest-signing-controller": "certificate-controller",
    "certificatesigningrequest-approving-controller": "certificate-controller",
    "bootstrap-signer-controller": "bootstrap-signer",
    "token-cleaner-controller": "token-cleaner",
    (
        "kube-apiserver-serving-clustertrustbundle-publisher-controller"
    ): "kube-apiserver-serving-clustertrustbundle-publisher",
    "podcertificaterequest-cleaner-controller": "podcertificaterequestcleaner",
    "persistentvolume-binder-controller": "persistent-volume-binder",
    "persistentvolumeclaim-protection-controller": "pvc-protection-controller",
    "persistentvolume-protection-controller": "pv-protection-controller",
    "certificatesigningrequest-cleaner-controller": "certificate-controller",
    "legacy-serviceaccount-token-cleaner-controller": "legacy-service-account-token-cleaner",
    "persistentvolume-expander-controller": "expand-controller",
    "resourceclaim-controller": "resource-claim-controller",
    "service-cidr-controller": "service-cidrs-controller",
    "service-repair-controller": "service-cidrs-controller",
    "local-volume-provisioner": "persistent-volume-binder",
}

# The source of a controller's events, as in kube-controller-manager, where it is not the controller's name.
EVENT_SOURCES: dict[str, str] = {
    "disruption-controller": "controllermanager",
    "endpoints-controller": "endpoint-controller",
    "endpointslice-controller": "endpoint-slice-controller",
    "endpointslice-mirroring-controller": "endpoint-slice-mirroring-controller",
    "ephemeral-volume-controller": "ephemeral_volume",
    "horizontal-pod-autoscaler-controller": "horizontal-pod-autoscaler",
    "node-ipam-controller": "cidrAllocator",
    "node-lifecycle-controller": "node-controller",
    "persistentvolume-attach-detach-controller": "attachdetach-controller",
    "persistentvolume-binder-controller": "persistentvolume-controller",
    "persistentvolume-expander-controller": "volume_expand",
    "replicationcontroller-controller": "replication-controller",
    "resourceclaim-controller": "resource_claim",
    "service-lb-controller": "service-controller",
}
