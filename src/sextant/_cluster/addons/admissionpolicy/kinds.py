"""Kubewarden's AdmissionPolicy and ClusterAdmissionPolicy resources, and their webhook configurations."""

from typing import Annotated, Any, Literal

from msgspec import Meta, Struct, field

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.controller.custom import CustomResource, crd

GROUP = "policies.kubewarden.io"
MANAGER = "sextant-policies"
"""The policy server's field manager, and the name of its Lease."""
_COLUMNS = {"Mutating": ".spec.mutating", "Mode": ".spec.mode", "Status": ".status.policyStatus"}
_NOT_OUR_OWN = {
    "name": f"{GROUP}/not-a-policy",
    "expression": f"request.kind.group != '{GROUP}' && !(request.kind.group == 'apiextensions.k8s.io'"
    f" && has(request.name) && request.name.endsWith('.{GROUP}'))"
    " && !(request.kind.group == 'coordination.k8s.io' && request.kind.kind == 'Lease'"
    f" && request.namespace == 'kube-system' && has(request.name) && request.name == '{MANAGER}')",
}
"""A match condition that exempts policy objects and the policy server's Lease.

A deny-all policy can still be changed or deleted, and a server can be elected while no webhook answers.
"""


class Readable(Struct, frozen=True, rename="camel"):
    api_version: str
    kind: str


class Spec(Struct, rename="camel"):
    module: Annotated[str, Meta(min_length=1, description="registry:// (the default), https:// or file://.")]
    rules: list[dict[str, Any]]
    mutating: bool = False
    settings: Any = None
    mode: Literal["protect", "monitor"] = "protect"
    message: Annotated[str, Meta(description="The rejection message, used instead of the module's own.")] = ""
    failure_policy: Literal["Fail", "Ignore"] = "Fail"
    match_policy: Literal["Exact", "Equivalent"] = "Equivalent"
    match_conditions: list[dict[str, str]] = field(default_factory=list)
    object_selector: dict[str, Any] = field(default_factory=dict)
    side_effects: Literal["None", "NoneOnDryRun"] = "None"
    timeout_seconds: Annotated[int, Meta(ge=1, le=30)] = 10
    timeout_eval_seconds: Annotated[int, Meta(ge=1, le=30)] = 2
    policy_server: Annotated[str, Meta(description="Has no effect: there is one server.")] = "default"
    background_audit: Annotated[bool, Meta(description="Has no effect: stored objects are not scanned.")] = True


class ClusterSpec(Spec, rename="camel"):
    namespace_selector: dict[str, Any] = field(default_factory=dict)
    context_aware_resources: list[Readable] = field(default_factory=list)


class Status(Struct, rename="camel"):
    policy_status: str = ""
    mode: str = ""


@crd(group=GROUP, plural="admissionpolicies", short=["ap"], printer=_COLUMNS)
class AdmissionPolicy(CustomResource[Spec, Status]):
    """A policy that applies to requests in its own namespace."""


@crd(group=GROUP, plural="clusteradmissionpolicies", scope="Cluster", short=["cap"], printer=_COLUMNS)
class ClusterAdmissionPolicy(CustomResource[ClusterSpec, Status]):
    """A policy that applies to requests in the whole cluster."""


type Policy = AdmissionPolicy | ClusterAdmissionPolicy


def unique_name(policy: Policy) -> str:
    """Return a policy's webhook name: ``namespaced-NAMESPACE.NAME`` or ``clusterwide-NAME``.

    Kubewarden joins namespace and name with a dash, which would let policies of two namespaces collide.
    """
    return f"namespaced-{policy.namespace}.{policy.name}" if policy.namespace else f"clusterwide-{policy.name}"


def webhook_configuration(policy: Policy, url: str, ca_bundle: str) -> JSONObject:
    spec, name = policy.spec, unique_name(policy)
    if isinstance(spec, ClusterSpec):
        rules, namespaces = spec.rules, spec.namespace_selector
    else:
        rules = [{**rule, "scope": "Namespaced"} for rule in spec.rules]
        namespaces = {"matchLabels": {"kubernetes.io/metadata.name": policy.namespace}}
    webhook = {
        "name": f"{name}.kubewarden.admission",
        "clientConfig": {"url": f"{url}/{name}", "caBundle": ca_bundle},
        "admissionReviewVersions": ["v1"],
        "rules": rules,
        "namespaceSelector": namespaces,
        "objectSelector": spec.object_selector,
        "matchConditions": [_NOT_OUR_OWN, *spec.match_conditions],
        "matchPolicy": spec.match_policy,
        "failurePolicy": "Ignore" if spec.mode == "monitor" else spec.failure_policy,
        "sideEffects": spec.side_effects,
        "timeoutSeconds": spec.timeout_seconds,
    }
    return {
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": f"{'Mutating' if spec.mutating else 'Validating'}WebhookConfiguration",
        "metadata": {"name": name, "labels": {"kubewarden": "true", "app.kubernetes.io/part-of": "kubewarden"}},
        "webhooks": [webhook],
    }
