"""The node authorizer: a node may read what its pods need and report on itself and its pods.

Simpler than upstream: listing pods and volumes and getting attachments are not restricted to the node. Because the node
agent also does kube-proxy's work, nodes may read services, endpoint slices, network policies and the ConfigMaps of the
port policy and the bundled parts. They may also delete their own local volumes after deleting the data.
"""

from collections import Counter

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds import bundled, hostports
from sextant._shared.kube.kinds.podreferences import Reference, references_of
from sextant._shared.wire.egress import ALLOW_LIST_NAME
from sextant._systems.kubernetes.apiserver.authz.rules import Rule
from sextant._systems.kubernetes.apiserver.objects.contract import WatchEvent
from sextant._systems.kubernetes.apiserver.request.authorization import Attributes, Decision

NODE_PREFIX = "system:node:"
NODES_GROUP = "system:nodes"
LEASE_NAMESPACE = "kube-node-lease"
_READ = ("get", "list", "watch")
# On a volume: the node whose disk it is on.
_SELECTED_NODE = "volume.kubernetes.io/selected-node"


def _rule(verbs: tuple[str, ...], group: str, *resources: str) -> Rule:
    return Rule(frozenset(verbs), frozenset({group}), frozenset(resources))


# What every node may do whatever runs on it.
_STANDING_RULES = (
    _rule(("create",), "authentication.k8s.io", "tokenreviews"),
    _rule(("create",), "authorization.k8s.io", "subjectaccessreviews", "localsubjectaccessreviews"),
    _rule(_READ, "", "services", "nodes", "pods", "namespaces", "persistentvolumes"),
    _rule(_READ, "discovery.k8s.io", "endpointslices"),
    _rule(("create", "patch", "update"), "", "events"),
    _rule(("create", "patch", "update"), "events.k8s.io", "events"),
    _rule(("create", "get", "list", "watch"), "certificates.k8s.io", "certificatesigningrequests"),
    _rule(("create", "get", "list", "watch"), "certificates.k8s.io", "podcertificaterequests"),
    _rule(_READ, "certificates.k8s.io", "clustertrustbundles"),
    _rule(_READ, "node.k8s.io", "runtimeclasses"),
    _rule(_READ, "storage.k8s.io", "csidrivers"),
    _rule(("get",), "storage.k8s.io", "volumeattachments"),
    _rule(_READ, "networking.k8s.io", "networkpolicies"),
)
_NODE_OBJECTS = {("", "nodes"), ("storage.k8s.io", "csinodes")}
_NODE_SETTINGS = {
    ("configmaps", hostports.POLICY_NAMESPACE, name)
    for name in (hostports.POLICY_NAME, hostports.EXEMPTIONS_NAME, ALLOW_LIST_NAME, "coredns", "coredns-custom")
} | {("configmaps", bundled.NAMESPACE, bundled.CONFIG_MAP)}
_REFERENCED = {"secrets", "configmaps", "persistentvolumeclaims", "serviceaccounts"}


def node_name(groups: tuple[str, ...], user: str) -> str:
    """Return the node name of a node user, or "" for any other user."""
    return user.removeprefix(NODE_PREFIX) if NODES_GROUP in groups and user.startswith(NODE_PREFIX) else ""


