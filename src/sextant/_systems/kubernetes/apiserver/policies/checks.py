"""Admission check that rejects policies and webhook configurations whose CEL expressions do not compile."""

from collections.abc import Callable, Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, status
from sextant._shared.kube.apimachinery.cel import CompileError, Program
from sextant._shared.kube.apimachinery.gvk import GroupKind
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.admission.expressions import condition
from sextant._systems.kubernetes.apiserver.admission.matching import GROUP
from sextant._systems.kubernetes.apiserver.policies.compiled import MUTATION, CompiledPolicy

# The lists that hold expressions, the expression's path in an item, and the types that it may have (none for any).
_PLACES: tuple[tuple[str, str, tuple[str, ...]], ...] = (
    ("matchConditions", "expression", ("bool",)),
    ("variables", "expression", ()),
    ("validations", "expression", ("bool",)),
    ("validations", "messageExpression", ("string",)),
    ("auditAnnotations", "valueExpression", ("string", "null_type")),
    ("mutations", "applyConfiguration.expression", ()),
    ("mutations", "jsonPatch.expression", ()),
)


class ExpressionChecks(BasePlugin):
    """Rejects invalid CEL expressions. Already stored ones are allowed, so their object can be updated and deleted."""

    name = "ExpressionChecks"

    async def validate(self, request: AdmissionRequest) -> None:
        resource = request.registered.resource
        if resource.group != GROUP or request.subresource or request.new is None:
            return
        stored = {error.bad_value for error in _errors(request.old or {})}
        if errors := [error for error in _errors(request.new) if error.bad_value not in stored]:
            raise status.invalid(GroupKind(GROUP, resource.kind), request.name, errors)


def _errors(obj: JSONObject) -> Iterator[field.FieldError]:
    for position, hook in enumerate(obj.get("webhooks") or ()):
        yield from _check(hook, f"webhooks[{position}]", condition)
    if obj.get("kind", "").endswith("Policy") and obj.get("spec"):
        policy = CompiledPolicy(obj, MUTATION if obj["kind"].startswith("Mutating") else {})
        yield from _check(policy.spec, "spec", policy.program)


def _check(holder: JSONObject, path: str, compiled: Callable[[str], Program]) -> Iterator[field.FieldError]:
    for key, place, wanted in _PLACES:
        outer, _, inner = place.rpartition(".")
        for position, item in enumerate(holder.get(key) or ()):
            source, at = ((item.get(outer) or {}) if outer else item).get(inner), f"{path}.{key}[{position}].{place}"
            try:
                if source and (found := compiled(source).type).name not in {*wanted, "dyn"} and wanted:
                    expected = wanted[0] if len(wanted) == 1 else f"one of [{' '.join(wanted)}]"
                    yield field.invalid(at, source, f"must evaluate to {expected} but got {found}")
            except CompileError as error:
                yield field.invalid(at, source, f"compilation failed: {error}")
            if not source and place == "expression":
                yield field.required(at, "expression is not specified")
