"""Compiled admission policies and their CEL variables."""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.cel import Budget, CompileError, EvaluationError, Program, compile_expression
from sextant._shared.kube.apimachinery.cel.functions import Overload
from sextant._shared.kube.apimachinery.cel.library import KUBERNETES
from sextant._shared.kube.apimachinery.cel.types import DYN, STRING, Type, object_of
from sextant._shared.kube.apimachinery.cel.values import Lazy
from sextant._systems.kubernetes.apiserver.admission.expressions import VARIABLES

BUDGET: Final = 10_000_000
LONGEST_MESSAGE: Final = 5 * 1024
_PATCH: Final = object_of("JSONPatch", {"op": STRING, "path": STRING, "from": STRING, "value": DYN})
# What only mutations may write: patches, and parts of the object that they apply.
MUTATION: Final[Mapping[str, Type]] = {"JSONPatch": Type("type", (_PATCH,)), "Object": Type("type")}


class CompiledPolicy:
    """A compiled policy. An expression that does not compile raises when used, which counts as a policy failure."""

    def __init__(
        self, policy: JSONObject, more: Mapping[str, Type], functions: Mapping[str, Sequence[Overload]] = KUBERNETES
    ) -> None:
        self.policy = policy
        self._functions = functions
        self._programs: dict[str, Program] = {}
        self._variables = {**VARIABLES, **more, "namespaceObject": DYN}
        if policy["spec"].get("paramKind"):
            self._variables["params"] = DYN
        self.named: list[tuple[str, Program | CompileError]] = []
        fields: dict[str, Type] = {}
        for variable in policy["spec"].get("variables") or []:
            self._variables["variables"] = object_of("variables", dict(fields))
            try:
                program = self.program(str(variable.get("expression", "")))
            except CompileError as error:
                self.named.append((str(variable.get("name", "")), error))
                fields[str(variable.get("name", ""))] = DYN
            else:
                self.named.append((str(variable.get("name", "")), program))
                fields[str(variable.get("name", ""))] = program.type
            self._programs.clear()
        self._variables["variables"] = object_of("variables", fields)

    @property
    def name(self) -> str:
        return meta.name(self.policy)

    @property
    def spec(self) -> JSONObject:
        found: JSONObject = self.policy["spec"]
        return found

    @property
    def is_needed(self) -> bool:
        """Whether the failurePolicy is Fail, so that an evaluation error rejects the request."""
        return self.spec.get("failurePolicy") != "Ignore"

    def program(self, source: str) -> Program:
        """Return one of the policy's expressions, compiled and cached.

        Raises:
            CompileError: the expression is invalid.

        """
        found = self._programs.get(source)
        if found is None:
            found = self._programs[source] = compile_expression(source, self._variables, self._functions)
        return found

    def values(self, variables: Mapping[str, Any], budget: Budget) -> dict[str, Any]:
        """Return the CEL ``variables`` plus the policy's ``spec.variables``, under the name ``variables``.

        Each of those is evaluated on first access and charged to ``budget``.
        """
        found = dict(variables)
        found["variables"] = Lazy({name: partial(_value, name, one, found, budget) for name, one in self.named})
        return found


def _value(name: str, program: Program | CompileError, values: Mapping[str, Any], budget: Budget) -> Any:
    if isinstance(program, CompileError):
        raise EvaluationError(f'composited variable "{name}" fails to compile: {program}')
    try:
        return program.evaluate(values, budget)
    except EvaluationError as error:
        raise type(error)(f'composited variable "{name}" fails to evaluate: {error}') from error


class PolicyCache:
    """Cache of compiled policies. A policy is recompiled when it changes."""

    def __init__(self, more: Mapping[str, Type] | None = None) -> None:
        self._more = more or {}
        self._known: dict[str, CompiledPolicy] = {}

    def of(self, policy: JSONObject) -> CompiledPolicy:
        known = self._known.get(meta.name(policy))
        if known is None or known.policy is not policy:
            known = self._known[meta.name(policy)] = CompiledPolicy(policy, self._more)
        return known


def evaluate_message(program: Program | None, values: Mapping[str, Any], budget: Budget) -> str:
    """Evaluate a compiled messageExpression with the CEL variables ``values``.

    Returns "" if ``program`` is None or fails, or if its result is not a string, has a line break or is too long.
    """
    if program is None:
        return ""
    try:
        found = program.evaluate(values, budget)
    except EvaluationError:
        return ""
    text = found.strip() if isinstance(found, str) else ""
    return "" if "\n" in text or len(text.encode()) > LONGEST_MESSAGE else text
