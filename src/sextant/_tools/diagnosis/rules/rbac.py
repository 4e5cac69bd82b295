"""A pod logs that the API server forbids its ServiceAccount a request, and RBAC still does not allow it."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.calls import command_line, logged, mounted_files
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import containers, replica_groups
from sextant._tools.diagnosis.snapshot import Snapshot, group
from sextant._tools.diagnosis.wording import listing

_DENIAL = re.compile(
    r"system:serviceaccount:[\w.-]+:[\w.-]+\W+ cannot (\w+) resource \W+([\w./-]+)\W+ in API group [\\\"']+([\w.-]*)"
    r"(?:\W* in the namespace \W+([\w-]+))?"
)
_OBJECT_NAME = re.compile(r"""["']([\w.:-]+)\\*["'] is forbidden""")
_FORBIDDEN = re.compile(r"403\W+Forbidden")
_API_PATH = re.compile(r"/(?:api|apis/([\w.-]+))/v\d\w*(/namespaces/[^/\s]+)?/([a-z]+)(/[\w$])?")


@dataclass(frozen=True, slots=True)
class _Request:
    verb: str
    resource: str
    group: str
    namespace: str
    name: str = ""


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for pods in snapshot.derived(replica_groups):
        request, evidence = _denied_request(snapshot, pods[0])
        account = ObjectRef(
            "ServiceAccount", meta.namespace(pods[0]), pods[0]["spec"].get("serviceAccountName", "default")
        )
        if not request or _is_allowed(snapshot, account, request):
            continue
        resource = f"{request.resource}.{request.group}".rstrip(".")
        scope = f"in namespace {request.namespace}" if request.namespace else "cluster-wide"
        cause = f"RBAC does not allow ServiceAccount {account.name} to {request.verb} {resource} {scope}"
        kinds = "a Role and a RoleBinding" if request.namespace else "a ClusterRole and a ClusterRoleBinding"
        step = f"Grant {request.verb} on {resource} to {account.namespace}:{account.name} with {kinds}."
        hints = [Evidence("spec", hint) for hint in _hints(snapshot, account, request)][:3]
        yield Finding(account, cause, step, (*evidence, *hints), tuple(map(ObjectRef.of, pods)))


def _denied_request(snapshot: Snapshot, pod: JSONObject) -> tuple[_Request | None, tuple[Evidence, ...]]:
    """Read the request from the API server's message, or from the pod's command if it logs only the status."""
    for tail in snapshot.logs_of(pod):
        for match in filter(None, map(_DENIAL.search, reversed(tail.lines))):
            name = found[1] if (found := _OBJECT_NAME.search(match.string)) else ""
            return _Request(match[1], match[2], match[3], match[4] or "", name), logged(snapshot, pod, _DENIAL)
    if evidence := logged(snapshot, pod, _FORBIDDEN):
        text = " ".join([*map(command_line, containers(pod)), *(text for _, text in mounted_files(snapshot, pod))])
        if re.search(r"kubernetes\.default|KUBERNETES_SERVICE_HOST", text) and (path := _API_PATH.search(text)):
            namespace = meta.namespace(pod) if path[2] else ""
            return _Request("get" if path[4] else "list", path[3], path[1] or "", namespace), evidence
    return None, ()


def bindings_by_subject(snapshot: Snapshot) -> dict[tuple[str, str], list[JSONObject]]:
    """Index bindings by the name under which RBAC knows each subject."""
    bindings = [*snapshot.all("RoleBinding"), *snapshot.all("ClusterRoleBinding")]
    return group(
        (_subject(binding, subject), binding) for binding in bindings for subject in binding.get("subjects") or ()
    )


def _subject(binding: JSONObject, subject: JSONObject) -> tuple[str, str]:
    if subject["kind"] != "ServiceAccount":
        return subject["kind"], subject["name"]
    return "User", f"system:serviceaccount:{subject.get('namespace') or meta.namespace(binding)}:{subject['name']}"


def own_bindings(snapshot: Snapshot, account: ObjectRef) -> list[JSONObject]:
    return snapshot.derived(bindings_by_subject).get(
        ("User", f"system:serviceaccount:{account.namespace}:{account.name}"), []
    )


def role_of(binding: JSONObject) -> ObjectRef:
    kind = binding["roleRef"]["kind"]
    return ObjectRef(kind, meta.namespace(binding) if kind == "Role" else "", binding["roleRef"]["name"])


def rules_of(snapshot: Snapshot, binding: JSONObject) -> list[JSONObject]:
    return (snapshot.find(role_of(binding)) or {}).get("rules") or []


def _grants(snapshot: Snapshot, binding: JSONObject, request: _Request) -> bool:
    wanted = {"verbs": request.verb, "resources": request.resource, "apiGroups": request.group}
    return any(
        (not rule.get("resourceNames") or request.name in rule["resourceNames"])
        and all({value, "*"} & set(rule.get(field) or ()) for field, value in wanted.items())
        for rule in rules_of(snapshot, binding)
    )


def all_bindings(snapshot: Snapshot, account: ObjectRef) -> list[JSONObject]:
    """Return the bindings of an account and of its groups."""
    groups = ("system:authenticated", "system:serviceaccounts", f"system:serviceaccounts:{account.namespace}")
    shared = [binding for name in groups for binding in snapshot.derived(bindings_by_subject).get(("Group", name), ())]
    return [*own_bindings(snapshot, account), *shared]


def may_create(snapshot: Snapshot, account: ObjectRef, resource: str, namespace: str) -> bool:
    """Whether an account may create objects of a resource of the core group."""
    return _is_allowed(snapshot, account, _Request("create", resource, "", namespace))


def _is_allowed(snapshot: Snapshot, account: ObjectRef, request: _Request) -> bool:
    return any(
        meta.namespace(binding) in ("", request.namespace) and _grants(snapshot, binding, request)
        for binding in all_bindings(snapshot, account)
    )


def _hints(snapshot: Snapshot, account: ObjectRef, request: _Request) -> Iterator[str]:
    """Describe the bindings that were probably meant to allow the request."""
    own = own_bindings(snapshot, account)
    for binding in own:
        ref = ObjectRef.of(binding)
        role = role_of(binding)
        if snapshot.lacks(role.kind, role.namespace, role.name):
            yield f"{ref} refers to {role}, which does not exist"
        elif _grants(snapshot, binding, request):
            yield f"{ref} grants this only in namespace {ref.namespace}"
        for rule in rules_of(snapshot, binding)[:2]:
            groups = listing(f'"{name}"' for name in rule.get("apiGroups") or ())
            resources = listing(rule.get("resources") or ())
            yield f"{role} allows {listing(rule['verbs'])} on {resources} in API group {groups}"
    for binding in snapshot.in_namespace("RoleBinding", request.namespace or account.namespace):
        if binding not in own and _grants(snapshot, binding, request):
            subjects = listing(_subject(binding, subject)[1] for subject in binding.get("subjects") or ())
            yield f"{ObjectRef.of(binding)} grants this to {subjects}, not to this account"