class NodeIndex:
    """An index of the objects that each node's pods reference."""

    def __init__(self) -> None:
        self._pods: dict[tuple[str, str], tuple[str, frozenset[Reference]]] = {}
        self._references: dict[str, Counter[Reference]] = {}
        self._node_of_volume: dict[str, str] = {}
        self._volume_secrets: dict[str, tuple[Reference, set[Reference]]] = {}

    def observe_pod(self, event: WatchEvent) -> None:
        pod = event.object
        key = (meta.namespace(pod), meta.name(pod))
        self._forget(key)
        if event.type != "DELETED":
            node = str((pod.get("spec") or {}).get("nodeName") or "")
            references = frozenset(references_of(pod)) if node else frozenset()
            self._pods[key] = (node, references)
            if node:
                self._references.setdefault(node, Counter()).update(references)

    def observe_volume(self, event: WatchEvent) -> None:
        spec = event.object.get("spec") or {}
        claim, source = spec.get("claimRef") or {}, spec.get("csi") or {}
        keys = ("nodeStageSecretRef", "nodePublishSecretRef", "nodeExpandSecretRef")
        named = [source[key] for key in keys if source.get(key)]
        self._volume_secrets.pop(meta.name(event.object), None)
        if named and event.type != "DELETED":
            self._volume_secrets[meta.name(event.object)] = (
                ("persistentvolumeclaims", claim.get("namespace", ""), claim.get("name", "")),
                {("secrets", reference.get("namespace", ""), reference.get("name", "")) for reference in named},
            )
        node = meta.annotations(event.object).get(_SELECTED_NODE)
        if event.type == "DELETED" or not node:
            self._node_of_volume.pop(meta.name(event.object), None)
        else:
            self._node_of_volume[meta.name(event.object)] = node

    def keeps(self, node: str, volume: str) -> bool:
        """Whether a persistent volume is on the node's own disk."""
        return self._node_of_volume.get(volume) == node

    def node_of_pod(self, namespace: str, name: str) -> str | None:
        """Return the name of a pod's node: "" if the pod is not scheduled, None if it does not exist."""
        known = self._pods.get((namespace, name))
        return None if known is None else known[0]

    def refers(self, node: str, plural: str, namespace: str, name: str) -> bool:
        own, wanted = self._references.get(node, Counter()), (plural, namespace, name)
        return own[wanted] > 0 or any(
            own[claim] > 0 and wanted in secrets for claim, secrets in self._volume_secrets.values()
        )

    def _forget(self, key: tuple[str, str]) -> None:
        node, references = self._pods.pop(key, ("", frozenset[Reference]()))
        counter = self._references.get(node)
        if counter is None:
            return
        counter.subtract(references)
        for reference in references:
            if counter[reference] <= 0:
                del counter[reference]
        if not counter:
            del self._references[node]


class NodeAuthorizer:
    """Authorizes members of system:nodes; has no opinion on other users."""

    def __init__(self, index: NodeIndex) -> None:
        self._index = index

    async def authorize(self, attributes: Attributes) -> Decision:
        node = node_name(attributes.user.groups, attributes.user.name)
        if not node or not attributes.is_resource:
            return Decision(allowed=False)
        if any(rule.allows(attributes) for rule in _STANDING_RULES) or self._is_own(node, attributes):
            return Decision(allowed=True)
        if attributes.resource in _REFERENCED and not attributes.group:
            return Decision(allowed=False, reason=f"no relationship found between node '{node}' and this object")
        return Decision(allowed=False)

    def _is_own(self, node: str, asked: Attributes) -> bool:
        if (asked.group, asked.resource) in _NODE_OBJECTS:
            return _is_own_node_object(node, asked)
        if (asked.group, asked.resource) == ("coordination.k8s.io", "leases"):
            return asked.namespace == LEASE_NAMESPACE and (asked.name == node or asked.verb == "create")
        if asked.group == "policy":
            return False
        if asked.group == "" and asked.resource == "pods":
            return self._is_own_pod(node, asked)
        if asked.group == "" and asked.resource == "persistentvolumes":
            is_wanted = (asked.subresource, asked.verb) in {("", "delete"), ("status", "patch")}
            return is_wanted and self._index.keeps(node, asked.name)
        if asked.group == "" and asked.resource in _REFERENCED:
            return self._is_referenced(node, asked)
        return False

    def _is_own_pod(self, node: str, asked: Attributes) -> bool:
        if asked.verb == "create" and not asked.subresource:
            return True  # mirror pods; that they carry their annotation and node is admission's to check
        wanted = {
            "": {"delete"},
            "status": {"get", "update", "patch"},
            "eviction": {"create"},
        }.get(asked.subresource, set())
        # A pod that is gone may be asked for: the answer is then the store's 404.
        return asked.verb in wanted and self._index.node_of_pod(asked.namespace, asked.name) in {node, None}

    def _is_referenced(self, node: str, asked: Attributes) -> bool:
        if asked.resource == "serviceaccounts":
            is_wanted = (asked.subresource, asked.verb) in {("token", "create"), ("", "get")}
        elif asked.resource in {"secrets", "configmaps"}:
            is_wanted = not asked.subresource and asked.verb in _READ and bool(asked.name)
            if is_wanted and (asked.resource, asked.namespace, asked.name) in _NODE_SETTINGS:
                return True
        else:
            is_wanted = asked.verb in {"": {"get"}, "status": {"get", "update", "patch"}}.get(asked.subresource, ())
        return is_wanted and self._index.refers(node, asked.resource, asked.namespace, asked.name)


def _is_own_node_object(node: str, asked: Attributes) -> bool:
    if asked.verb == "create":
        return asked.name in {"", node}  # the body's name is admission's to check
    if asked.verb in {"get", "update", "patch"}:
        return asked.name == node and asked.subresource in {"", "status"}
    return asked.verb == "delete" and asked.resource == "csinodes" and asked.name == node
