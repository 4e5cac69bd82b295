"""What admission reads from other namespaces than a request's: policies' parameters, and the engines' settings."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._shared.kube.client.resources import CONFIGMAPS, ResourceType
from sextant._shared.kube.client.rest import Selection
from sextant._tools.plan.model import Snapshot

READ_EVERYWHERE = (
    "policyexceptions.kyverno.io",
    "policyexceptions.policies.kyverno.io",
    "configs.config.gatekeeper.sh",
)
"""Namespaced resources whose objects concern all namespaces."""
_ADMISSION = "admissionregistration.k8s.io"


class Input(NamedTuple):
    resource: ResourceType
    namespace: str
    selection: Selection


class _Parameterized(NamedTuple):
    """An admission policy with a binding that has a ``paramRef``. ``resource`` is that of the parameters."""

    policy: JSONObject
    binding: JSONObject
    resource: ResourceType

    @property
    def reference(self) -> JSONObject:
        found: JSONObject = self.binding["spec"]["paramRef"]
        return found


def uncopied_inputs(snapshot: Snapshot) -> Iterator[Input]:
    """Yield what to read besides the snapshot's namespaces."""
    for one in _parameterized(snapshot):
        namespace = one.reference.get("namespace")
        name = one.reference.get("name")
        if namespace and not snapshot.has_seen(one.resource, namespace):
            labels = str(selector_from_label_selector(one.reference.get("selector") or {}))
            yield Input(
                one.resource, namespace, Selection(labels=labels, fields=f"metadata.name={name}" if name else "")
            )
    configurations = _of_kind(snapshot, "ValidatingWebhookConfiguration")
    namespace = kyverno_namespace(webhook for obj in configurations for webhook in obj.get("webhooks") or ())
    if namespace and not snapshot.has_seen(CONFIGMAPS, namespace):
        yield Input(CONFIGMAPS, namespace, Selection(labels="app.kubernetes.io/component=config"))


def kyverno_namespace(webhooks: Iterable[JSONObject]) -> str:
    """Return where Kyverno runs, or "" if it has no webhook among these."""
    for webhook in webhooks:
        if ".kyverno.svc" in webhook["name"] and (service := webhook["clientConfig"].get("service")):
            return str(service["namespace"])
    return ""


def unreadable_parameters(snapshot: Snapshot) -> Iterator[tuple[JSONObject, JSONObject]]:
    """Yield the policies and bindings whose parameters are missing from the snapshot, but may exist."""
    for one in _parameterized(snapshot):
        namespace = one.reference.get("namespace")
        namespaces = [namespace] if namespace else snapshot.namespaces or [""]
        is_complete = all(snapshot.has_seen(one.resource, name) for name in namespaces)
        if not is_complete and not any(_refers_to(one.reference, obj) for obj in snapshot.of(one.resource)):
            yield one.policy, one.binding


def _refers_to(reference: JSONObject, obj: JSONObject) -> bool:
    if meta.namespace(obj) != reference.get("namespace"):
        return False
    if name := reference.get("name"):
        return bool(meta.name(obj) == name)
    return selector_from_label_selector(reference.get("selector")).matches(meta.labels(obj))


def _parameterized(snapshot: Snapshot) -> Iterator[_Parameterized]:
    # Parameters are stored in the version in which the snapshot has their resource, which need not be the policy's.
    resources = {(one.group, one.kind): one for one in [*reversed(snapshot.served), *snapshot.objects]}
    for kind in ("ValidatingAdmissionPolicy", "MutatingAdmissionPolicy"):
        policies = {meta.name(policy): policy for policy in _of_kind(snapshot, kind)}
        for binding in _of_kind(snapshot, f"{kind}Binding"):
            policy = policies.get(binding["spec"]["policyName"])
            if policy and binding["spec"].get("paramRef") and (wanted := policy["spec"].get("paramKind")):
                api_group = wanted["apiVersion"].rpartition("/")[0]
                if resource := resources.get((api_group, wanted["kind"])):
                    yield _Parameterized(policy, binding, resource)


def _of_kind(snapshot: Snapshot, kind: str) -> list[JSONObject]:
    for resource, objects in snapshot.objects.items():
        if (resource.group, resource.kind) == (_ADMISSION, kind):
            return objects
    return []
