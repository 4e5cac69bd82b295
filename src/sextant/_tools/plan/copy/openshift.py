"""Stand-ins for what OpenShift does without a webhook: security context constraints, and serving certificates.

Only the default constraint, ``restricted-v2``, is modelled. A pod that asks for more is refused if its ServiceAccount
may use no other, and passes if a pod of that account already has as much. Otherwise it is not checked.
"""

import re
from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._shared.kube.apimachinery.status import forbidden, suppress_status
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.resources import CONFIGMAPS, NAMESPACES, PODS, SECRETS, SERVICES, ResourceType
from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.authz.index import RoleIndex
from sextant._systems.kubernetes.apiserver.objects.contract import WatchEvent
from sextant._systems.kubernetes.apiserver.request.user import UserInfo
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.copy.assumptions import Assumptions
from sextant._tools.plan.copy.mirror import Mirror
from sextant._tools.plan.copy.stand_ins import StandIn
from sextant._tools.plan.model import Snapshot
from sextant._tools.plan.report import Unchecked

CONSTRAINTS = ResourceType(
    "security.openshift.io", "v1", "securitycontextconstraints", "SecurityContextConstraints", namespaced=False
)
_RBAC = (resources.ROLES, resources.CLUSTERROLES, resources.ROLEBINDINGS, resources.CLUSTERROLEBINDINGS)
_DEFAULT_CONSTRAINTS = {"restricted-v2", "restricted-v3"}
_EXEMPT_NAMESPACES = {"default", "kube-system", "kube-public", "openshift", "openshift-infra", "openshift-node"}
_ALL_PROJECTS = range(1_000_000_000, 2_000_000_000)
"""The IDs from which a new project gets its block."""
_VOLUMES = {
    "name",
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
}


def is_openshift(snapshot: Snapshot) -> bool:
    return any(resource.group.endswith(".openshift.io") for resource in snapshot.served)


class SecurityContextConstraints(BasePlugin):
    """Judges a new pod, and fills in the restricted settings that it leaves open."""

    name = "SecurityContextConstraint"

    def __init__(self, assumptions: Assumptions, mirror: Mirror) -> None:
        self._assumptions = assumptions
        self._snapshot = assumptions.snapshot
        self._mirror = mirror
        self._admitted = group(((meta.namespace(pod), _account(pod)), pod) for pod in self._snapshot.of(PODS))

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.operation != CREATE or not request.concerns("", "pods") or request.is_repeated:
            return
        namespace = self._mirror.get(NAMESPACES, "", request.namespace) or {}
        if request.namespace in _EXEMPT_NAMESPACES or meta.labels(namespace).get("openshift.io/run-level") in {
            "0",
            "1",
        }:
            return
        if demands := set(_demands(request.spec(), namespace)):
            self._judge(request, namespace, demands)
        _restrict(request.spec(), _ids(namespace, "uid-range").start)

    def _judge(self, request: AdmissionRequest, namespace: JSONObject, demands: set[str]) -> None:
        pod = request.subject
        account = _account(request.subject)
        asked = listing(sorted(demands), 3)
        # a pod without a controller may also use the constraints of the user who creates it
        is_judged = (meta.controller_of(pod) or {}).get("kind") not in {None, "Node"} and pod["spec"].get(
            "hostUsers", True
        )
        if is_judged and not self._may_use_another(request.namespace, account):
            message = f"unable to validate against any security context constraint: restricted-v2 forbids {asked}"
            raise forbidden(GroupResource("", "pods"), request.shown_name, message)
        precedents = self._admitted.get((request.namespace, account), ())
        if not any(demands <= set(_demands(one["spec"], namespace)) for one in precedents):
            reason = f"restricted-v2 forbids {asked}; ServiceAccount {account} needs another that allows it"
            self._assumptions.observations.not_checked.append((pod, Unchecked("security context constraints", reason)))

    def _may_use_another(self, namespace: str, account: str) -> bool:
        """Whether a ServiceAccount may use more than the default constraint, or its rights are not known."""
        if not all(self._snapshot.has_seen(resource, namespace) for resource in (CONSTRAINTS, *_RBAC)):
            return True
        groups = ("system:authenticated", "system:serviceaccounts", f"system:serviceaccounts:{namespace}")
        user = UserInfo(f"system:serviceaccount:{namespace}:{account}", groups=groups)
        for constraint in self._mirror.objects(CONSTRAINTS):
            subjects = {*(constraint.get("users") or ()), *(constraint.get("groups") or ())}
            if meta.name(constraint) not in _DEFAULT_CONSTRAINTS and subjects & {user.name, *groups}:
                return True
        return any(
            rule.verbs & {"use", "*"}
            and rule.groups & {CONSTRAINTS.group, "*"}
            and rule.resources & {CONSTRAINTS.plural, "*"}
            and (not rule.names or rule.names - _DEFAULT_CONSTRAINTS)
            for rule in (granted.rule for granted in self._roles(namespace).rules_for(user, namespace))
        )

    def _roles(self, namespace: str) -> RoleIndex:
        index = RoleIndex()
        observers = index.observe_role, index.observe_cluster_role, index.observe_binding, index.observe_binding
        for resource, observe in zip(_RBAC, observers, strict=True):
            for obj in self._mirror.objects(resource):
                if meta.namespace(obj) in {"", namespace}:
                    observe(WatchEvent("ADDED", obj))
        return index


