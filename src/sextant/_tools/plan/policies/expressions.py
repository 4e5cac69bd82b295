"""Evaluates CEL validations. They have the form of a ValidatingAdmissionPolicy, whose code runs them."""

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NoReturn

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.cel import Budget, CompileError, EvaluationError
from sextant._shared.kube.apimachinery.cel.functions import Library
from sextant._shared.kube.apimachinery.cel.library import KUBERNETES, authorization
from sextant._shared.kube.apimachinery.cel.values import Lazy
from sextant._systems.kubernetes.apiserver.policies.compiled import BUDGET, CompiledPolicy, evaluate_message
from sextant._systems.kubernetes.apiserver.policies.dispatcher import applies
from sextant._tools.plan.policies.model import DELETE, Inventory, Request, UndecidedError, require_known

WHO_WRITES = "it depends on who makes the change"
_SECRET_VALUES = re.compile(r"\b(data|stringData)\b")
_MISSING_FIELD = re.compile(r"(composited variable \S+ fails to evaluate: )*no such key: ")
_UNDECLARED = re.compile(r"undeclared reference to '(\w+)'")


class Validations:
    """Compiled ``matchConditions``, ``variables`` and ``validations``, with a ``failurePolicy``."""

    def __init__(self, spec: JSONObject, more_functions: Library | None = None) -> None:
        functions = KUBERNETES | (more_functions or Library()).overloads
        self._policy = CompiledPolicy({"spec": spec}, {}, functions)

    def applies(self, request: Request, inventory: Inventory, params: JSONObject | None = None) -> bool:
        """Whether the match conditions hold."""
        require_no_secret_values(str(self._policy.spec), request)
        try:
            return applies(self._policy, self._values(request, inventory, params, Budget(BUDGET)))
        except (EvaluationError, CompileError) as error:
            raise _undecided(error) from error

    def violation(self, request: Request, inventory: Inventory, params: JSONObject | None = None) -> str | None:
        """Return the message of the first validation that fails. One that fails outweighs one that is undecided."""
        if not self.applies(request, inventory, params):
            return None
        budget = Budget(BUDGET)
        values = self._values(request, inventory, params, budget)
        doubts = []
        for validation in self._policy.spec.get("validations") or ():
            require_known(validation, "expression message messageExpression reason")
            try:
                if not self._holds(validation["expression"], values, budget):
                    return self._message(validation, values, budget)
            except (EvaluationError, CompileError) as error:
                if self._refuses(error, request):
                    return f"its expression fails, which refuses the request: {error}"
                doubts.append(_undecided(error))
            except UndecidedError as doubt:
                doubts.append(doubt)
        if doubts:
            raise doubts[0]
        return None

    def _holds(self, expression: str, values: Mapping[str, Any], budget: Budget) -> bool:
        result = self._policy.program(expression).evaluate(values, budget)
        if not isinstance(result, bool):
            raise UndecidedError("a validation gives neither true nor false")
        return result

    def _refuses(self, error: Exception, request: Request) -> bool:
        """Whether the real engine would refuse the request for this evaluation error.

        Only a missing field is certain.
        """
        is_complete = not any(isinstance(program, CompileError) for _, program in self._policy.named)
        is_missing_field = bool(_MISSING_FIELD.match(str(error)))
        return self._policy.is_needed and is_complete and is_missing_field and request.operation != DELETE

    def _message(self, validation: JSONObject, values: Mapping[str, Any], budget: Budget) -> str:
        fallback = str(validation.get("message") or f"failed expression: {validation['expression']}").strip()
        if not (wording := validation.get("messageExpression")):
            return fallback
        try:
            return evaluate_message(self._policy.program(wording), values, budget) or fallback
        except CompileError, UndecidedError:
            return fallback

    def _values(
        self, request: Request, inventory: Inventory, params: JSONObject | None, budget: Budget
    ) -> dict[str, Any]:
        """Return the CEL variables. Reading what a plan cannot know raises UndecidedError."""
        authorizer = authorization.Authorizer(lambda _question: _unknown(WHO_WRITES))
        variables = {
            "object": request.new,
            "oldObject": request.old,
            "request": _request_variable(request),
            "namespaceObject": _namespace_variable(request, inventory),
            "params": params,
            "authorizer": authorizer,
            "authorizer.requestResource": authorization.PendingCheck(authorizer, {}, authorization.RESOURCE),
        }
        return self._policy.values(variables, budget)


def require_no_secret_values(policy_text: str, request: Request) -> None:
    if request.resource.group_resource == "secrets" and _SECRET_VALUES.search(policy_text):
        raise UndecidedError("it may read a Secret's values, which the copy does not have")


def _request_variable(request: Request) -> Lazy:
    fields: dict[str, Callable[[], Any]] = {name: partial(_same, value) for name, value in request.attributes().items()}
    fields |= dict.fromkeys(("userInfo", "options"), partial(_unknown, WHO_WRITES))
    if not request.namespace:  # empty, absent or the Namespace's name, by engine and version
        fields["namespace"] = partial(_unknown, "it reads the namespace of a cluster-scoped object")
    fields |= dict.fromkeys(("subResource", "requestSubResource"), str)
    return Lazy(fields)


def _namespace_variable(request: Request, inventory: Inventory) -> JSONObject | None:
    if not request.namespace:
        return None
    try:
        return inventory.namespace(request.namespace)
    except UndecidedError as error:
        return Lazy(dict.fromkeys(("metadata", "spec", "status"), partial(_unknown, str(error))))


def _same(value: Any) -> Any:
    return value


def _unknown(reason: str) -> NoReturn:
    raise UndecidedError(reason)


def _undecided(error: Exception) -> UndecidedError:
    if names := _UNDECLARED.findall(str(error)):
        return UndecidedError(f"its CEL uses {names[0]}, which is not implemented")
    return UndecidedError(f"its CEL fails here: {str(error).splitlines()[0]}")
