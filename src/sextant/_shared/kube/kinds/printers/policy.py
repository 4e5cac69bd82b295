"""Table printers for RBAC, admission, aggregation, certificates, leases, priorities and flow control."""

from typing import TYPE_CHECKING, Any

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.table import human_duration
from sextant._shared.kube.kinds.printers.cells import (
    NONE,
    UNSET,
    Printer,
    age,
    columns,
    condition,
    labels,
    name_of,
    part,
    since,
)

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject


def _created(obj: JSONObject, _now: float) -> list[Any]:
    return [name_of(obj), meta.creation_timestamp(obj) or ""]


def _binding(obj: JSONObject, now: float) -> list[Any]:
    role, subjects = obj.get("roleRef") or {}, obj.get("subjects") or []
    named = {kind: [s.get("name", "") for s in subjects if s.get("kind") == kind] for kind in ("User", "Group")}
    accounts = [f"{s.get('namespace', '')}/{s.get('name', '')}" for s in subjects if s.get("kind") == "ServiceAccount"]
    people = (", ".join(group) for group in (named["User"], named["Group"], accounts))
    return [name_of(obj), f"{role.get('kind', '')}/{role.get('name', '')}", age(obj, now), *people]


def _webhooks(obj: JSONObject, now: float) -> list[Any]:
    return [name_of(obj), len(obj.get("webhooks") or []), age(obj, now)]


def _param_kind(obj: JSONObject) -> str:
    kind = part(obj, "spec").get("paramKind")
    return f"{kind.get('apiVersion', '')}/{kind.get('kind', '')}" if kind else UNSET


def _validating_policy(obj: JSONObject, now: float) -> list[Any]:
    return [name_of(obj), len(part(obj, "spec").get("validations") or []), _param_kind(obj), age(obj, now)]


def _mutating_policy(obj: JSONObject, now: float) -> list[Any]:
    return [name_of(obj), len(part(obj, "spec").get("mutations") or []), _param_kind(obj), age(obj, now)]


def _policy_binding(obj: JSONObject, now: float) -> list[Any]:
    spec = obj.get("spec") or {}
    reference = spec.get("paramRef")
    shown = UNSET
    if reference:
        target = reference.get("name") or "*"
        shown = f"{reference['namespace']}/{target}" if reference.get("namespace") else target
    return [name_of(obj), spec.get("policyName") or "", shown, age(obj, now)]


def _api_service(obj: JSONObject, now: float) -> list[Any]:
    service = part(obj, "spec").get("service")
    shown = f"{service.get('namespace')}/{service.get('name')}" if service else "Local"
    available = condition(obj, "Available")
    word = "Unknown" if available is None else available.get("status") or "Unknown"
    if word not in ("True", "Unknown") and available:
        word = f"{word} ({available.get('reason') or ''})"
    return [name_of(obj), shown, word, age(obj, now)]


def _signing_request(obj: JSONObject, now: float) -> list[Any]:
    spec = obj.get("spec") or {}
    seconds = spec.get("expirationSeconds")
    return [
        name_of(obj),
        age(obj, now),
        spec.get("signerName") or NONE,
        spec.get("username") or "",
        NONE if seconds is None else human_duration(seconds),
        _signing_condition(obj),
    ]


def _signing_condition(obj: JSONObject) -> str:
    found = {row.get("type") for row in part(obj, "status").get("conditions") or []}
    word = "Denied" if "Denied" in found else "Approved" if "Approved" in found else "Pending"
    word += ",Failed" if "Failed" in found else ""
    return word + (",Issued" if part(obj, "status").get("certificate") else "")


def _pod_certificate(obj: JSONObject, _now: float) -> list[Any]:
    spec, found = obj.get("spec") or {}, [row.get("type") for row in part(obj, "status").get("conditions") or []]
    verdicts = [kind for kind in found if kind in {"Issued", "Denied", "Failed"}]
    names = [spec.get(key) or "" for key in ("podName", "serviceAccountName", "nodeName", "signerName")]
    return [
        name_of(obj),
        *names,
        verdicts[-1] if verdicts else "Pending",
        labels(spec.get("unverifiedUserAnnotations")),
    ]


def _version_migration(obj: JSONObject, _now: float) -> list[Any]:
    resource = part(obj, "spec", "resource")
    states = ("Running", "Failed", "Succeeded")
    reached = [kind for kind in states if (condition(obj, kind) or {}).get("status") == "True"]
    name = ".".join(filter(None, (resource.get("resource"), resource.get("group"))))
    return [name_of(obj), name, reached[-1] if reached else "Unknown"]


def _device_taint(obj: JSONObject, now: float) -> list[Any]:
    taint = part(obj, "spec", "taint")
    added = since(taint["timeAdded"], now) if taint.get("timeAdded") else ""
    return [name_of(obj), *(taint.get(key) or "" for key in ("key", "value", "effect")), added, age(obj, now)]


def _trust_bundle(obj: JSONObject, _now: float) -> list[Any]:
    return [name_of(obj), part(obj, "spec").get("signerName") or ""]