def _account(pod: JSONObject) -> str:
    return str(pod["spec"].get("serviceAccountName") or "default")


def _containers(spec: JSONObject) -> list[JSONObject]:
    return [*(spec.get("containers") or ()), *(spec.get("initContainers") or ())]


def _ids(namespace: JSONObject, kind: str) -> range:
    """Return a project's block of IDs, which is written as START/SIZE or START-END."""
    marks = meta.annotations(namespace)
    text = marks.get(f"openshift.io/sa.scc.{kind}") or marks.get("openshift.io/sa.scc.uid-range", "")
    if not (match := re.match(r"(\d{1,10})([/-])(\d{1,10})", text)):
        return _ALL_PROJECTS
    start = int(match[1])
    second = int(match[3])
    return range(start, start + second if match[2] == "/" else second + 1)


def _demands(spec: JSONObject, namespace: JSONObject) -> Iterator[str]:
    """Yield what a pod asks for beyond the default constraint."""
    yield from (field for field in ("hostNetwork", "hostPID", "hostIPC") if spec.get(field))
    yield from (f"{kind} volumes" for volume in spec.get("volumes") or () for kind in volume.keys() - _VOLUMES)
    for container in _containers(spec):
        context = (spec.get("securityContext") or {}) | (container.get("securityContext") or {})
        for field, kind in (("runAsUser", "uid-range"), ("fsGroup", "supplemental-groups")):
            if context.get(field) is not None and context[field] not in _ids(namespace, kind):
                yield f"{field} {context[field]} (outside the project's range)"
        yield from (field for field in ("privileged", "allowPrivilegeEscalation") if context.get(field))
        added = (context.get("capabilities") or {}).get("add") or ()
        yield from (f"the capability {name}" for name in added if name != "NET_BIND_SERVICE")
        if (context.get("seccompProfile") or {}).get("type") not in {None, "RuntimeDefault"}:
            yield "its seccomp profile"
        if any(port.get("hostPort") for port in container.get("ports") or ()):
            yield "hostPort"


def _restrict(spec: JSONObject, user: int) -> None:
    if (spec.get("os") or {}).get("name") == "windows":
        return
    shared = spec["securityContext"] = {"seccompProfile": {"type": "RuntimeDefault"}} | (
        spec.get("securityContext") or {}
    )
    for container in _containers(spec):
        own = container["securityContext"] = container.get("securityContext") or {}
        capabilities = own.get("capabilities") or {}
        if not own.get("privileged") and "CAP_SYS_ADMIN" not in (capabilities.get("add") or ()):
            own.setdefault("allowPrivilegeEscalation", False)
            own["capabilities"] = capabilities | {"drop": sorted({"ALL", *(capabilities.get("drop") or ())})}
            own.setdefault("runAsUser", shared.get("runAsUser", user))
            own.setdefault("runAsNonRoot", shared.get("runAsNonRoot", own["runAsUser"] != 0))


def _service_ca_annotation(obj: JSONObject, name: str) -> str:
    marks = meta.annotations(obj)
    return marks.get(f"service.beta.openshift.io/{name}") or marks.get(f"service.alpha.openshift.io/{name}", "")


class ServingCertificates(StandIn):
    """Creates the Secret that a Service asks the service CA for."""

    resource = SERVICES

    async def reconcile(self, service: JSONObject) -> None:
        if name := _service_ca_annotation(service, "serving-cert-secret-name"):
            values = dict.fromkeys(("tls.crt", "tls.key"), "unknown")
            secret = {"metadata": {"name": name}, "type": "kubernetes.io/tls", "stringData": values}
            with suppress_status(403, 422):  # the pods that need it are reported
                await self._client.create(SECRETS, secret, meta.namespace(service))


class CaBundles(StandIn):
    """Puts the service CA's certificate into the ConfigMaps that ask for it."""

    resource = CONFIGMAPS

    async def reconcile(self, obj: JSONObject) -> None:
        if _service_ca_annotation(obj, "inject-cabundle") == "true" and "service-ca.crt" not in (obj.get("data") or ()):
            patch = {"data": {"service-ca.crt": "unknown"}}
            with suppress_status(403, 422):  # the pods that need it are reported
                await self._client.patch(CONFIGMAPS, meta.name(obj), patch, meta.namespace(obj))
