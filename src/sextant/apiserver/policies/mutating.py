"""MutatingAdmissionPolicy: mutates objects with JSON patches or apply configurations."""

from typing import Any, Final

from sextant.apimachinery import meta, status
from sextant.apimachinery.cel import Budget, CompileError, EvaluationError
from sextant.apimachinery.patch import PatchError
from sextant.apimachinery.patch import json as json_patch
from sextant.apimachinery.status import StatusError
from sextant.apimachinery.typed import TypedError, field_set, merge
from sextant.apiserver.admission.chain import AdmissionRequest, BasePlugin
from sextant.apiserver.admission.matching import is_exempt
from sextant.apiserver.admission.normalization import prune_and_default, replace_object
from sextant.apiserver.admission.reinvocation import ReinvocationContext
from sextant.apiserver.objects.cel_timeslices import run_in_slices
from sextant.apiserver.objects.resources import RegisteredResource
from sextant.apiserver.persistence.encoded import copy
from sextant.apiserver.policies.compiled import BUDGET, MUTATION, PolicyCache
from sextant.apiserver.policies.dispatcher import Asking, PolicyInvocation, applies
from sextant.foundation.jsonio import JSONObject

_IDENTITY: Final = ("apiVersion", "kind")


class MutatingPolicies(BasePlugin):
    """Runs mutating policies in sequence; each sees the changes of the previous ones."""

    name = "MutatingAdmissionPolicy"

    def __init__(self, asking: Asking) -> None:
        self._asking = asking
        self._policies = PolicyCache(MUTATION)

    async def mutate(self, request: AdmissionRequest) -> None:
        if is_exempt(request) or request.new is None:
            return
        rounds = ReinvocationContext.of(self.name, request)
        async for asked in self._asking.about(request, "mutating", self._policies):
            key = (asked.policy.name, meta.name(asked.binding or {}), meta.name(asked.parameter or {}))
            if request.is_repeated and key not in rounds.due:
                continue
            try:
                has_changed = await self._apply(asked, request)
            except (EvaluationError, CompileError, PatchError, TypedError) as error:
                if asked.policy.is_needed:
                    raise _refusal(asked, str(error), request) from error
                continue
            if has_changed:
                rounds.changed(request)
            if asked.policy.spec.get("reinvocationPolicy") == "IfNeeded":
                rounds.asked.add(key)
        rounds.end(request)

    async def _apply(self, asked: PolicyInvocation, request: AdmissionRequest) -> bool:
        """Change the object as a policy says; return whether that made a difference."""
        if asked.problem:
            raise EvaluationError(asked.problem)
        assert request.new is not None
        before = await self._asking.versions.convert(request.new, request.registered, asked.registered)
        assert before is not None
        variables = await self._asking.values(asked, request, before)
        new = await run_in_slices(lambda: _after_policy(asked, before, variables))
        if new == before:
            return False
        await replace_object(request, new, asked.registered, self._asking.versions)
        return True


def _after_policy(asked: PolicyInvocation, obj: JSONObject, variables: dict[str, Any]) -> JSONObject:
    budget = Budget(BUDGET)
    if applies(asked.policy, asked.policy.values(variables, budget)):
        for mutation in asked.policy.spec.get("mutations") or []:
            values = asked.policy.values({**variables, "object": obj}, budget)
            obj = prune_and_default(_mutated(asked, mutation, obj, values, budget), asked.registered)
    return obj


def _mutated(
    asked: PolicyInvocation, mutation: JSONObject, obj: JSONObject, values: dict[str, Any], budget: Budget
) -> JSONObject:
    if mutation.get("patchType") == "JSONPatch":
        source = str(mutation["jsonPatch"]["expression"])
        operations = asked.policy.program(source).evaluate(values, budget)
        try:
            found = json_patch.apply(copy(obj), operations)
        except PatchError as error:
            if str(error).endswith("test failed"):
                return obj
            raise
        if not isinstance(found, dict):
            raise EvaluationError("the patch leaves no object")
        return found
    source = str(mutation["applyConfiguration"]["expression"])
    applied = asked.policy.program(source).evaluate(values, budget)
    return _applied(obj, applied, asked.registered)


def _applied(obj: JSONObject, applied: Any, registered: RegisteredResource) -> JSONObject:
    if not isinstance(applied, dict):
        raise EvaluationError("type mismatch: the expression of an applyConfiguration must be an Object")
    schema = registered.schema()
    part = {**applied, **{name: obj[name] for name in _IDENTITY}}
    field_set(part, schema, strict=True)
    found = merge(obj, part, schema)
    assert isinstance(found, dict)
    return found


def _refusal(asked: PolicyInvocation, problem: str, request: AdmissionRequest) -> StatusError:
    binding = f" with binding '{meta.name(asked.binding)}'" if asked.binding else ""
    text = f"policy '{asked.policy.name}'{binding} denied request: {problem}"
    error = status.forbidden(request.group_resource, request.name, text)
    error.status["message"], error.status["reason"], error.status["code"] = text, "Invalid", 422
    return error