def _lease(obj: JSONObject, now: float) -> list[Any]:
    return [name_of(obj), part(obj, "spec").get("holderIdentity") or "", age(obj, now)]


def _priority_class(obj: JSONObject, now: float) -> list[Any]:
    return [
        name_of(obj),
        obj.get("value") or 0,
        bool(obj.get("globalDefault")),
        age(obj, now),
        obj.get("preemptionPolicy") or "",
    ]


def _runtime_class(obj: JSONObject, now: float) -> list[Any]:
    return [name_of(obj), obj.get("handler") or "", age(obj, now)]


def _flow_schema(obj: JSONObject, now: float) -> list[Any]:
    spec = obj.get("spec") or {}
    dangling = condition(obj, "Dangling")
    return [
        name_of(obj),
        part(spec, "priorityLevelConfiguration").get("name") or "<error>",
        spec.get("matchingPrecedence") or 0,
        part(spec, "distinguisherMethod").get("type") or NONE,
        age(obj, now),
        (dangling or {}).get("status") or "?",
    ]


def _priority_level(obj: JSONObject, now: float) -> list[Any]:
    spec = obj.get("spec") or {}
    limited = spec.get("limited") or spec.get("exempt") or {}
    queuing = part(limited, "limitResponse").get("queuing") or {}
    queues = (str(queuing[key]) if key in queuing else NONE for key in ("queues", "handSize", "queueLengthLimit"))
    shares = limited.get("nominalConcurrencyShares")
    return [name_of(obj), spec.get("type") or "", NONE if shares is None else str(shares), *queues, age(obj, now)]


_RBAC = "rbac.authorization.k8s.io"
_ADMISSION = "admissionregistration.k8s.io"
_CERTIFICATES = "certificates.k8s.io"
_FLOW = "flowcontrol.apiserver.k8s.io"
_BINDING = Printer(columns("Name,Role,Age", "Users,Groups,ServiceAccounts"), _binding)
_WEBHOOKS = Printer(columns("Name,Webhooks:i,Age"), _webhooks)
_POLICY_BINDING = Printer(columns("Name,PolicyName,ParamRef,Age"), _policy_binding)
CREATED_AT = Printer(columns("Name,Created At"), _created)

PRINTERS = {
    (_RBAC, "Role"): CREATED_AT,
    (_RBAC, "ClusterRole"): CREATED_AT,
    (_RBAC, "RoleBinding"): _BINDING,
    (_RBAC, "ClusterRoleBinding"): _BINDING,
    (_ADMISSION, "MutatingWebhookConfiguration"): _WEBHOOKS,
    (_ADMISSION, "ValidatingWebhookConfiguration"): _WEBHOOKS,
    (_ADMISSION, "ValidatingAdmissionPolicy"): Printer(columns("Name,Validations:i,ParamKind,Age"), _validating_policy),
    (_ADMISSION, "ValidatingAdmissionPolicyBinding"): _POLICY_BINDING,
    (_ADMISSION, "MutatingAdmissionPolicy"): Printer(columns("Name,Mutations:i,ParamKind,Age"), _mutating_policy),
    (_ADMISSION, "MutatingAdmissionPolicyBinding"): _POLICY_BINDING,
    ("apiregistration.k8s.io", "APIService"): Printer(columns("Name,Service,Available,Age"), _api_service),
    (_CERTIFICATES, "CertificateSigningRequest"): Printer(
        columns("Name,Age,SignerName,Requestor,RequestedDuration,Condition"), _signing_request
    ),
    (_CERTIFICATES, "PodCertificateRequest"): Printer(
        columns("Name,PodName,ServiceAccountName,NodeName,SignerName,State", "UnverifiedUserAnnotations"),
        _pod_certificate,
    ),
    ("storagemigration.k8s.io", "StorageVersionMigration"): Printer(
        columns("Name,Resource,Status"), _version_migration
    ),
    ("resource.k8s.io", "DeviceTaintRule"): Printer(columns("Name,Key,Value,Effect,TimeAdded,Age"), _device_taint),
    (_CERTIFICATES, "ClusterTrustBundle"): Printer(columns("Name,SignerName"), _trust_bundle),
    ("coordination.k8s.io", "Lease"): Printer(columns("Name,Holder,Age"), _lease),
    ("scheduling.k8s.io", "PriorityClass"): Printer(
        columns("Name,Value:i,Global-Default:b,Age,PreemptionPolicy"), _priority_class
    ),
    ("node.k8s.io", "RuntimeClass"): Printer(columns("Name,Handler,Age"), _runtime_class),
    (_FLOW, "FlowSchema"): Printer(
        columns("Name,PriorityLevel,MatchingPrecedence:i,DistinguisherMethod,Age,MissingPL"), _flow_schema
    ),
    (_FLOW, "PriorityLevelConfiguration"): Printer(
        columns("Name,Type,NominalConcurrencyShares,Queues,HandSize,QueueLengthLimit,Age"), _priority_level
    ),
}
