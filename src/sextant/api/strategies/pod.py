"""Strategy of Pod: QoS class, mutable fields, and the resize and ephemeralcontainers subresources."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from sextant.api.strategies import checks
from sextant.api.strategies.generic import SPEC, Strategy
from sextant.api.strategies.podspec import check_pod_spec
from sextant.api.strategies.podwarnings import template_warnings
from sextant.api.strategies.scheduling import check_scheduling
from sextant.apimachinery import field
from sextant.apimachinery.field import Path

if TYPE_CHECKING:
    from sextant.apimachinery.field import FieldError
    from sextant.foundation.jsonio import JSONObject

_QOS_RESOURCES = ("cpu", "memory")
_MIRROR = "kubernetes.io/config.mirror"
_GATED_TEXT = "Scheduling is blocked due to non-empty scheduling gates"
_REQUIRED_AFFINITY = ("affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution")
_UPDATE_TEXT = (
    "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,"
    "`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),"
    "`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)"
)


def qos_class(spec: JSONObject) -> str:
    """Return the pod's QoS class.

    Guaranteed if every container's CPU and memory limits equal its requests, BestEffort if none sets any, otherwise
    Burstable.
    """
    pod_level = spec.get("resources") or {}
    if any((pod_level.get(kind) or {}).get(name) for kind in ("requests", "limits") for name in _QOS_RESOURCES):
        return "Guaranteed" if _is_guaranteed(pod_level) else "Burstable"
    rows = [c.get("resources") or {} for key in ("containers", "initContainers") for c in spec.get(key) or []]
    if not any(_amounts(row, kind) for row in rows for kind in ("requests", "limits")):
        return "BestEffort"
    return "Guaranteed" if all(_is_guaranteed(row) for row in rows) else "Burstable"


def _amounts(resources: JSONObject, kind: str) -> dict[str, Any]:
    found = {name: checks.quantity((resources.get(kind) or {}).get(name, "0")) for name in _QOS_RESOURCES}
    return {name: amount for name, amount in found.items() if amount}


def _is_guaranteed(resources: JSONObject) -> bool:
    limits = _amounts(resources, "limits")
    requests = _amounts(resources, "requests")
    return set(limits) == set(_QOS_RESOURCES) and all(requests.get(n, limits[n]) == limits[n] for n in limits)


class PodStrategy(Strategy):
    """Strategy of Pod. Only a few fields are mutable; others change through subresources."""

    generation_fields = ("spec",)

    def prepare_create(self, obj: JSONObject) -> None:
        super().prepare_create(obj)
        obj["status"] = {"phase": "Pending", "qosClass": qos_class(obj.get("spec") or {})}
        if (obj.get("spec") or {}).get("schedulingGates"):
            gated = {"type": "PodScheduled", "status": "False", "reason": "SchedulingGated", "message": _GATED_TEXT}
            times = {"lastProbeTime": None, "lastTransitionTime": obj["metadata"].get("creationTimestamp")}
            obj["status"]["conditions"] = [gated | times]

    def prepare_status_update(self, new: JSONObject, old: JSONObject) -> None:
        super().prepare_status_update(new, old)
        status = new.setdefault("status", {})
        if not status.get("qosClass") and (old.get("status") or {}).get("qosClass"):
            status["qosClass"] = old["status"]["qosClass"]

    def prepare_ephemeral_containers(self, new: JSONObject, old: JSONObject) -> None:
        """Take only the ephemeral containers from the request."""
        asked = (new.get("spec") or {}).get("ephemeralContainers") or []
        rest = {key: value for key, value in old["spec"].items() if key != "ephemeralContainers"}
        new["spec"] = {**rest, "ephemeralContainers": asked} if asked else rest
        kept = {key: new["metadata"][key] for key in ("managedFields", "resourceVersion") if key in new["metadata"]}
        new["metadata"] = {**old["metadata"], **kept}
        self.prepare_update(new, old)

    def prepare_resize(self, new: JSONObject, old: JSONObject) -> None:
        """Take only container resources and resize policies from the request."""
        spec = dict(old["spec"])
        for key in ("containers", "initContainers"):
            asked = {c.get("name"): c for c in (new.get("spec") or {}).get(key) or []}
            if key in spec:
                spec[key] = [_resized(c, asked.get(c.get("name"), c)) for c in spec[key]]
        if whole := (new.get("spec") or {}).get("resources"):
            spec["resources"] = whole
        new["spec"] = spec
        kept = {key: new["metadata"][key] for key in ("managedFields", "resourceVersion") if key in new["metadata"]}
        new["metadata"] = {**old["metadata"], **kept}
        self.prepare_update(new, old)

    def validate_resize(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        """Validate a resize: CPU and memory may be changed or added, but the QoS class must stay the same."""
        if _MIRROR in (old["metadata"].get("annotations") or {}):
            return [field.forbidden(Path(""), "static pods cannot be resized")]
        after, before = new["spec"], old["spec"]
        errors = check_pod_spec(after, SPEC) + _check_resized(after, before, SPEC)
        if qos_class(after) != qos_class(before):
            errors.append(
                field.invalid(SPEC, qos_class(before), "Pod QOS Class may not change as a result of resizing")
            )
        for key in ("containers", "initContainers"):
            for (container, where), former in zip(checks.items(after, key, SPEC), before.get(key) or (), strict=True):
                errors += _check_resized(container, former, where)
        return errors

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors = check_pod_spec(spec, SPEC)
        if spec.get("ephemeralContainers"):
            errors.append(field.forbidden(SPEC.child("ephemeralContainers"), "cannot be set on create"))
        return errors

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        after, before = new.get("spec") or {}, old.get("spec") or {}
        errors: list[FieldError] = []
        for key in ("containers", "initContainers"):
            if len(after.get(key) or []) != len(before.get(key) or []):
                text = "pod updates may not add or remove containers"
                return [field.forbidden(SPEC.child(key), text)]
            for container, where in checks.items(after, key, SPEC):
                errors += checks.present(container, ["image"], where)
        errors += _check_deadline(after, before)
        errors += _check_added_tolerations(after, before)
        errors += _check_gates(after, before)
        errors += check_scheduling(after, SPEC)
        if before.get("schedulingGates"):
            errors += _check_narrowed_placement(after, before)
        changed = _changed_fields(after, before)
        if changed:
            errors.append(field.forbidden(SPEC, f"{_UPDATE_TEXT}\nchanged: {', '.join(changed)}"))
        return errors

    def validate_ephemeral_containers(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        """Validate an ephemeralcontainers update.

        Existing ones must not change; new ones are validated like containers.
        """
        if _MIRROR in (old["metadata"].get("annotations") or {}):
            return [field.forbidden(Path(""), "static pods do not support ephemeral containers")]
        after = {c.get("name"): c for c in (new.get("spec") or {}).get("ephemeralContainers") or []}
        errors = self.validate_status_update(new, old) + check_pod_spec(new.get("spec") or {}, SPEC)
        path = SPEC.child("ephemeralContainers")
        for container in (old.get("spec") or {}).get("ephemeralContainers") or []:
            name = container.get("name")
            if name not in after:
                errors.append(field.forbidden(path, f'existing ephemeral containers "{name}" may not be removed\n'))
            elif after[name] != container:
                errors.append(field.forbidden(path, f'existing ephemeral containers "{name}" may not be changed\n'))
        return errors

    def selectable(self, obj: JSONObject) -> dict[str, str]:
        spec, status = obj.get("spec") or {}, obj.get("status") or {}
        addresses = [row.get("ip", "") for row in status.get("podIPs") or []]
        return {
            "spec.hostNetwork": "true" if spec.get("hostNetwork") else "false",
            "spec.nodeName": spec.get("nodeName") or "",
            "spec.restartPolicy": spec.get("restartPolicy") or "",
            "spec.schedulerName": spec.get("schedulerName") or "",
            "spec.serviceAccountName": spec.get("serviceAccountName") or "",
            "status.nominatedNodeName": status.get("nominatedNodeName") or "",
            "status.phase": status.get("phase") or "",
            "status.podIP": status.get("podIP") or (addresses[0] if addresses else ""),
            "status.podIPs": ",".join(addresses),
        }

    def warnings(self, obj: JSONObject) -> list[str]:
        return template_warnings(obj.get("spec") or {}, "spec")

    def warnings_on_update(self, new: JSONObject, old: JSONObject) -> list[str]:  # noqa: ARG002 - the base's
        """Return no warnings on update, because the fields that pod warnings concern are immutable."""
        return []


def _check_resized(new: JSONObject, old: JSONObject, where: Path) -> list[FieldError]:
    now, then = new.get("resources") or {}, old.get("resources") or {}
    errors = []
    is_other_changed = now.get("claims") != then.get("claims")
    for which in ("requests", "limits"):
        after, before = now.get(which) or {}, then.get(which) or {}
        if before.keys() - after.keys():
            errors.append(field.forbidden(where.child("resources").child(which), f"resource {which} cannot be removed"))
        is_other_changed |= any(after[name] != before.get(name) for name in after if name not in _QOS_RESOURCES)
    return [*errors, field.forbidden(SPEC, "only cpu and memory resources are mutable")] if is_other_changed else errors


def _resized(container: JSONObject, asked: JSONObject) -> JSONObject:
    found = dict(container)
    for key in ("resources", "resizePolicy"):
        if key in asked:
            found[key] = asked[key]
        else:
            found.pop(key, None)
    return found


def _check_deadline(after: JSONObject, before: JSONObject) -> list[FieldError]:
    new, old, path = (
        after.get("activeDeadlineSeconds"),
        before.get("activeDeadlineSeconds"),
        SPEC.child("activeDeadlineSeconds"),
    )
    if new is not None:
        if not 0 <= new <= 2**31 - 1:
            return [field.invalid(path, new, "must be between 0 and 2147483647, inclusive")]
        if old is not None and new > old:
            return [field.invalid(path, new, "must be less than or equal to previous value")]
    elif old is not None:
        return [field.invalid(path, new, "must not update from a positive integer to nil value")]
    return []


def _check_added_tolerations(after: JSONObject, before: JSONObject) -> list[FieldError]:
    def core(entry: JSONObject) -> JSONObject:
        return {key: value for key, value in entry.items() if key != "tolerationSeconds"}

    kept = [core(entry) for entry in after.get("tolerations") or []]
    if all(core(entry) in kept for entry in before.get("tolerations") or []):
        return []
    text = "existing toleration can not be modified except its tolerationSeconds"
    return [field.forbidden(SPEC.child("tolerations"), text)]


def _check_gates(after: JSONObject, before: JSONObject) -> list[FieldError]:
    known = {gate.get("name") for gate in before.get("schedulingGates") or []}
    return [
        field.forbidden(
            SPEC.child("schedulingGates").index(i),
            f"only deletion is allowed, but found new scheduling gate '{gate.get('name')}'",
        )
        for i, gate in enumerate(after.get("schedulingGates") or [])
        if gate.get("name") not in known
    ]


def _check_narrowed_placement(after: JSONObject, before: JSONObject) -> list[FieldError]:
    """Check that an update of a pod with scheduling gates only narrows its node selector and required node affinity."""
    errors = []
    selector = after.get("nodeSelector") or {}
    if not (before.get("nodeSelector") or {}).items() <= selector.items():
        text = "only additions to spec.nodeSelector are allowed (no mutations or deletions)"
        errors.append(field.invalid(SPEC.child("nodeSelector"), selector, text))
    terms, old_terms = _required_terms(after), _required_terms(before)
    path = SPEC.child(*_REQUIRED_AFFINITY, "nodeSelectorTerms")
    if old_terms and len(terms) != len(old_terms):
        text = "no additions/deletions to non-empty NodeSelectorTerms list are allowed"
        return [*errors, field.invalid(path, terms, text)]
    for position, old_term in enumerate(old_terms):
        term = terms[position]
        kept = all((term.get(key) or [])[: len(old or ())] == (old or []) for key, old in old_term.items())
        if not kept or (any(term.values()) and not any(old_term.values())):  # an empty term matches no node
            text = "only additions are allowed (no mutations or deletions)"
            errors.append(field.invalid(path.index(position), term, text))
    return errors


def _required_terms(spec: JSONObject) -> list[JSONObject]:
    for name in _REQUIRED_AFFINITY:
        spec = spec.get(name) or {}
    return spec.get("nodeSelectorTerms") or []


_MUTABLE = frozenset({"activeDeadlineSeconds", "tolerations", "schedulingGates"})
# While scheduling gates hold a pod back, its placement may still be narrowed.
_MUTABLE_WHILE_GATED = frozenset({"nodeSelector", "affinity"})


def _changed_fields(after: JSONObject, before: JSONObject) -> list[str]:
    """Return the names of the immutable pod spec fields that changed. Container images are ignored."""
    skipped = _MUTABLE | (_MUTABLE_WHILE_GATED if before.get("schedulingGates") else frozenset())
    new, old = _without_images(after), _without_images(before)
    if (before.get("terminationGracePeriodSeconds") or 0) < 0 and after.get("terminationGracePeriodSeconds") == 1:
        skipped |= {"terminationGracePeriodSeconds"}
    names = sorted((set(new) | set(old)) - skipped)
    if "affinity" in skipped and _pod_affinities(after) != _pod_affinities(before):
        names.insert(0, "affinity")
    return [f"spec.{name}" for name in names if (new.get(name) or None) != (old.get(name) or None)]


def _pod_affinities(spec: JSONObject) -> list[JSONObject | None]:
    return [(spec.get("affinity") or {}).get(name) or None for name in ("podAffinity", "podAntiAffinity")]


def _without_images(spec: JSONObject) -> JSONObject:
    found = dict(spec)
    for key in ("containers", "initContainers"):
        if key in found:
            found[key] = [{k: v for k, v in c.items() if k != "image"} for c in found[key]]
    return found
