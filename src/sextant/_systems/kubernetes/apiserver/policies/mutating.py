"""MutatingAdmissionPolicy: mutates objects with JSON patches or apply configurations."""

from typing import Any, Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.apimachinery.cel import Budget, CompileError, EvaluationError
from sextant._shared.kube.apimachinery.patch import PatchError
from sextant._shared.kube.apimachinery.patch import json as json_patch
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.apimachinery.typed import TypedError, field_set, merge
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.admission.matching import is_exempt_from_policies
from sextant._systems.kubernetes.apiserver.admission.normalization import prune_and_default, replace_object
from sextant._systems.kubernetes.apiserver.admission.reinvocation import ReinvocationContext
from sextant._systems.kubernetes.apiserver.objects.cel_timeslices import run_in_slices
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.persistence.encoded import copy
from sextant._systems.kubernetes.apiserver.policies.compiled import BUDGET, MUTATION, PolicyCache
from sextant._systems.kubernetes.apiserver.policies.dispatcher import PolicyDispatcher, PolicyInvocation, applies

_IDENTITY: Final = ("apiVersion", "kind")


class MutatingPolicies(BasePlugin):
    """Runs mutating policies in sequence; each sees the changes of the previous ones."""

    name = "MutatingAdmissionPolicy"

    def __init__(self, dispatcher: PolicyDispatcher) -> None:
        self._dispatcher = dispatcher
        self._policies = PolicyCache(MUTATION)

    async def mutate(self, request: AdmissionRequest) -> None:
        if not self._dispatcher.has_bindings("mutating") or is_exempt_from_policies(request) or request.new is None:
            return
        reinvocation = ReinvocationContext.of(self.name, request)
        async for invocation in self._dispatcher.about(request, "mutating", self._policies):
            key = (invocation.policy.name, meta.name(invocation.binding or {}), meta.name(invocation.parameter or {}))
            if request.is_repeated and key not in reinvocation.due:
                continue
            try:
                has_changed = await self._apply(invocation, request)
            except (EvaluationError, CompileError, PatchError, TypedError) as error:
                if invocation.policy.is_needed:
                    raise _refusal(invocation, str(error), request) from error
                continue
            if has_changed:
                reinvocation.changed(request)
            if invocation.policy.spec.get("reinvocationPolicy") == "IfNeeded":
                reinvocation.asked.add(key)
        reinvocation.end(request)

    async def _apply(self, invocation: PolicyInvocation, request: AdmissionRequest) -> bool:
        """Apply a policy's mutations to the object, and return whether it changed."""
        if invocation.problem:
            raise EvaluationError(invocation.problem)
        assert request.new is not None
        before = await self._dispatcher.versions.convert(request.new, request.registered, invocation.registered)
        assert before is not None
        variables = await self._dispatcher.values(invocation, request, before)
        new = await run_in_slices(lambda: _after_policy(invocation, before, variables), request.slicer)
        if new == before:
            return False
        await replace_object(request, new, invocation.registered, self._dispatcher.versions)
        return True


def _after_policy(invocation: PolicyInvocation, obj: JSONObject, variables: dict[str, Any]) -> JSONObject:
    budget = Budget(BUDGET)
    if applies(invocation.policy, invocation.policy.values(variables, budget)):
        for mutation in invocation.policy.spec.get("mutations") or []:
            values = invocation.policy.values({**variables, "object": obj}, budget)
            obj = _mutated(invocation, mutation, obj, values, budget)
            prune_and_default(obj, invocation.registered, keep_nulls=True)
    return obj


def _mutated(
    invocation: PolicyInvocation, mutation: JSONObject, obj: JSONObject, values: dict[str, Any], budget: Budget
) -> JSONObject:
    if mutation.get("patchType") == "JSONPatch":
        source = str(mutation["jsonPatch"]["expression"])
        operations = _unshared(invocation.policy.program(source).evaluate(values, budget))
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
    applied = _unshared(invocation.policy.program(source).evaluate(values, budget))
    return _applied(obj, applied, invocation.registered)


def _unshared(value: Any) -> Any:
    """Copy the lists and maps of a result, which may be the program's constants, so that they can be modified."""
    if type(value) is list:
        return [_unshared(item) for item in value]
    return {key: _unshared(item) for key, item in value.items()} if type(value) is dict else value


def _applied(obj: JSONObject, applied: Any, registered: RegisteredResource) -> JSONObject:
    if not isinstance(applied, dict):
        raise EvaluationError("type mismatch: the expression of an applyConfiguration must be an Object")
    schema = registered.schema()
    part = {**applied, **{name: obj[name] for name in _IDENTITY}}
    field_set(part, schema, strict=True)
    found = merge(obj, part, schema)
    assert isinstance(found, dict)
    return found


def _refusal(invocation: PolicyInvocation, problem: str, request: AdmissionRequest) -> StatusError:
    binding = f" with binding '{meta.name(invocation.binding)}'" if invocation.binding else ""
    text = f"policy '{invocation.policy.name}'{binding} denied request: {problem}"
    error = status.forbidden(request.group_resource, request.shown_name, text)
    error.status["message"], error.status["reason"], error.status["code"] = text, "Invalid", 422
    return error
