"""Strategies of autoscalers, disruption budgets, classes, leases, certificate requests and CRDs."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar

from sextant.api.strategies import checks
from sextant.api.strategies.admission import (  # noqa: F401 - released here
    WebhookConfigurationStrategy,
    check_client_config,
)
from sextant.api.strategies.autoscaling import check_autoscaling
from sextant.api.strategies.generic import METADATA, SPEC, Strategy, unchanged
from sextant.api.strategies.resources import check_requirements
from sextant.api.strategies.scheduling import check_toleration
from sextant.api.strategies.storage import StorageClassStrategy  # noqa: F401 - released here
from sextant.apimachinery import field, meta
from sextant.apimachinery.field import Path
from sextant.apimachinery.validation import dns1123_label, invalid_each, path_segment, validate_labels
from sextant.foundation.go.quoting import quote

if TYPE_CHECKING:
    from sextant.apimachinery.field import FieldError
    from sextant.foundation.jsonio import JSONObject

_MAX_USER_PRIORITY = 1_000_000_000
_SYSTEM_CLASSES = {"system-cluster-critical": 2_000_000_000, "system-node-critical": 2_000_001_000}
_VERDICTS = ("Approved", "Denied")
_PREEMPTION = ("Never", "PreemptLowerPriority")


class HorizontalPodAutoscalerStrategy(Strategy):
    """Strategy of HorizontalPodAutoscaler, which is stored as autoscaling/v2.

    The spec fields validated here are the same in v1.
    """

    new_status: ClassVar[JSONObject] = {"desiredReplicas": 0}

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        low, high = spec.get("minReplicas"), spec.get("maxReplicas") or 0
        errors = list(check_autoscaling(spec, SPEC))
        if low is not None and low < 0:
            errors.append(field.invalid(SPEC.child("minReplicas"), low, "must be greater than or equal to 0"))
        if high < 1:
            errors.append(field.invalid(SPEC.child("maxReplicas"), high, "must be greater than 0"))
        if low is not None and high < low:
            text = "must be greater than or equal to `minReplicas`"
            errors.append(field.invalid(SPEC.child("maxReplicas"), high, text))
        target, path = spec.get("scaleTargetRef") or {}, SPEC.child("scaleTargetRef")
        for name in ("kind", "name"):
            value = target.get(name)
            if not value:
                errors.append(field.required(path.child(name), ""))
            else:
                errors += invalid_each(path.child(name), value, path_segment(value))
        api_version = target.get("apiVersion") or ""
        if api_version.count("/") > 1:
            text = f"unexpected GroupVersion string: {api_version}"
            errors.append(field.invalid(path.child("apiVersion"), api_version, text))
        elif not api_version.rpartition("/")[0] and target.get("kind") != "ReplicationController":
            errors.append(field.invalid(path.child("apiVersion"), api_version, "apiVersion must specify API group"))
        return errors


class PodDisruptionBudgetStrategy(Strategy):
    generation_fields = ("spec",)
    new_status: ClassVar[JSONObject] = dict.fromkeys(
        ("currentHealthy", "desiredHealthy", "disruptionsAllowed", "expectedPods"), 0
    )

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors: list[FieldError] = []
        names = ("minAvailable", "maxUnavailable")
        if all(spec.get(name) is not None for name in names):
            errors.append(field.invalid(SPEC, spec, "minAvailable and maxUnavailable cannot be both set"))
        for name in names:
            errors += checks.int_or_percent(spec.get(name), SPEC.child(name))
            errors += checks.at_most_100_percent(spec.get(name), SPEC.child(name))
        policy, path = spec.get("unhealthyPodEvictionPolicy"), SPEC.child("unhealthyPodEvictionPolicy")
        errors += checks.one_of(policy, ("AlwaysAllow", "IfHealthyBudget"), path, required=False)
        return errors + checks.selector(spec.get("selector"), SPEC.child("selector"))


class PriorityClassStrategy(Strategy):
    generation_fields = ("value", "globalDefault", "description", "preemptionPolicy")

    def check(self, obj: JSONObject) -> list[FieldError]:
        name, value = meta.name(obj), obj.get("value") or 0
        errors = checks.one_of(obj.get("preemptionPolicy"), _PREEMPTION, Path("preemptionPolicy"), required=False)
        if name.startswith("system-"):
            if _SYSTEM_CLASSES.get(name) != value:
                text = "priority class names with 'system-' prefix are reserved for system use only"
                errors.append(field.forbidden(METADATA.child("name"), text))
        elif value > _MAX_USER_PRIORITY:
            text = f"maximum allowed value of a user defined priority is {_MAX_USER_PRIORITY}"
            errors.append(field.forbidden(Path("value"), text))
        return errors

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        errors = unchanged(new, old, ("preemptionPolicy",))
        if (new.get("value") or 0) != (old.get("value") or 0):
            errors.append(field.forbidden(Path("value"), "may not be changed in an update."))
        return errors


class RuntimeClassStrategy(Strategy):
    immutable_fields = ("handler",)

    def check(self, obj: JSONObject) -> list[FieldError]:
        handler = obj.get("handler") or ""
        if not handler:
            return [field.required(Path("handler"), "")]
        errors = invalid_each(Path("handler"), handler, dns1123_label(handler))
        errors += check_requirements({"limits": (obj.get("overhead") or {}).get("podFixed") or {}}, Path("overhead"))
        scheduling, path = obj.get("scheduling") or {}, Path("scheduling")
        errors += validate_labels(scheduling.get("nodeSelector") or {}, path.child("nodeSelector"))
        for toleration, where in checks.items(scheduling, "tolerations", path):
            errors += check_toleration(toleration, where)
        return errors


class LeaseStrategy(Strategy):
    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors: list[FieldError] = []
        seconds = spec.get("leaseDurationSeconds")
        if seconds is not None and seconds <= 0:
            errors.append(field.invalid(SPEC.child("leaseDurationSeconds"), seconds, "must be greater than 0"))
        return errors + checks.not_negative(spec, ["leaseTransitions"], SPEC)


class CertificateSigningRequestStrategy(Strategy):
    """Strategy of CertificateSigningRequest. The API server fills in the requester, and the spec is immutable."""

    name_check = staticmethod(path_segment)
    selectable_paths = ("spec.signerName",)

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors = checks.present(spec, ["request", "usages"], SPEC)
        signer, path = spec.get("signerName") or "", SPEC.child("signerName")
        if not signer:
            errors.append(field.required(path, ""))
        elif "/" not in signer:
            text = "must be a fully qualified domain and path of the form 'example.com/signer-name'"
            errors.append(field.invalid(path, signer, text))
        seconds = spec.get("expirationSeconds")
        if seconds is not None and seconds < 600:
            text = "may not specify a duration less than 600 seconds (10 minutes)"
            errors.append(field.invalid(SPEC.child("expirationSeconds"), seconds, text))
        return errors

    def prepare_update(self, new: JSONObject, old: JSONObject) -> None:
        super().prepare_update(new, old)
        new["spec"] = old.get("spec") or {}

    def prepare_status_update(self, new: JSONObject, old: JSONObject) -> None:
        """Preserve the Approved and Denied conditions, which only the approval subresource may set."""
        super().prepare_status_update(new, old)
        status = new.setdefault("status", {})
        rest = [item for item in status.get("conditions") or [] if item.get("type") not in _VERDICTS]
        status["conditions"] = [item for item in _conditions(old) if item.get("type") in _VERDICTS] + rest

    def prepare_approval(self, new: JSONObject, now: str) -> None:
        for condition in _conditions(new):
            condition["lastUpdateTime"] = condition.get("lastUpdateTime") or now
            condition["lastTransitionTime"] = condition.get("lastTransitionTime") or now

    def validate_approval(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        errors = super().validate_approval(new, old)
        path = Path("status").child("conditions")
        kinds = [condition.get("type") for condition in _conditions(new)]
        if set(_VERDICTS) <= set(kinds):
            text = "Approved and Denied conditions are mutually exclusive"
            errors.append(field.invalid(path.index(kinds.index("Denied")).child("type"), "Denied", text))
        errors += [
            field.forbidden(path, f"updates may not remove a condition of type {quote(verdict)}")
            for verdict in _VERDICTS
            if verdict not in kinds and any(item.get("type") == verdict for item in _conditions(old))
        ]
        return errors


def _conditions(obj: JSONObject) -> list[JSONObject]:
    return (obj.get("status") or {}).get("conditions") or []


class CRDStrategy(Strategy):
    """Strategy of CustomResourceDefinition: metadata and status only. `apiserver.crd` validates the rest."""

    generation_fields = ("spec",)
    new_status: ClassVar[JSONObject] = {
        "conditions": [],
        "acceptedNames": {"plural": "", "kind": ""},
        "storedVersions": [],
    }


STRATEGIES: dict[tuple[str, str], type[Strategy]] = {
    ("autoscaling", "HorizontalPodAutoscaler"): HorizontalPodAutoscalerStrategy,
    ("policy", "PodDisruptionBudget"): PodDisruptionBudgetStrategy,
    ("scheduling.k8s.io", "PriorityClass"): PriorityClassStrategy,
    ("node.k8s.io", "RuntimeClass"): RuntimeClassStrategy,
    ("coordination.k8s.io", "Lease"): LeaseStrategy,
    ("certificates.k8s.io", "CertificateSigningRequest"): CertificateSigningRequestStrategy,
    ("apiextensions.k8s.io", "CustomResourceDefinition"): CRDStrategy,
}
