"""What a commit can affect, judged from the objects that it and its base render, before anything is simulated."""

import re
from collections.abc import Iterable
from typing import Any, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.api_groups import is_custom
from sextant._tools.plan.gitops.kinds import Kinds, defined_by
from sextant._tools.plan.gitops.walk import Commit
from sextant._tools.plan.made_secrets import made_secret

_VERSION_LABELS = ("chart", "helm.sh/chart", "app.kubernetes.io/version")
_RULE_KIND = re.compile(r"ResourceQuota|LimitRange|Namespace|.*(Policy|PolicyBinding|WebhookConfiguration|Class)")
NAME = re.compile(r"[a-z\d-]+")
DATA_KINDS = ("ConfigMap", "Secret")


class Edit(NamedTuple):
    """An object of the base commit and of the head. One of them may lack it."""

    ref: ObjectRef
    old: JSONObject | None
    new: JSONObject | None

    @property
    def is_relabelling(self) -> bool:
        """Whether nothing but version labels differ."""
        return bool(self.old and self.new and _unversioned(self.old) == _unversioned(self.new))

    @property
    def is_workload(self) -> bool:
        return not is_custom(self.ref.group) and pod_template(self.new or self.old or {}) is not None

    @property
    def keeps_endpoints(self) -> bool:
        """Whether a workload's pods stay the same to a selector and a Service."""
        return bool(self.old and self.new and _labels_and_ports(self.old) == _labels_and_ports(self.new))


class Impact:
    """The objects of both commits, with hooks, and the ``edits`` between them."""

    def __init__(self, base: Commit, head: Commit, served: Iterable[ResourceType]) -> None:
        self.kinds = Kinds(served)
        for outcome in (*base.values(), *head.values()):
            self.kinds.add(resource for obj in outcome.rendered.objects for resource in defined_by(obj))
        self.before = objects_of(base, self.kinds)
        self.after = objects_of(head, self.kinds)
        pairs = (Edit(ref, self.before.get(ref), self.after.get(ref)) for ref in self.before | self.after)
        self.edits = [edit for edit in pairs if edit.old != edit.new]

    def may_concern(self, text: str, reads_any_in: str = "") -> list[ObjectRef]:
        """Return the edited objects that may break or restart a part which is known only by this text.

        ``reads_any_in`` is a namespace of which it may name any ConfigMap or Secret besides.
        """
        names = {"", *NAME.findall(text)}
        concerned = []
        for edit in self.edits:
            ref = edit.ref
            if applies_to_others(ref):
                applies = (ref.name if ref.kind == "Namespace" else ref.namespace) in names
                is_concerned = applies and not edit.is_relabelling
            else:
                is_named = ref.kind == "CustomResourceDefinition" or any(
                    names.issuperset(NAME.findall(name)) for name in _names_of(edit)
                )
                is_named |= ref.kind in DATA_KINDS and ref.namespace == reads_any_in
                is_concerned = is_named and _matters_to_users(edit)
            if is_concerned:
                concerned.append(ref)
        return sorted(concerned)


def applies_to_others(ref: ObjectRef) -> bool:
    """Whether an object bears on others that need not name it, as a quota or a policy does.

    None of Flux's kinds does: its ImagePolicy only selects a tag for a later commit.
    """
    return bool(_RULE_KIND.fullmatch(ref.kind)) and not ref.group.endswith(".toolkit.fluxcd.io")


def objects_of(commit: Commit, kinds: Kinds) -> dict[ObjectRef, JSONObject]:
    """Return all objects that a commit renders, by reference.

    An object that is only created where it is absent, as a release's namespace is, yields to a declaration of it.
    """
    found: dict[ObjectRef, JSONObject] = {}
    for outcome in commit.values():
        for step in outcome.rendered.steps:
            for ref, obj in kinds.by_ref(step.objects, outcome.policy.namespace).items():
                if ref not in found or not step.only_creates(obj):
                    found[ref] = obj
    return found


def _names_of(edit: Edit) -> list[str]:
    """Return what others call an object: its name, Traefik's form of it, and the name of the Secret that it makes."""
    ref = edit.ref
    secret = made_secret(edit.old) if edit.old else None
    return [ref.name, f"{ref.namespace}-{ref.name}", *([secret.ref.name] if secret else [])]


def _matters_to_users(edit: Edit) -> bool:
    """Whether an object goes, has other data, or loses something that others may use: a version, a rule or a port."""
    ref, old, new = edit
    if not old or not new:
        return not new or ref.kind in DATA_KINDS
    if ref.kind == "CustomResourceDefinition":
        return not set(defined_by(new)).issuperset(defined_by(old))
    is_used = ref.kind in {"Service", *DATA_KINDS} or ref.group == "rbac.authorization.k8s.io"
    return is_used and old | {"metadata": None} != new | {"metadata": None}


def _unversioned(obj: JSONObject) -> JSONObject:
    return obj | {"metadata": obj["metadata"] | {"labels": lasting_labels(obj)}}


def lasting_labels(obj: JSONObject) -> object:
    """Return the labels that do not tell a version. The object need not be valid."""
    labels = metadata.get("labels") if isinstance(metadata := obj.get("metadata"), dict) else None
    if not isinstance(labels, dict):
        return labels
    return {key: value for key, value in labels.items() if key not in _VERSION_LABELS}


def _labels_and_ports(workload: JSONObject) -> tuple[object, list[Any]]:
    template = pod_template(workload) or {"spec": {}}
    containers = template["spec"].get("containers")
    listed = containers if isinstance(containers, list) else []
    return lasting_labels(template), [one["ports"] for one in listed if isinstance(one, dict) and one.get("ports")]
