"""Defaults of webhook configurations, admission policies, CustomResourceDefinitions and APIServices."""

from typing import TYPE_CHECKING

from sextant._shared.kube.apimachinery.schema.structural import nodes
from sextant._shared.kube.apimachinery.spellings import with_integers

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject

_ADMISSION = "admissionregistration.k8s.io"
# The fields of JSONSchemaProps and ValidationRule that are no pointers in Go, so that their zero values are dropped.
_OMITTED_KEYWORDS = frozenset(
    {
        *("id", "$schema", "description", "type", "format", "title", "pattern", "enum", "required", "nullable"),
        *("exclusiveMaximum", "exclusiveMinimum", "uniqueItems", "allOf", "anyOf", "oneOf", "properties"),
        *("patternProperties", "dependencies", "definitions", "x-kubernetes-embedded-resource"),
        *("x-kubernetes-int-or-string", "x-kubernetes-list-map-keys", "x-kubernetes-validations"),
    }
)
_OMITTED_IN_RULE = frozenset({"message", "messageExpression", "fieldPath"})


def _fill_service_port(service: object) -> None:
    if isinstance(service, dict):
        service.setdefault("port", 443)


def _fill_webhook(webhook: JSONObject) -> None:
    webhook.setdefault("failurePolicy", "Fail")
    webhook.setdefault("matchPolicy", "Equivalent")
    webhook.setdefault("namespaceSelector", {})
    webhook.setdefault("objectSelector", {})
    webhook.setdefault("timeoutSeconds", 10)
    _fill_service_port((webhook.get("clientConfig") or {}).get("service"))
    _fill_rules(webhook, "rules")


def _fill_rules(owner: JSONObject, field: str) -> None:
    for rule in owner.get(field) or []:
        rule.setdefault("scope", "*")


def _fill_mutating_webhooks(obj: JSONObject) -> None:
    for webhook in obj.get("webhooks") or []:
        _fill_webhook(webhook)
        webhook.setdefault("reinvocationPolicy", "Never")


def _fill_validating_webhooks(obj: JSONObject) -> None:
    for webhook in obj.get("webhooks") or []:
        _fill_webhook(webhook)


def _fill_match_resources(match: object) -> None:
    if isinstance(match, dict):
        match.setdefault("matchPolicy", "Equivalent")
        match.setdefault("namespaceSelector", {})
        match.setdefault("objectSelector", {})
        _fill_rules(match, "resourceRules")
        _fill_rules(match, "excludeResourceRules")


def _fill_admission_policy(obj: JSONObject) -> None:
    spec = obj.setdefault("spec", {})
    spec.setdefault("failurePolicy", "Fail")
    _fill_match_resources(spec.get("matchConstraints"))


def _fill_admission_binding(obj: JSONObject) -> None:
    _fill_match_resources((obj.get("spec") or {}).get("matchResources"))


def respell_schemas(definition: JSONObject) -> None:
    """Bring the schemas of a CustomResourceDefinition into a form that Go reads and writes, in place.

    Whole numbers become integers, also in the defaults that custom resources get. An ``additionalProperties`` that is
    neither a schema nor a boolean has no effect, and is dropped. So are ``items`` that are a scalar.
    """
    for version in (definition.get("spec") or {}).get("versions") or []:
        if not version.get("schema"):
            continue
        version["schema"] = with_integers(version["schema"])
        for node in nodes(version["schema"].get("openAPIV3Schema")):
            if not isinstance(node.get("additionalProperties", True), dict | bool):
                del node["additionalProperties"]
            if not isinstance(node.get("items", []), dict | list):
                del node["items"]


def _fill_custom_resource_definition(obj: JSONObject) -> None:
    respell_schemas(obj)
    spec = obj.setdefault("spec", {})
    names = spec.setdefault("names", {})
    kind = names.get("kind") or ""
    if kind and not names.get("singular"):
        names["singular"] = kind.lower()
    if kind and not names.get("listKind"):
        names["listKind"] = f"{kind}List"
    conversion = spec.setdefault("conversion", {"strategy": "None"})
    _fill_service_port(((conversion.get("webhook") or {}).get("clientConfig") or {}).get("service"))
    for version in spec.get("versions") or ():
        for node in nodes((version.get("schema") or {}).get("openAPIV3Schema")):
            _drop_zeros(node, _OMITTED_KEYWORDS)
            for rule in node.get("x-kubernetes-validations") or ():
                _drop_zeros(rule, _OMITTED_IN_RULE)


def _drop_zeros(struct: JSONObject, names: frozenset[str]) -> None:
    if not all(struct.values()):
        for name in names.intersection(struct):
            if not struct[name]:
                del struct[name]


def _fill_api_service(obj: JSONObject) -> None:
    _fill_service_port((obj.get("spec") or {}).get("service"))


DEFAULTS = {
    (_ADMISSION, "v1", "MutatingWebhookConfiguration"): _fill_mutating_webhooks,
    (_ADMISSION, "v1", "ValidatingWebhookConfiguration"): _fill_validating_webhooks,
    (_ADMISSION, "v1", "ValidatingAdmissionPolicy"): _fill_admission_policy,
    (_ADMISSION, "v1", "ValidatingAdmissionPolicyBinding"): _fill_admission_binding,
    (_ADMISSION, "v1", "MutatingAdmissionPolicy"): _fill_admission_policy,
    (_ADMISSION, "v1", "MutatingAdmissionPolicyBinding"): _fill_admission_binding,
    ("apiextensions.k8s.io", "v1", "CustomResourceDefinition"): _fill_custom_resource_definition,
    ("apiregistration.k8s.io", "v1", "APIService"): _fill_api_service,
}
