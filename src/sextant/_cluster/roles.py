"""The RBAC rules of each system's ClusterRole.

The syntax is that of ``kinds.bootstrap.rules``: verbs | groups | resources | names.
"""

from pathlib import Path
from typing import Final

from sextant._cluster.layout import Layout

_READ: Final = "get list watch"
_EVENTS: Final = "create patch | core | events"
_EGRESS_POLICY: Final = "get | core | configmaps | sextant-egress local-registry-hosting"
_DEFINE: Final = "get create patch | apiextensions.k8s.io | customresourcedefinitions"
_WEBHOOKS: Final = "admissionregistration.k8s.io | mutatingwebhookconfigurations validatingwebhookconfigurations"
_MESH_GROUPS: Final = (
    "extensions.istio.io networking.istio.io security.istio.io telemetry.istio.io gateway.networking.k8s.io"
)
_TEKTON: Final = ("tasks", "taskruns", "pipelines", "pipelineruns", "stepactions")
_TRIGGERS: Final = ("eventlisteners", "triggers", "triggerbindings", "clustertriggerbindings", "triggertemplates")


def _election(lease: str) -> tuple[str, str]:
    return "create | coordination.k8s.io | leases", f"get update | coordination.k8s.io | leases | {lease}"


METRICS: Final = (
    f"{_READ} | core | endpoints limitranges namespaces nodes pods replicationcontrollers resourcequotas services",
    f"{_READ} | core | persistentvolumeclaims persistentvolumes",
    f"{_READ} | apps | daemonsets deployments replicasets statefulsets",
    f"{_READ} | autoscaling | horizontalpodautoscalers",
    f"{_READ} | batch | cronjobs jobs",
    f"{_READ} | discovery.k8s.io | endpointslices",
    f"{_READ} | networking.k8s.io | ingresses",
    f"{_READ} | policy | poddisruptionbudgets",
    f"{_READ} | storage.k8s.io | storageclasses",
    "get | core | nodes/metrics nodes/proxy",
    "get | /metrics",
    f"{_READ} | monitoring.coreos.com | podmonitors prometheusrules servicemonitors",
    _EVENTS,
    _EGRESS_POLICY,
)
TELEMETRY: Final = (
    f"{_READ} | core | namespaces pods",
    f"{_READ} | apps | replicasets",
    "get | core | pods/log",
    _EGRESS_POLICY,
)
MESH: Final = (
    *_election("sextant-mesh"),
    f"{_READ} | core | configmaps namespaces nodes pods secrets services",
    f"{_READ} | discovery.k8s.io | endpointslices",
    f"{_READ} | networking.k8s.io | ingressclasses ingresses",
    f"{_READ} | {_MESH_GROUPS} | *",
    f"patch | {_MESH_GROUPS} | */status",
    "patch | networking.k8s.io | ingresses/status",
    "list | policy.sigstore.dev | clusterimagepolicies",
    "create | gateway.networking.k8s.io | gatewayclasses",
    "update | gateway.networking.k8s.io | gateways/finalizers",
    f"{_READ} create | apiextensions.k8s.io | customresourcedefinitions",
    f"get create patch update | {_WEBHOOKS}",
    "create update | core | configmaps",
    "get create patch | core | serviceaccounts services",
    "get create patch | apps | deployments",
    "create | authentication.k8s.io | tokenreviews",
    "create | authorization.k8s.io | subjectaccessreviews",
    _EVENTS,
    _EGRESS_POLICY,
)
INFERENCE: Final = (
    f"{_DEFINE} | inferenceservices.serving.kserve.io",
    f"{_READ} patch | serving.kserve.io | inferenceservices inferenceservices/status",
    "get | core | persistentvolumeclaims persistentvolumes serviceaccounts",
    _EVENTS,
    _EGRESS_POLICY,
)
POLICIES: Final = (
    *_election("sextant-policies"),
    f"{_DEFINE} | admissionpolicies.policies.kubewarden.io clusteradmissionpolicies.policies.kubewarden.io",
    "watch patch | policies.kubewarden.io | *",
    f"create patch delete | {_WEBHOOKS}",
    "get list | * | *",  # a ClusterAdmissionPolicy may name any kind in contextAwareResources
    _EVENTS,
)
PIPELINES: Final = (
    *_election("sextant-pipelines"),
    f"{_DEFINE} | {' '.join(f'{plural}.tekton.dev' for plural in _TEKTON)}",
    f"get create | tekton.dev | {' '.join(_TEKTON)}",  # what a bundle holds is validated by a dry run
    "list watch patch delete | tekton.dev | pipelineruns taskruns",
    "update | tekton.dev | pipelineruns/status pipelineruns/finalizers taskruns/status taskruns/finalizers",
    f"{_READ} create patch delete | core | pods",
    f"{_DEFINE} | gitpollers.triggers.sextant.dev {' '.join(f'{plural}.triggers.tekton.dev' for plural in _TRIGGERS)}",
    f"{_READ} | triggers.tekton.dev triggers.sextant.dev | gitpollers {' '.join(_TRIGGERS)}",
    "update patch | triggers.tekton.dev triggers.sextant.dev | eventlisteners/status gitpollers/status",
    "impersonate | core | serviceaccounts",  # triggers create objects with their own account's rights
    "create | authorization.k8s.io | subjectaccessreviews",
    "get | core | pods/log serviceaccounts",
    "get create | core | persistentvolumeclaims secrets",
    "get | core | configmaps | sextant-ports",
    "get | core | endpoints | kubernetes",
    "get head | /registry/*",
    _EVENTS,
    _EGRESS_POLICY,
)


def credentials_directory(layout: Layout, system: str) -> Path:
    """Return the directory with a system's own API credentials."""
    return layout.run / "credentials" / system
