"""ValidatingAdmissionPolicy: denies or warns about requests that fail its validations."""

from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import orjson

from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.apimachinery.cel import Budget, CompileError, EvaluationError
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.admission.matching import is_exempt_from_policies
from sextant._systems.kubernetes.apiserver.objects.cel_timeslices import run_in_slices
from sextant._systems.kubernetes.apiserver.policies.compiled import (
    BUDGET,
    CompiledPolicy,
    PolicyCache,
    evaluate_message,
)
from sextant._systems.kubernetes.apiserver.policies.dispatcher import PolicyDispatcher, PolicyInvocation, applies

_FAILURE: Final = "validation.policy.admission.k8s.io/validation_failure"
_LONGEST_ANNOTATION: Final = 10 * 1024
_CODES: Final = {"Unauthorized": 401, "Forbidden": 403, "RequestEntityTooLarge": 413, "Invalid": 422}


class PolicyViolation(NamedTuple):
    """A failed validation of a policy."""

    message: str
    reason: str = "Invalid"
    position: int = 0


class ValidatingPolicies(BasePlugin):
    """Evaluates all matching validating policies and reports the first denial."""

    name = "ValidatingAdmissionPolicy"

    def __init__(self, dispatcher: PolicyDispatcher) -> None:
        self._dispatcher = dispatcher
        self._policies = PolicyCache()

    async def validate(self, request: AdmissionRequest) -> None:
        if not self._dispatcher.has_bindings("validating") or is_exempt_from_policies(request):
            return
        refusal: StatusError | None = None
        audited: list[dict[str, Any]] = []
        async for invocation in self._dispatcher.about(request, "validating", self._policies):
            for finding in await self._findings(invocation, request):
                actions = invocation.binding["spec"].get("validationActions") or [] if invocation.binding else ["Deny"]
                if "Warn" in actions and invocation.binding:
                    place = f"'{invocation.policy.name}' with binding '{meta.name(invocation.binding)}'"
                    request.warn(f"Validation failed for ValidatingAdmissionPolicy {place}: {finding.message}")
                if "Audit" in actions and invocation.binding:
                    names = {"policy": invocation.policy.name, "binding": meta.name(invocation.binding)}
                    audited.append(
                        {
                            "message": finding.message,
                            **names,
                            "expressionIndex": finding.position,
                            "validationActions": actions,
                        }
                    )
                if refusal is None and ("Deny" in actions or invocation.problem):
                    refusal = _refusal(invocation, finding, request)
        if audited:
            request.audit_annotations[_FAILURE] = orjson.dumps(audited).decode()
        if refusal is not None:
            raise refusal

    async def _findings(self, invocation: PolicyInvocation, request: AdmissionRequest) -> list[PolicyViolation]:
        policy = invocation.policy
        if invocation.problem:
            return [PolicyViolation(invocation.problem)] if policy.is_needed else []
        new = await self._dispatcher.versions.convert(request.new, request.registered, invocation.registered)
        variables = await self._dispatcher.values(invocation, request, new)
        return await run_in_slices(lambda: _judged(policy, variables, request.audit_annotations))


def _judged(policy: CompiledPolicy, variables: dict[str, Any], notes: dict[str, str]) -> list[PolicyViolation]:
    budget = Budget(BUDGET)
    values = policy.values(variables, budget)
    try:
        if not applies(policy, values):
            return []
    except (EvaluationError, CompileError) as error:
        return [PolicyViolation(str(error))] if policy.is_needed else []
    return [*_broken(policy, values, budget), *_annotate(policy, values, budget, notes)]


def _annotate(
    policy: CompiledPolicy, values: dict[str, Any], budget: Budget, notes: dict[str, str]
) -> Iterator[PolicyViolation]:
    """Evaluate a policy's auditAnnotations into ``notes``. Yields a violation for each that fails to evaluate."""
    for audit_annotation in policy.spec.get("auditAnnotations") or []:
        source, key = audit_annotation.get("valueExpression", ""), f"{policy.name}/{audit_annotation.get('key')}"
        try:
            value = policy.program(source).evaluate(values, budget)
        except (EvaluationError, CompileError) as error:
            if policy.is_needed:
                yield PolicyViolation(f"expression '{source}' resulted in error: {error}")
            continue
        text = value.strip()[:_LONGEST_ANNOTATION] if isinstance(value, str) else ""
        if text and f", {text}, " not in f", {notes.get(key, '')}, ":
            notes[key] = f"{notes[key]}, {text}" if key in notes else text


def _broken(policy: CompiledPolicy, values: dict[str, Any], budget: Budget) -> Iterator[PolicyViolation]:
    for position, rule in enumerate(policy.spec.get("validations") or []):
        source = str(rule["expression"])
        try:
            if policy.program(source).evaluate(values, budget, must_hold=policy.is_needed) is True:
                continue
            wording = rule.get("messageExpression")
            text = evaluate_message(policy.program(str(wording)), values, budget) if wording else ""
        except (EvaluationError, CompileError) as error:
            if policy.is_needed:
                yield PolicyViolation(f"expression '{source}' resulted in error: {error}", position=position)
            continue
        text = text or str(rule.get("message") or "").strip() or f"failed expression: {source.strip()}"
        yield PolicyViolation(text, str(rule.get("reason") or "Invalid"), position)


def _refusal(invocation: PolicyInvocation, finding: PolicyViolation, request: AdmissionRequest) -> StatusError:
    binding = f" with binding '{meta.name(invocation.binding)}'" if invocation.binding else ""
    text = f"ValidatingAdmissionPolicy '{invocation.policy.name}'{binding} denied request: {finding.message}"
    error = status.forbidden(request.group_resource, request.name, text)
    error.status["reason"] = finding.reason
    error.status["code"] = _CODES.get(finding.reason, 422)
    error.status.setdefault("details", {})["causes"] = [{"message": text}]
    return error
