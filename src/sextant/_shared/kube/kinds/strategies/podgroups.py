"""Strategies of PodGroup and of Workload, which holds PodGroup templates."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.generic import SPEC, Strategy

_COMPOSITES = "compositePodGroupTemplates"


class PodGroupStrategy(Strategy):
    generation_fields = ("spec",)
    immutable_spec_fields = ("workloadRef", "schedulingConstraints", "disruptionMode", "priorityClassName", "priority")

    def check(self, obj: JSONObject) -> list[FieldError]:
        return _check_group(obj.get("spec") or {}, SPEC)


class PodGroupWorkloadStrategy(Strategy):
    immutable_spec_fields = ("controllerRef",)

    def check(self, obj: JSONObject) -> list[FieldError]:
        templates = checks.items(obj.get("spec") or {}, "podGroupTemplates", SPEC)
        return [error for template, path in templates for error in _check_group(template, path)]

    def warnings(self, obj: JSONObject) -> list[str]:
        warnings = super().warnings(obj)
        if (obj.get("spec") or {}).get(_COMPOSITES):
            warnings.append(f"spec.{_COMPOSITES} has no effect: the scheduler has no composite pod groups")
        return warnings


def _check_group(spec: JSONObject, path: Path) -> list[FieldError]:
    errors = [
        field.forbidden(path.child(name), "not supported")
        for name in ("parentCompositePodGroupName", "resourceClaims")
        if spec.get(name)
    ]
    topology = (spec.get("schedulingConstraints") or {}).get("topology") or ()
    if len(topology) > 1 or not all(constraint.get("key") for constraint in topology):
        errors.append(field.invalid(path.child("schedulingConstraints", "topology"), topology, "must name one key"))
    policy, where = spec.get("schedulingPolicy") or {}, path.child("schedulingPolicy")
    gang = policy.get("gang")
    if (gang is None) == (policy.get("basic") is None):
        errors.append(field.invalid(where, policy, "must specify exactly one of: `basic`, `gang`"))
    elif gang is not None and (count := gang.get("minCount") or 0) < 1:
        errors.append(field.invalid(where.child("gang", "minCount"), count, "must be greater than or equal to 1"))
    return errors


STRATEGIES: dict[tuple[str, str], type[Strategy]] = {
    ("scheduling.k8s.io", "PodGroup"): PodGroupStrategy,
    ("scheduling.k8s.io", "Workload"): PodGroupWorkloadStrategy,
}
