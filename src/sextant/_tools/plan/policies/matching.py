"""Kubernetes' own way to select requests: the rules and selectors of a webhook, or of ``matchConstraints``."""

from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._tools.diagnosis.namespaces import selects_labels
from sextant._tools.plan.policies.model import (
    Inventory,
    Request,
    UndecidedError,
    UnknownLabelsError,
    all_hold,
    require_known,
)

NAME_LABEL = "kubernetes.io/metadata.name"
_GATEKEEPER_EXEMPTION = "admission.gatekeeper.sh/ignore"
"""Gatekeeper refuses this label unless its own flags exempt the namespace, so it is not taken to be set by hand."""


def matches_constraints(constraints: JSONObject, request: Request, inventory: Inventory) -> bool:
    """Whether MatchResources select the request, in any API version. Without rules, they select every resource."""
    rules = constraints.get("resourceRules")
    if rules and not covers(rules, request, request.other_versions):
        return False
    require_known(constraints, "resourceRules excludeResourceRules namespaceSelector objectSelector matchPolicy")
    if covers(constraints.get("excludeResourceRules") or (), request):
        return False
    return selectors_match(constraints, request, inventory)


def require_same_version(constraints: JSONObject, request: Request) -> None:
    rules = constraints.get("resourceRules")
    if rules and not covers(rules, request):
        raise UndecidedError(f"it is written for another version than {request.resource.api_version}")


def covers(rules: Iterable[JSONObject], request: Request, other_versions: Iterable[str] = ()) -> bool:
    resource = request.resource
    wanted = {
        "operations": {"*", request.operation},
        "apiGroups": {"*", resource.group},
        "apiVersions": {"*", resource.version, *other_versions},
        "resources": {"*", "*/*", resource.plural, f"{resource.plural}/*"},
    }
    scope = "Namespaced" if resource.namespaced else "Cluster"
    for rule in rules:
        is_listed = all(values.intersection(rule.get(key) or ()) for key, values in wanted.items())
        names = rule.get("resourceNames") or [request.name]
        if is_listed and rule.get("scope", "*") in ("*", scope) and request.name in names:
            return True
    return False


def selectors_match(holder: JSONObject, request: Request, inventory: Inventory) -> bool:
    """Whether the ``objectSelector`` and the ``namespaceSelector`` of a webhook or a policy select the request."""
    return all_hold(
        [
            lambda: selects_object(holder.get("objectSelector"), request),
            lambda: selects_namespace(holder.get("namespaceSelector"), request, inventory),
        ]
    )


def selects_object(selector: JSONObject | None, request: Request) -> bool:
    """Whether the selector matches the new or the old object."""
    request.require_labels(selector)
    return any(selects(selector, obj) for obj in request.versions)


def selects_namespace(selector: JSONObject | None, request: Request, inventory: Inventory) -> bool:
    """Whether a namespace selector matches the namespace of a request.

    A cluster-scoped object passes every selector. A selector that only asks for names needs no right to read
    namespaces.
    """
    if not selector or not request.scope:
        return True
    keys = {*(selector.get("matchLabels") or ()), *(one["key"] for one in selector.get("matchExpressions") or ())}
    labels = {NAME_LABEL: request.scope}
    if keys - {NAME_LABEL}:
        if request.is_namespace:
            request.require_labels(selector)
        namespace = request.latest if request.is_namespace else inventory.namespace(request.scope, may_be_partial=True)
        labels |= meta.labels(namespace)
    has_more = inventory.is_undeclared(request.scope) and bool(keys - {NAME_LABEL, _GATEKEEPER_EXEMPTION})
    if (is_selected := selects_labels(selector, labels, has_more=has_more)) is None:
        raise UnknownLabelsError(request.scope)
    return is_selected


def selects(selector: JSONObject | None, obj: JSONObject) -> bool:
    return selector_from_label_selector(selector or {}).matches(meta.labels(obj))
