"""Tells whether a policy is malformed, so that an error while evaluating it is blamed on the right party.

The copy does not validate a policy whose CRD it lacks, and the evaluators read policies without checking each type.
A ``TypeError`` there can thus mean a malformed policy, or a defect of Sextant. The shapes below list the fields that
the evaluators rely on. If all objects have their shape, the defect is Sextant's.

A shape is a type, a list with the shape of its items, or a dict with the shapes of its fields. A field whose name ends
in ``!`` is required, and ``*`` stands for all other fields.
"""

from collections.abc import Iterable
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.findings import ObjectRef

_NAMES = [str]
_SELECTOR = {"matchLabels": {"*": str}, "matchExpressions": [{"key!": str, "operator!": str, "values": _NAMES}]}
_EXPRESSIONS = [{"name!": str, "expression!": str}]
_VALIDATIONS = [{"expression!": str, "message": str, "messageExpression": str}]
_RESOURCE_RULES = [dict.fromkeys(("operations", "apiGroups", "apiVersions", "resources", "resourceNames"), _NAMES)]

_CEL_POLICY = {
    "matchConstraints": {
        "resourceRules": _RESOURCE_RULES,
        "excludeResourceRules": _RESOURCE_RULES,
        "namespaceSelector": _SELECTOR,
        "objectSelector": _SELECTOR,
    },
    "matchConditions": _EXPRESSIONS,
    "variables": _EXPRESSIONS,
    "validations": _VALIDATIONS,
    "validationActions": _NAMES,
    "auditAnnotations": [{"key!": str, "valueExpression!": str}],
    "autogen": {"podControllers": {"controllers": _NAMES}},
    "evaluation": {"admission": {}},
}

_FILTER = {
    "resources": {
        **dict.fromkeys(("kinds", "operations", "names", "namespaces"), _NAMES),
        "name": str,
        "annotations": {"*": str},
        "selector": _SELECTOR,
        "namespaceSelector": _SELECTOR,
    }
}
_MATCH = {**_FILTER, "any": [_FILTER], "all": [_FILTER]}
_OVERRIDES = [{"namespaces": _NAMES, "namespaceSelector": _SELECTOR}]
_RULE = {
    "name!": str,
    "match!": _MATCH,
    "exclude": _MATCH,
    "celPreconditions": _EXPRESSIONS,
    "validate": {
        "cel": {"expressions!": _VALIDATIONS, "variables": _EXPRESSIONS},
        "failureActionOverrides": _OVERRIDES,
        "foreach": list,
    },
    "verifyImages": [{"failureActionOverrides": _OVERRIDES}],
}
_RULES_POLICY = {"rules": [_RULE], "validationFailureActionOverrides": _OVERRIDES, "webhookConfiguration": {}}

_APPLY_TO = [dict.fromkeys(("groups", "versions", "kinds"), _NAMES)]
_GATEKEEPER_POLICY = {
    "match": {
        "kinds": [{"kinds": _NAMES, "apiGroups": _NAMES}],
        "namespaces": _NAMES,
        "excludedNamespaces": _NAMES,
        "name": str,
        "labelSelector": _SELECTOR,
        "namespaceSelector": _SELECTOR,
    },
    "applyTo": _APPLY_TO,
    "scopedEnforcementActions": [{"action!": str, "enforcementPoints!": [{"name!": str}]}],
}
_CODE = {"validations": _VALIDATIONS, "variables": _EXPRESSIONS, "matchCondition": _EXPRESSIONS}

_SPECS: dict[tuple[str, str], JSONObject] = {
    ("kyverno.io", "ClusterPolicy"): _RULES_POLICY,
    ("kyverno.io", "Policy"): _RULES_POLICY,
    ("kyverno.io", "PolicyException"): {"exceptions!": [{"policyName!": str, "ruleNames!": _NAMES}], "match!": _MATCH},
    ("policies.kyverno.io", "*"): _CEL_POLICY,
    ("policies.kyverno.io", "PolicyException"): {
        "policyRefs!": [{"kind!": str, "name!": str}],
        "matchConditions": _EXPRESSIONS,
    },
    ("constraints.gatekeeper.sh", "*"): _GATEKEEPER_POLICY,
    ("mutations.gatekeeper.sh", "*"): _GATEKEEPER_POLICY,
    ("templates.gatekeeper.sh", "*"): {
        "crd!": {"spec!": {"validation": {"openAPIV3Schema": {"properties": {"*": {}}, "required": _NAMES}}}},
        "targets!": [{"operations": _NAMES, "code": [{"engine!": str, "source!": _CODE}]}],
    },
    ("config.gatekeeper.sh", "*"): {"match": [{"processes": _NAMES, "excludedNamespaces": _NAMES}]},
    ("expansion.gatekeeper.sh", "*"): {
        "applyTo": _APPLY_TO,
        "templateSource!": str,
        "generatedGVK!": {"group": str, "version!": str, "kind!": str},
    },
}
"""By API group and kind."""


def has_malformed(objects: Iterable[JSONObject]) -> bool:
    """Whether any of these objects of Kyverno or Gatekeeper lacks a field, or has one of the wrong type."""
    for obj in filter(None, objects):
        ref = ObjectRef.of(obj)
        shape = _SPECS.get((ref.group, ref.kind)) or _SPECS.get((ref.group, "*"))
        spec = obj.get("spec", {})
        if shape and not _fits(spec, shape):
            return True
        if shape and spec.get("enforcementAction") == "scoped" and spec.get("scopedEnforcementActions") is None:
            return True
    return False


def _fits(value: Any, shape: Any) -> bool:
    if isinstance(shape, list):
        return isinstance(value, list) and all(_fits(item, shape[0]) for item in value)
    if isinstance(shape, dict):
        return isinstance(value, dict) and all(_field_fits(value, *field) for field in shape.items())
    return isinstance(value, shape)


def _field_fits(obj: JSONObject, name: str, shape: Any) -> bool:
    if name == "*":
        return all(_fits(value, shape) for value in obj.values())
    value = obj.get(name.removesuffix("!"))
    if name.endswith("!"):
        return value not in (None, []) and _fits(value, shape)
    return value is None or _fits(value, shape)
