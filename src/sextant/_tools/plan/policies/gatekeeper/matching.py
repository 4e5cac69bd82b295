"""Gatekeeper's ``match`` block, and its expansion of a workload into the pod that it would create."""

from collections.abc import Iterator
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import ResourceType
from sextant._tools.plan.policies.matching import selectors_match
from sextant._tools.plan.policies.model import Inventory, Request, UndecidedError, malformed, require_known, spec_of

_MAX_EXPANSION_DEPTH = 30


class Review(NamedTuple):
    """A request as Gatekeeper sees it. ``action`` replaces the constraints' enforcement action if it is set."""

    request: Request
    source: str = "Original"
    action: str = ""


def matches(match: JSONObject, review: Review, inventory: Inventory) -> bool:
    request = review.request
    if not any(_has_kind(entry, request) for entry in match.get("kinds") or [{}]):
        return False
    require_known(match, "kinds scope namespaces excludedNamespaces labelSelector namespaceSelector name source")
    if request.scope:
        is_included = lists(match.get("namespaces") or ["*"], request.scope)
        if not is_included or lists(match.get("excludedNamespaces") or [], request.scope):
            return False
    return (
        match.get("scope") != ("Cluster" if request.namespace else "Namespaced")
        and (match.get("source") or "All") in ("All", review.source)
        and lists([match.get("name") or "*"], request.name)
        and selectors_match(match | {"objectSelector": match.get("labelSelector")}, request, inventory)
    )


def lists(patterns: list[str], name: str) -> bool:
    """Whether a pattern such as ``kube-*`` or ``*-system`` covers the name."""
    for pattern in patterns:
        core = pattern.removeprefix("*").removesuffix("*")
        if pattern.startswith("*") and pattern.endswith("*"):
            is_covered = core in name
        elif pattern.startswith("*"):
            is_covered = name.endswith(core)
        else:
            is_covered = name.startswith(core) if pattern.endswith("*") else name == core
        if is_covered:
            return True
    return False


def applies_to(obj: JSONObject, request: Request) -> bool:
    """Whether the ``applyTo`` of a mutator or an ExpansionTemplate names the request's kind."""
    resource = request.resource
    wanted = {"groups": resource.group, "versions": resource.version, "kinds": resource.kind}
    entries = spec_of(obj).get("applyTo") or ()
    return any(all(name in (entry.get(key) or ()) for key, name in wanted.items()) for entry in entries)


def _has_kind(entry: JSONObject, request: Request) -> bool:
    wanted = {"kinds": request.resource.kind, "apiGroups": request.resource.group}
    return all({"*", name}.intersection(entry.get(key) or ["*"]) for key, name in wanted.items())


def expanded(review: Review, inventory: Inventory, depth: int = 0) -> Iterator[Review]:
    """Yield the review, and those of the objects that ExpansionTemplates derive from it."""
    yield review
    if depth > _MAX_EXPANSION_DEPTH:
        raise UndecidedError("the ExpansionTemplates form a cycle")
    for template in inventory.all("expansion.gatekeeper.sh", "ExpansionTemplate"):
        if review.request.new and applies_to(template, review.request):
            spec = spec_of(template)
            generated = Review(_generated(spec, review.request), "Generated", spec.get("enforcementAction") or "")
            yield from expanded(generated, inventory, depth + 1)


def _generated(spec: JSONObject, parent: Request) -> Request:
    require_known(spec, "applyTo templateSource generatedGVK enforcementAction")
    obj = parent.latest
    for field in spec["templateSource"].split("."):
        try:
            obj = obj[field]
        except (KeyError, TypeError) as error:  # the path leads nowhere in this object
            raise UndecidedError(malformed(error)) from error
    gvk = spec["generatedGVK"]
    resource = ResourceType(gvk.get("group") or "", gvk["version"], f"{gvk['kind'].lower()}s", gvk["kind"])
    owner = {"apiVersion": parent.resource.api_version, "kind": parent.resource.kind, "name": parent.name}
    name = f"{parent.name}-{resource.kind}".lower()
    metadata = meta.metadata(obj) | {"name": name, "namespace": parent.namespace, "ownerReferences": [owner]}
    obj = obj | {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata}
    return Request(resource, obj, None, parent.subject, may_be_mutated=parent.may_be_mutated)
