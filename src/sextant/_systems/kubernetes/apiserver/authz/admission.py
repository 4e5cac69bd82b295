"""Authorization checks that need the object and so run in admission: RBAC escalation and NodeRestriction."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, forbidden
from sextant._shared.kube.kinds.podreferences import references_of
from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, DELETE, UPDATE, AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.authz.index import GROUP
from sextant._systems.kubernetes.apiserver.authz.node import LEASE_NAMESPACE, NodeIndex, node_name
from sextant._systems.kubernetes.apiserver.authz.rbac import EscalationGuard

MIRROR_ANNOTATION = "kubernetes.io/config.mirror"
_EXPANSION_STATUS = ("capacity", "conditions", "allocatedResources", "allocatedResourceStatuses")
_RESERVED_DOMAINS = (".kubernetes.io", ".k8s.io")
_KUBELET_DOMAINS = (".kubelet.kubernetes.io", ".node.kubernetes.io")
_KUBELET_LABELS = frozenset(
    {
        "kubernetes.io/hostname",
        "kubernetes.io/os",
        "kubernetes.io/arch",
        "beta.kubernetes.io/os",
        "beta.kubernetes.io/arch",
        "beta.kubernetes.io/instance-type",
        "topology.kubernetes.io/zone",
        "topology.kubernetes.io/region",
        "failure-domain.beta.kubernetes.io/zone",
        "failure-domain.beta.kubernetes.io/region",
    }
)


class RBACEscalation(BasePlugin):
    """Rejects roles and bindings that grant permissions the requesting user does not have."""

    name = "RBACEscalation"

    def __init__(self, guard: EscalationGuard) -> None:
        self._guard = guard

    async def validate(self, request: AdmissionRequest) -> None:
        resource = request.group_resource
        if resource.group == GROUP and request.new is not None and not request.subresource:
            await self._guard.check(request.user, resource.resource, request.new, request.old)


class NodeRestriction(BasePlugin):
    """Limits a node to writing its own Node, Lease and mirror pods, and forbids labels that steer pods to it."""

    name = "NodeRestriction"

    def __init__(self, index: NodeIndex) -> None:
        self._index = index

    async def validate(self, request: AdmissionRequest) -> None:
        node = node_name(request.user.groups, request.user.name)
        if not node:
            return
        resource = request.group_resource
        if (resource.group, resource.resource) == ("", "nodes"):
            _check_node(request, node)
        elif request.concerns("", "pods", subresource="eviction"):
            if self._index.node_of_pod(request.namespace, request.name) != node:
                raise _refused(request, f"node {node} can only evict pods with spec.nodeName set to itself")
        elif (resource.group, resource.resource) == ("", "pods"):
            _check_pod(request, node)
        elif (resource.group, resource.resource) == ("coordination.k8s.io", "leases"):
            _check_lease(request, node)
        elif request.concerns("", "persistentvolumeclaims", subresource="status"):
            _check_claim_status(request, node)
        elif (resource.group, resource.resource) == ("certificates.k8s.io", "podcertificaterequests"):
            self._check_certificate(request, node)

    def _check_certificate(self, request: AdmissionRequest, node: str) -> None:
        """Allow a node to request certificates only for its own pods and their service accounts."""
        spec = (request.new or {}).get("spec") or {}
        if spec.get("nodeName") != node:
            text = (
                f'PodCertificateRequest.Spec.NodeName="{spec.get("nodeName")}", which is not the requesting node '
                f'"{node}"'
            )
            raise _refused(request, text)
        pod, account = f"{request.namespace}/{spec.get('podName')}", spec.get("serviceAccountName") or ""
        if self._index.node_of_pod(request.namespace, spec.get("podName") or "") != node:
            raise _refused(request, f'pod "{pod}" is not running on node "{node}" named in the PodCertificateRequest')
        if not self._index.refers(node, "serviceaccounts", request.namespace, account):
            text = f'PodCertificateRequest for pod "{pod}" contains serviceAccountName ("{account}") that differs'
            raise _refused(request, f"{text} from running pod")


def _check_node(request: AdmissionRequest, node: str) -> None:
    new, old = request.new, request.old
    if request.name != node or (new is not None and meta.name(new) != node):
        raise _refused(request, f'node "{node}" is not allowed to modify node "{request.name}"')
    if new is None:
        return
    changed = {key for key, _ in meta.labels(new).items() ^ meta.labels(old or {}).items()}
    if keys := ", ".join(sorted(filter(_is_reserved_label, changed))):
        if old is None:
            raise _refused(request, f'node "{node}" is not allowed to set the following labels: {keys}')
        raise _refused(request, f"is not allowed to modify labels: {keys}")
    if request.operation == UPDATE and old is not None and _taints(new) != _taints(old):
        raise _refused(request, f'node "{node}" is not allowed to modify taints')
    if meta.owner_references(new) != meta.owner_references(old or {}):
        # A node with an owner that does not exist is collected as garbage, and comes back with labels of its choice.
        raise _refused(request, f'node "{node}" is not allowed to modify ownerReferences')


def _is_reserved_label(key: str) -> bool:
    """Whether a label is in a domain of Kubernetes and is not one of those that a kubelet sets."""
    domain = "." + key.rpartition("/")[0]
    return domain.endswith(_RESERVED_DOMAINS) and not domain.endswith(_KUBELET_DOMAINS) and key not in _KUBELET_LABELS


def _check_pod(request: AdmissionRequest, node: str) -> None:
    new, old = request.new, request.old
    if request.operation == CREATE and not request.subresource:
        assert new is not None
        if MIRROR_ANNOTATION not in meta.annotations(new):
            raise _refused(
                request,
                f'pod does not have "{MIRROR_ANNOTATION}" annotation, node "{node}" can only create mirror pods',
            )
        if (new.get("spec") or {}).get("nodeName") != node:
            raise _refused(request, f'node "{node}" can only create pods with spec.nodeName set to itself')
        if (new.get("spec") or {}).get("serviceAccountName"):
            # The node could ask for a token bound to such a pod: any service account's of the cluster.
            raise _refused(request, f'node "{node}" can not create pods that reference a service account')
        if any(plural != "serviceaccounts" for plural, _, _ in references_of(new)):
            raise _refused(request, f'node "{node}" can not create pods that reference secrets, configmaps or claims')
        owners = meta.owner_references(new)
        if any((owner.get("kind"), owner.get("name")) != ("Node", node) for owner in owners):
            raise _refused(request, f'node "{node}" can only create pods owned by itself')
    elif request.operation in {UPDATE, DELETE} and old is not None and (old.get("spec") or {}).get("nodeName") != node:
        raise _refused(request, f'node "{node}" can only modify pods with spec.nodeName set to itself')
    elif request.operation == UPDATE and old is not None and new is not None and meta.labels(new) != meta.labels(old):
        # Labels decide which services send traffic to a pod.
        raise _refused(request, f'node "{node}" cannot update labels through pod status')


def _check_lease(request: AdmissionRequest, node: str) -> None:
    if request.namespace != LEASE_NAMESPACE or request.name != node:
        raise _refused(request, f'can only access node lease with the same name as the requesting node "{node}"')


def _check_claim_status(request: AdmissionRequest, node: str) -> None:
    """Allow a node to change only what reports the expansion of a claim's volume."""
    new, old = (
        (
            {key: value for key, value in claim["metadata"].items() if key not in ("resourceVersion", "managedFields")},
            {key: value for key, value in (claim.get("status") or {}).items() if key not in _EXPANSION_STATUS},
        )
        for claim in (request.new or {}, request.old or {})
    )
    if new != old:
        text = f'node "{node}" is not allowed to update fields other than status.quantity and status.conditions'
        raise _refused(request, text)


def _taints(node: JSONObject) -> object:
    return (node.get("spec") or {}).get("taints") or []


def _refused(request: AdmissionRequest, text: str) -> StatusError:
    return forbidden(request.group_resource, request.name, text)
