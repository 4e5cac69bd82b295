"""Strategies of Deployment, ReplicaSet, StatefulSet, DaemonSet and the other workload kinds."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ClassVar

from sextant.api.strategies import checks
from sextant.api.strategies.claims import check_claim_spec
from sextant.api.strategies.generic import SPEC, Strategy, unchanged
from sextant.api.strategies.podspec import check_template
from sextant.api.strategies.podwarnings import template_warnings
from sextant.apimachinery import field
from sextant.apimachinery.field import Path
from sextant.apimachinery.labels import SelectorError, selector_from_label_selector, selector_from_set
from sextant.apimachinery.validation import dns1123_label

if TYPE_CHECKING:
    from collections.abc import Sequence

    from sextant.apimachinery.field import FieldError
    from sextant.foundation.jsonio import JSONObject

MISMATCH = "`selector` does not match template `labels`"
_STATEFUL_MUTABLE = (
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
)
_STATEFUL_TEXT = (
    "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy',"
    " 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden"
)


class WorkloadStrategy(Strategy):
    """Base strategy of workloads: the selector must match the template, and counts must not be negative."""

    generation_fields = ("spec",)
    kind_word = "deployment"
    numbers: Sequence[str] = ("replicas", "minReadySeconds")

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors = checks.not_negative(spec, self.numbers, SPEC)
        errors += check_selector(spec, self.kind_word)
        template = self.template(spec)
        errors += check_template(template, SPEC.child("template"))
        if (template.get("spec") or {}).get("activeDeadlineSeconds") is not None:
            text = "activeDeadlineSeconds in ReplicaSet is not Supported"
            errors.append(field.forbidden(SPEC.child("template", "spec", "activeDeadlineSeconds"), text))
        return errors

    def template(self, spec: JSONObject) -> JSONObject:
        """Return the effective pod template, including anything that the controller adds to its pods."""
        return spec.get("template") or {}

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        after, before = new.get("spec") or {}, old.get("spec") or {}
        return self.check(new) + unchanged(after, before, ("selector",), SPEC)

    def warnings(self, obj: JSONObject) -> list[str]:
        template = (obj.get("spec") or {}).get("template") or {}
        return template_warnings(template.get("spec") or {}, "spec.template.spec")

    def warnings_on_update(self, new: JSONObject, old: JSONObject) -> list[str]:
        return self.warnings(new) if new.get("spec") != old.get("spec") else []


def check_selector(spec: JSONObject, word: str) -> list[FieldError]:
    path, selector = SPEC.child("selector"), spec.get("selector")
    if selector is None:
        return [field.required(path, "")]
    errors = checks.selector(selector, path)
    if not selector.get("matchLabels") and not selector.get("matchExpressions"):
        errors.append(field.invalid(path, selector, f"empty selector is invalid for {word}"))
    labels = ((spec.get("template") or {}).get("metadata") or {}).get("labels") or {}
    if not errors and not _matches(selector, labels):
        errors.append(field.invalid(SPEC.child("template", "metadata", "labels"), labels, MISMATCH))
    return errors


def _matches(selector: JSONObject, labels: dict[str, str]) -> bool:
    try:
        return selector_from_label_selector(selector).matches(labels)
    except SelectorError:
        return False  # reported where the selector itself is checked


class DeploymentStrategy(WorkloadStrategy):
    numbers = ("replicas", "minReadySeconds", "revisionHistoryLimit", "progressDeadlineSeconds")
    status_keeps = ("labels",)

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors = super().check(obj) + _check_rollout(spec.get("strategy") or {}, SPEC.child("strategy"))
        deadline = spec.get("progressDeadlineSeconds")
        if deadline is not None and deadline <= (spec.get("minReadySeconds") or 0):
            path = SPEC.child("progressDeadlineSeconds")
            errors.append(field.invalid(path, deadline, "must be greater than minReadySeconds"))
        return errors


def _check_rollout(strategy: JSONObject, path: Path) -> list[FieldError]:
    kind, rolling = strategy.get("type"), strategy.get("rollingUpdate")
    if kind == "Recreate":
        text = "may not be specified when strategy `type` is 'Recreate'"
        return [field.forbidden(path.child("rollingUpdate"), text)] if rolling is not None else []
    if kind != "RollingUpdate":
        return checks.one_of(kind, ("Recreate", "RollingUpdate"), path.child("type"))
    if rolling is None:
        return [field.required(path.child("rollingUpdate"), "this should be defaulted and never be nil")]
    where = path.child("rollingUpdate")
    errors = _check_int_or_percent(rolling, ("maxUnavailable", "maxSurge"), where)
    if checks.is_zero(rolling.get("maxUnavailable")) and checks.is_zero(rolling.get("maxSurge")):
        text = "may not be 0 when `maxSurge` is 0"
        errors.append(field.invalid(where.child("maxUnavailable"), rolling.get("maxUnavailable"), text))
    return errors + checks.at_most_100_percent(rolling.get("maxUnavailable"), where.child("maxUnavailable"))


def _check_int_or_percent(obj: JSONObject, names: Sequence[str], path: Path) -> list[FieldError]:
    return [error for name in names for error in checks.int_or_percent(obj.get(name), path.child(name))]


class ReplicaSetStrategy(WorkloadStrategy):
    new_status: ClassVar[JSONObject] = {"replicas": 0}

    def selectable(self, obj: JSONObject) -> dict[str, str]:
        return {"status.replicas": str((obj.get("status") or {}).get("replicas") or 0)}


class ReplicationControllerStrategy(ReplicaSetStrategy):
    """Strategy of ReplicationController, whose selector is a plain label map."""

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors = checks.not_negative(spec, self.numbers, SPEC)
        selector, template = spec.get("selector") or {}, spec.get("template")
        if not selector:
            errors.append(field.required(SPEC.child("selector"), ""))
        if template is None:
            return [*errors, field.required(SPEC.child("template"), "")]
        labels = (template.get("metadata") or {}).get("labels") or {}
        if selector and not selector_from_set(selector).matches(labels):
            errors.append(field.invalid(SPEC.child("template", "metadata", "labels"), labels, MISMATCH))
        return errors + check_template(template, SPEC.child("template"))

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:  # noqa: ARG002 - the selector may change
        return self.check(new)


class StatefulSetStrategy(WorkloadStrategy):
    kind_word = "statefulset"
    name_check = staticmethod(dns1123_label)
    numbers = ("replicas", "minReadySeconds", "revisionHistoryLimit")
    new_status: ClassVar[JSONObject] = {"replicas": 0, "availableReplicas": 0}

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors: list[FieldError] = []
        policy, kind = spec.get("podManagementPolicy"), (spec.get("updateStrategy") or {}).get("type")
        if policy not in ("OrderedReady", "Parallel"):
            path = SPEC.child("podManagementPolicy")
            errors.append(field.invalid(path, policy or "", "must be 'OrderedReady' or 'Parallel'"))
        if kind not in ("RollingUpdate", "OnDelete"):
            path = SPEC.child("updateStrategy")
            errors.append(field.invalid(path, spec.get("updateStrategy"), "must be 'RollingUpdate' or 'OnDelete'"))
        rolling = (spec.get("updateStrategy") or {}).get("rollingUpdate") or {}
        where = SPEC.child("updateStrategy", "rollingUpdate")
        errors += checks.not_negative(rolling, ["partition"], where)
        errors += _check_int_or_percent(rolling, ("maxUnavailable",), where)
        if rolling.get("maxUnavailable") in (0, "0%"):
            errors.append(field.invalid(where.child("maxUnavailable"), rolling["maxUnavailable"], "cannot be 0"))
        errors += checks.at_most_100_percent(rolling.get("maxUnavailable"), where.child("maxUnavailable"))
        if kind == "OnDelete" and rolling:
            errors.append(field.invalid(where, rolling, "only allowed for updateStrategy 'RollingUpdate'"))
        errors += checks.not_negative(spec.get("ordinals") or {}, ["start"], SPEC.child("ordinals"))
        errors += checks.label(spec.get("serviceName"), SPEC.child("serviceName"))
        return errors + _check_claims(spec) + super().check(obj)

    def template(self, spec: JSONObject) -> JSONObject:
        """Return the pod template with a volume for each claim template, replacing any volume of the same name."""
        template = super().template(spec)
        names = [(claim.get("metadata") or {}).get("name") for claim in spec.get("volumeClaimTemplates") or []]
        if not names:
            return template
        pod = template.get("spec") or {}
        volumes = [volume for volume in pod.get("volumes") or [] if volume.get("name") not in names]
        volumes += [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in names]
        return {**template, "spec": {**pod, "volumes": volumes}}

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        def fixed(obj: JSONObject) -> dict[str, Any]:
            return {k: v for k, v in (obj.get("spec") or {}).items() if k not in _STATEFUL_MUTABLE}

        errors = self.check(new)
        return errors + ([] if fixed(new) == fixed(old) else [field.forbidden(SPEC, _STATEFUL_TEXT)])


def _check_claims(spec: JSONObject) -> list[FieldError]:
    errors, path = [], SPEC.child("persistentVolumeClaimRetentionPolicy")
    for name, policy in (spec.get("persistentVolumeClaimRetentionPolicy") or {}).items():
        errors += checks.one_of(policy, ("Retain", "Delete"), path.child(name), required=False)
    for claim, where in checks.items(spec, "volumeClaimTemplates", SPEC):
        errors += check_claim_spec(claim.get("spec") or {}, where.child("spec"))
    return errors


class DaemonSetStrategy(WorkloadStrategy):
    kind_word = "daemonset"
    numbers = ("minReadySeconds", "revisionHistoryLimit")
    new_status: ClassVar[JSONObject] = dict.fromkeys(
        ("currentNumberScheduled", "desiredNumberScheduled", "numberMisscheduled", "numberReady"), 0
    )

    def check(self, obj: JSONObject) -> list[FieldError]:
        strategy = (obj.get("spec") or {}).get("updateStrategy") or {}
        path = SPEC.child("updateStrategy")
        errors = super().check(obj)
        if strategy.get("type") != "RollingUpdate":
            return errors + checks.one_of(strategy.get("type"), ("OnDelete", "RollingUpdate"), path.child("type"))
        rolling, where = strategy.get("rollingUpdate") or {}, path.child("rollingUpdate")
        errors += _check_int_or_percent(rolling, ("maxUnavailable", "maxSurge"), where)
        unavailable, surge = rolling.get("maxUnavailable"), rolling.get("maxSurge")
        if checks.is_zero(unavailable) and checks.is_zero(surge):
            errors.append(field.required(where.child("maxUnavailable"), "cannot be 0 when maxSurge is 0"))
        elif not checks.is_zero(unavailable) and not checks.is_zero(surge):
            text = "may not be set when maxUnavailable is non-zero"
            errors.append(field.invalid(where.child("maxSurge"), surge, text))
        return errors


class ControllerRevisionStrategy(Strategy):
    immutable_fields = ("data",)

    def check(self, obj: JSONObject) -> list[FieldError]:
        missing = [] if obj.get("data") else [field.required(Path("data"), "data is mandatory")]
        return missing + checks.not_negative(obj, ["revision"], Path())


class PodTemplateStrategy(Strategy):
    generation_fields = ("template",)

    def check(self, obj: JSONObject) -> list[FieldError]:
        return check_template(obj.get("template") or {}, Path("template"), restart=("Always", "OnFailure", "Never"))


STRATEGIES: dict[tuple[str, str], type[Strategy]] = {
    ("apps", "Deployment"): DeploymentStrategy,
    ("apps", "ReplicaSet"): ReplicaSetStrategy,
    ("apps", "StatefulSet"): StatefulSetStrategy,
    ("apps", "DaemonSet"): DaemonSetStrategy,
    ("apps", "ControllerRevision"): ControllerRevisionStrategy,
    ("", "ReplicationController"): ReplicationControllerStrategy,
    ("", "PodTemplate"): PodTemplateStrategy,
}
