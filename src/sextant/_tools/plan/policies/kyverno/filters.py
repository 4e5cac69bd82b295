"""Kyverno's ``match`` and ``exclude`` blocks, and the wildcards in them."""

import re
from collections.abc import Iterable
from fnmatch import fnmatchcase
from functools import partial

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import ResourceType
from sextant._tools.plan.policies.expressions import WHO_WRITES
from sextant._tools.plan.policies.matching import selects, selects_namespace
from sextant._tools.plan.policies.model import Inventory, Request, UndecidedError, all_hold, require_known

_VERSION = re.compile(r"v\d((alpha|beta)\d)?|\*")


def filters_of(block: JSONObject | None) -> list[JSONObject]:
    """Return the filters of a block: those of ``any``, those of ``all``, or the block itself."""
    return (block.get("any") or block.get("all") or [block]) if block else []


def kinds_of(block: JSONObject | None) -> list[str]:
    return [kind for one in filters_of(block) for kind in (one.get("resources") or {}).get("kinds") or ()]


def block_matches(block: JSONObject | None, request: Request, inventory: Inventory) -> bool:
    if not block:
        return False

    def gives(one: JSONObject, *, result: bool) -> bool:
        return _filter_matches(one, request, inventory) == result

    if block.get("any"):
        return not all_hold(partial(gives, one, result=False) for one in block["any"])
    return all_hold(partial(gives, one, result=True) for one in filters_of(block))


def _filter_matches(one: JSONObject, request: Request, inventory: Inventory) -> bool:
    description = one.get("resources") or {}
    if not _describes(description, request, inventory):
        return False
    if any(one.get(key) for key in ("subjects", "roles", "clusterRoles")):
        raise UndecidedError(WHO_WRITES)
    require_known(one, "resources")
    return any(description.values())


def _describes(description: JSONObject, request: Request, inventory: Inventory) -> bool:
    if not any(is_kind(kind, request.resource) for kind in description.get("kinds") or ["*"]):
        return False
    require_known(description, "kinds operations name names namespaces annotations selector namespaceSelector")
    return (
        request.operation in (description.get("operations") or [request.operation])
        and lists([description.get("name") or "*"], request.name)
        and lists(description.get("names") or ["*"], request.name)
        and lists(description.get("namespaces") or ["*"], request.scope)
        and all_hold(
            [
                lambda: _has_marks(description, request),
                lambda: _selects_namespace(description.get("namespaceSelector"), request, inventory),
            ]
        )
    )


def _has_marks(description: JSONObject, request: Request) -> bool:
    """Whether the object has the annotations and labels that a filter asks for."""
    annotations = description.get("annotations") or {}
    selector = description.get("selector") or {}
    request.require_labels(selector | {"annotations": annotations})
    present = meta.annotations(request.latest)
    has_annotations = all(_has_entry(present, key, value) for key, value in annotations.items())
    return has_annotations and _selects(selector, request.latest)


def _selects(selector: JSONObject, obj: JSONObject) -> bool:
    """Whether a Kyverno label selector matches an object.

    Unlike in Kubernetes, the keys and values of ``matchLabels`` may have wildcards.
    """
    wanted = (selector.get("matchLabels") or {}).items()
    has_labels = all(_has_entry(meta.labels(obj), key, value) for key, value in wanted)
    return has_labels and selects({"matchExpressions": selector.get("matchExpressions")}, obj)


def _selects_namespace(selector: JSONObject | None, request: Request, inventory: Inventory) -> bool:
    if not selector:
        return True
    if not request.namespace:
        raise UndecidedError("Kyverno's versions differ on a namespaceSelector for a cluster-scoped object")
    if re.search(r"[*?]", str(selector)):
        return _selects(selector, inventory.namespace(request.namespace))
    return selects_namespace(selector, request, inventory)


def _has_entry(entries: dict[str, str], key: str, value: str) -> bool:
    return any(lists([key], name) and lists([value], text) for name, text in entries.items())


def lists(patterns: Iterable[str], name: str) -> bool:
    """Whether a pattern covers the name. Only ``*`` and ``?`` are special."""
    return any(fnmatchcase(name, pattern.replace("[", "[[]")) for pattern in patterns)


def is_kind(selector: str, resource: ResourceType) -> bool:
    """Whether a selector such as ``Pod``, ``apps/v1/*`` or ``Pod/exec`` covers the resource itself."""
    patterns = _parse_kind(selector)
    names = (resource.group, resource.version, resource.kind, "")
    return all(lists([pattern], name) for pattern, name in zip(patterns, names, strict=True))


def names_pods(kinds: Iterable[str]) -> bool:
    return any(_parse_kind(kind)[2] == "Pod" for kind in kinds)


def _parse_kind(selector: str) -> list[str]:
    """Return the patterns for the group, the version, the kind and the subresource."""
    *parts, last = selector.split("/")
    parts += last.split(".")
    match parts:
        case ["*", subresource] if subresource == subresource.lower():
            return ["*", "*", "*", subresource]
        case [version, _] | [version, _, _] if _VERSION.fullmatch(version):
            return ["*", *parts, ""][:4]
        case [_] | [_, _]:
            return ["*", "*", *parts, ""][:4]
        case _:
            return [*parts, ""][:4]
