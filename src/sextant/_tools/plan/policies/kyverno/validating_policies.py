"""Kyverno's ValidatingPolicy and its namespaced form, which extend Kubernetes' ValidatingAdmissionPolicy."""

from collections.abc import Iterator
from functools import cached_property
from typing import Any

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.cel.functions import Library
from sextant._shared.kube.apimachinery.cel.library.optionals import or_value
from sextant._shared.kube.apimachinery.cel.values import Optional
from sextant._tools.plan.policies.expressions import Validations
from sextant._tools.plan.policies.kyverno.autogen import JOB_TEMPLATE, TEMPLATE, rewritten, template_path
from sextant._tools.plan.policies.kyverno.installation import CEL_GROUP, Installation
from sextant._tools.plan.policies.matching import matches_constraints, require_same_version
from sextant._tools.plan.policies.model import Request, Rule, UndecidedError, require_known, spec_of

_KINDS = ("ValidatingPolicy", "NamespacedValidatingPolicy", "ImageValidatingPolicy", "NamespacedImageValidatingPolicy")
_FIELDS = (
    "matchConstraints matchConditions variables validations validationActions failurePolicy auditAnnotations autogen "
    "evaluation webhookConfiguration"
)
_CONTROLLERS = ("daemonsets", "deployments", "replicasets", "statefulsets", "jobs", "cronjobs")
_FUNCTIONS = Library()


@_FUNCTIONS.define("(dyn).lenientOrValue(dyn) dyn")
def _lenient_or_value(value: Any, fallback: Any) -> Any:
    """Evaluate Kyverno's ``orValue``. Unlike CEL's, it also takes a value that is no optional."""
    return or_value(value, fallback) if isinstance(value, Optional) else value


def rules(installation: Installation) -> Iterator[Rule]:
    for policy in installation.inventory.all(CEL_GROUP, *_KINDS):
        for path in ("", TEMPLATE, JOB_TEMPLATE):
            yield ValidatingPolicy(policy, path, installation)


class ValidatingPolicy(Rule):
    """The policy as written or, with the ``path`` of a pod template, what autogen makes of it."""

    def __init__(self, policy: JSONObject, path: str, installation: Installation) -> None:
        super().__init__(policy)
        self._spec = spec_of(policy)
        self._path = path
        self._installation = installation
        self._inventory = installation.inventory

    def matches(self, request: Request) -> bool:
        evaluation = self._spec.get("evaluation") or {}
        is_admission = (evaluation.get("admission") or {}).get("enabled") is not False
        if not is_admission or (evaluation.get("mode") or "Kubernetes") != "Kubernetes":
            return False
        if "Deny" not in (self._spec.get("validationActions") or ["Deny"]):
            return False
        if self.ref.namespace not in ("", request.namespace) or not (constraints := self._constraints(request)):
            return False
        return matches_constraints(constraints, request, self._inventory) and self._installation.sees(request)

    def violation(self, request: Request) -> str | None:
        if "Image" in self.ref.kind:
            raise UndecidedError("it asks a registry about images")
        require_known(self._spec, _FIELDS)
        require_same_version(self._constraints(request), request)
        return self._validations.violation(request, self._inventory)

    def confirm(self, request: Request) -> bool:
        for exception in self._inventory.all(CEL_GROUP, "PolicyException"):
            spec = spec_of(exception)
            if not any((one["kind"], one["name"]) == (self.ref.kind, self.ref.name) for one in spec["policyRefs"]):
                continue
            conditions = Validations({"matchConditions": spec.get("matchConditions")})
            if conditions.applies(request, self._inventory) and self._installation.honours(exception):
                require_known(spec, "policyRefs matchConditions reportResult")
                return False
        self._installation.require_certain(request)
        return True

    @cached_property
    def _validations(self) -> Validations:
        spec = rewritten(self._spec, self._path, keeps_namespace=True)
        text = orjson.dumps(spec).replace(b".orValue(", b".lenientOrValue(")
        return Validations(orjson.loads(text), _FUNCTIONS)

    def _constraints(self, request: Request) -> JSONObject:
        """Return the ``matchConstraints``. Those of autogen are empty unless it covers the request's resource."""
        constraints: JSONObject = self._spec.get("matchConstraints") or {}
        if not self._path:
            return constraints
        controllers = ((self._spec.get("autogen") or {}).get("podControllers") or {}).get("controllers")
        plural = request.resource.plural
        listed = [name.partition(".")[0] for name in (_CONTROLLERS if controllers is None else controllers)]
        if plural not in listed or not _is_only_for_pods(constraints):
            return {}
        if plural not in _CONTROLLERS:
            raise UndecidedError(f"its autogen for {plural} is not implemented")
        if template_path(request) != self._path:
            return {}
        rule = constraints["resourceRules"][0] | {"apiGroups": [request.resource.group], "resources": [plural]}
        return {"resourceRules": [rule], "namespaceSelector": constraints.get("namespaceSelector")}


def _is_only_for_pods(constraints: JSONObject) -> bool:
    if any((constraints.get("objectSelector") or {}).values()) or constraints.get("excludeResourceRules"):
        return False
    match constraints.get("resourceRules"):
        case [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]} as rule]:
            return not rule.get("resourceNames")
    return False
