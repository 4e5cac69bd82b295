"""Selects the policies, bindings and parameters that apply to a request, and builds their CEL variables."""

from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import SelectorError
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionRequest
from sextant._systems.kubernetes.apiserver.admission.config_cache import ConfigCache
from sextant._systems.kubernetes.apiserver.admission.expressions import MatchConditions, variables_of
from sextant._systems.kubernetes.apiserver.admission.matching import Matcher, Target
from sextant._systems.kubernetes.apiserver.admission.versions import VersionConverter
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.policies.compiled import CompiledPolicy, PolicyCache
from sextant._systems.kubernetes.apiserver.policies.parameters import ConfigurationError, ParamResolver
from sextant._systems.kubernetes.apiserver.request.authorization import Authorizer


class PolicyInvocation(NamedTuple):
    """One policy invocation: a policy, a binding and a parameter, or the error that prevents it."""

    policy: CompiledPolicy
    binding: JSONObject | None
    registered: RegisteredResource
    parameter: JSONObject | None = None
    problem: str = ""


@dataclass(frozen=True, slots=True)
class PolicyDispatcher:
    """The dispatcher shared by validating and mutating admission policies."""

    configured: Mapping[str, ConfigCache]
    matcher: Matcher
    versions: VersionConverter
    parameters: ParamResolver
    authorizer: Authorizer

    def has_bindings(self, kind: str) -> bool:
        return bool(self.configured[f"{kind}admissionpolicybindings"].all())

    async def about(
        self, request: AdmissionRequest, kind: str, policies: PolicyCache
    ) -> AsyncIterator[PolicyInvocation]:
        """Yield an invocation for each policy, binding and parameter that matches a request, sorted by name.

        ``kind`` is "validating" or "mutating". ``policies`` is the cache of compiled policies of that kind.
        """
        bindings = self.configured[f"{kind}admissionpolicybindings"].derived("by policy", _by_policy)
        target = Target.of(request)
        for raw in self.configured[f"{kind}admissionpolicies"].derived(target, partial(_policies_about, target)):
            if not (bound := bindings.get(meta.name(raw))):
                continue
            constraints = raw["spec"].get("matchConstraints") or {}
            policy = policies.of(raw)
            try:
                seen = await self._seen(constraints, request)
            except (StatusError, SelectorError) as error:
                yield PolicyInvocation(policy, None, request.registered, problem=f"failed to configure policy: {error}")
                continue
            if seen is None:
                continue
            for binding in bound:
                async for asked in self._bound(policy, binding, seen, request):
                    yield asked

    async def _seen(self, constraints: JSONObject, request: AdmissionRequest) -> RegisteredResource | None:
        return await self.matcher.match(constraints, request, "resourceRules")

    async def _bound(
        self, policy: CompiledPolicy, binding: JSONObject, seen: RegisteredResource, request: AdmissionRequest
    ) -> AsyncIterator[PolicyInvocation]:
        narrowed = binding["spec"].get("matchResources")
        try:
            if narrowed and not await self._is_within(narrowed, request):
                return
            found = await self.parameters.of(policy.policy, binding, request.namespace)
        except (ConfigurationError, StatusError, SelectorError) as error:
            yield PolicyInvocation(policy, binding, seen, problem=f"failed to configure binding: {error}")
            return
        for parameter in found:
            yield PolicyInvocation(policy, binding, seen, parameter)

    async def _is_within(self, narrowed: JSONObject, request: AdmissionRequest) -> bool:
        """Whether a policy binding's ``matchResources``, passed as ``narrowed``, matches the request.

        Without resource rules it matches every resource, so that the policy's own rules decide.
        """
        everything = {"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"]}
        rules: Sequence[JSONObject] = narrowed.get("resourceRules") or [everything]
        return await self.matcher.match({**narrowed, "resourceRules": rules}, request, "resourceRules") is not None

    async def values(
        self, asked: PolicyInvocation, request: AdmissionRequest, new: JSONObject | None
    ) -> dict[str, Any]:
        """Return the CEL variables for the policy invocation ``asked``.

        ``new`` becomes ``object``, and must be in the API version that the policy matched.
        """
        old = await self.versions.convert(request.old, request.registered, asked.registered)
        found = variables_of(request, asked.registered, new, old, self.authorizer)
        is_namespace = request.registered.key == ("", "v1", "namespaces")
        namespace = None if is_namespace else await self.matcher.namespace(request)
        if namespace is not None:
            kept = {name: value for name, value in namespace["metadata"].items() if name != "managedFields"}
            namespace = {**namespace, "metadata": kept}
        return found | {"namespaceObject": namespace, "params": asked.parameter}


def _by_policy(bindings: Sequence[JSONObject]) -> dict[str, list[JSONObject]]:
    found: dict[str, list[JSONObject]] = {}
    for binding in bindings:
        found.setdefault(str(binding["spec"].get("policyName")), []).append(binding)
    return found


def _policies_about(target: Target, policies: Sequence[JSONObject]) -> list[JSONObject]:
    constraints = [(policy, (policy.get("spec") or {}).get("matchConstraints") or {}) for policy in policies]
    return [policy for policy, wanted in constraints if target.is_named_by(wanted.get("resourceRules"))]


def applies(policy: CompiledPolicy, values: Mapping[str, Any]) -> bool:
    """Whether a policy's match conditions are true.

    Raises:
        EvaluationError: they cannot be evaluated.

    """
    return MatchConditions.of(policy.spec).hold(values, policy.program)
