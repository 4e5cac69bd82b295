"""The built-in plug-ins, in the order in which they run."""

from sextant._shared.foundation.clock import Clock
from sextant._systems.etcd.engine import Engine
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionPlugin
from sextant._systems.kubernetes.apiserver.admission.config import AdmissionConfig
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister
from sextant._systems.kubernetes.apiserver.admission.plugins import hardening
from sextant._systems.kubernetes.apiserver.admission.plugins.certificates import CertificateRequester
from sextant._systems.kubernetes.apiserver.admission.plugins.defaultclass import (
    DefaultIngressClass,
    DefaultStorageClass,
)
from sextant._systems.kubernetes.apiserver.admission.plugins.expansion import PersistentVolumeClaimResize
from sextant._systems.kubernetes.apiserver.admission.plugins.limits import LimitRanger
from sextant._systems.kubernetes.apiserver.admission.plugins.namespace import NamespaceLifecycle
from sextant._systems.kubernetes.apiserver.admission.plugins.nodes import (
    DefaultTolerationSeconds,
    TaintNodesByCondition,
)
from sextant._systems.kubernetes.apiserver.admission.plugins.placement import (
    NodeDeclaredFeatureValidator,
    PodNodeSelector,
    PodResizeValidator,
    PodTopologyLabels,
)
from sextant._systems.kubernetes.apiserver.admission.plugins.priority import Priority
from sextant._systems.kubernetes.apiserver.admission.plugins.protection import (
    PodGroupProtection,
    StorageObjectInUseProtection,
)
from sextant._systems.kubernetes.apiserver.admission.plugins.quota import ResourceQuota
from sextant._systems.kubernetes.apiserver.admission.plugins.runtimeclass import RuntimeClass
from sextant._systems.kubernetes.apiserver.admission.plugins.serviceaccount import ServiceAccount
from sextant._systems.kubernetes.apiserver.objects.resources import ResourceRegistry
from sextant._systems.kubernetes.apiserver.request.authorization import Authorizer


def built_in_plugins(
    registry: ResourceRegistry, clock: Clock, shared_store: Engine | None = None
) -> list[AdmissionPlugin]:
    """Create the default admission plug-ins, in running order.

    ResourceQuota is last, so that rejected requests are not charged. ``shared_store`` is the storage engine if other
    API servers use it too; quota charges are then coordinated through it.
    """
    live = ObjectLister(registry)
    return [
        NamespaceLifecycle(live.read_only()),
        LimitRanger(live),
        ServiceAccount(live, clock),
        TaintNodesByCondition(),
        Priority(live.read_only()),
        DefaultTolerationSeconds(),
        DefaultStorageClass(live),
        StorageObjectInUseProtection(),
        PodGroupProtection(),
        PersistentVolumeClaimResize(live),
        RuntimeClass(live),
        CertificateRequester(),
        DefaultIngressClass(live),
        PodTopologyLabels(live),
        NodeDeclaredFeatureValidator(live),
        PodResizeValidator(live),
        ResourceQuota(live, registry, clock, shared_store),
    ]


def optional_plugins(
    registry: ResourceRegistry, config: AdmissionConfig, authorizer: Authorizer
) -> list[AdmissionPlugin]:
    """Create the plug-ins that are disabled by default."""
    return [
        hardening.AlwaysPullImages(),
        hardening.DenyPrivileged(),
        PodNodeSelector(ObjectLister(registry), config.settings.get(PodNodeSelector.name, {})),
        hardening.OwnerReferencesPermissionEnforcement(registry, authorizer),
        hardening.DenyServiceExternalIPs(),
    ]
