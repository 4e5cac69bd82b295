"""Validation of SubjectAccessReview, LocalSubjectAccessReview and SelfSubjectAccessReview."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.declarative import (
    LABEL_VALUE,
    QUALIFIED_NAME,
    REQUIRED,
    Required,
    each,
    present,
    struct,
)
from sextant._shared.kube.kinds.strategies.generic import METADATA, SPEC

_REQUIREMENTS = {
    "fieldSelector": struct(key=REQUIRED),
    "labelSelector": struct(key=Required(QUALIFIED_NAME), values=each(LABEL_VALUE)),
}


def check_access_review(review: JSONObject, namespace: str) -> Iterator[FieldError]:
    """Validate an access review. ``namespace`` is that of the request, which only a local review has."""
    spec, metadata = review.get("spec") or {}, review.get("metadata") or {}
    if len(present(spec, ("resourceAttributes", "nonResourceAttributes"))) != 1:
        yield field.invalid(SPEC, None, "exactly one of nonResourceAttributes or resourceAttributes must be specified")
    if not review["kind"].startswith("Self") and not spec.get("user") and not spec.get("groups"):
        yield field.invalid(SPEC.child("user"), "", "at least one of user or group must be specified")
    if set(present(metadata, metadata)) - {"namespace", "managedFields"}:
        yield field.invalid(METADATA, metadata, "must be empty except for namespace" if namespace else "must be empty")
    attributes, path = spec.get("resourceAttributes"), SPEC.child("resourceAttributes")
    for name in present(attributes or {}, _REQUIREMENTS):
        yield from _check_selector(spec["resourceAttributes"][name], name, path.child(name))
    if namespace and attributes is not None and (asked := attributes.get("namespace", "")) != namespace:
        yield field.invalid(path.child("namespace"), asked, "must match metadata.namespace")
    if namespace and spec.get("nonResourceAttributes") is not None:
        yield field.invalid(SPEC.child("nonResourceAttributes"), None, "disallowed on this kind of request")


def _check_selector(selector: JSONObject, kind: str, path: Path) -> Iterator[FieldError]:
    raw, requirements = selector.get("rawSelector"), checks.items(selector, "requirements", path)
    if raw and requirements:
        yield field.invalid(path.child("rawSelector"), raw, "may not specified at the same time as requirements")
    elif not raw and not requirements:
        text = f"when {path} is specified, requirements or rawSelector is required"
        yield field.required(path.child("requirements"), text)
    for requirement, where in requirements:  # an unknown operator is allowed, for the sake of newer clients
        yield from _REQUIREMENTS[kind](requirement, where)
        operator, values = requirement.get("operator"), requirement.get("values")
        if operator in ("In", "NotIn") and not values:
            yield field.required(where.child("values"), "must be specified when `operator` is 'In' or 'NotIn'")
        elif operator in ("Exists", "DoesNotExist") and values:
            text = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'"
            yield field.forbidden(where.child("values"), text)
