"""The ClusterImagePolicy CRD, and the RBAC rules that let nodes read it."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.policy.model import KIND
from sextant._shared.kube.client.resources import ResourceType

POLICIES = ResourceType("policy.sigstore.dev", "v1beta1", "clusterimagepolicies", KIND, namespaced=False)
_RBAC = "rbac.authorization.k8s.io"


def manifests() -> list[JSONObject]:
    """Return the ClusterImagePolicy CRD and the RBAC objects that let nodes read it.

    The CRD keeps unknown fields for admission to reject, as pruning them could weaken a policy.
    """
    schema = {
        "type": "object",
        "properties": {"spec": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
    }
    versions = [
        {"name": name, "served": True, "storage": name == POLICIES.version, "schema": {"openAPIV3Schema": schema}}
        for name in (POLICIES.version, "v1alpha1")
    ]
    reader = {"name": "sextant:image-policy-reader"}
    return [
        {
            "apiVersion": f"{_RBAC}/v1",
            "kind": "ClusterRole",
            "metadata": reader,
            "rules": [{"apiGroups": [POLICIES.group], "resources": [POLICIES.plural], "verbs": ["list", "watch"]}],
        },
        {
            "apiVersion": f"{_RBAC}/v1",
            "kind": "ClusterRoleBinding",
            "metadata": reader,
            "roleRef": {"apiGroup": _RBAC, "kind": "ClusterRole", **reader},
            "subjects": [{"apiGroup": _RBAC, "kind": "Group", "name": "system:nodes"}],
        },
        {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": POLICIES.group_resource},
            "spec": {
                "group": POLICIES.group,
                "scope": "Cluster",
                "names": {"kind": KIND, "plural": POLICIES.plural, "shortNames": ["cip"]},
                "versions": versions,
            },
        },
    ]
