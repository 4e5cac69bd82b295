"""Parsing of request URLs into verb, resource, namespace and name, like Kubernetes' RequestInfoFactory."""

from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import unquote

from sextant._shared.kube.apimachinery.fields import FieldSelectorError, parse_field_selector

VERB_OF_METHOD = {
    "GET": "get",
    "HEAD": "get",
    "POST": "create",
    "PUT": "update",
    "PATCH": "patch",
    "DELETE": "delete",
}
# Under /namespaces/<name>/ these are subresources of the namespace, not resources within it.
NAMESPACE_SUBRESOURCES = frozenset({"status", "finalize"})
# Everything after these subresources' names is a path of its own: .../proxy/<path>.
_LEGACY_VERBS = frozenset({"watch", "proxy"})


@dataclass(frozen=True, slots=True)
class RequestInfo:
    """A parsed request. A non-resource request has only ``verb`` (the lower-case method) and ``path``.

    ``name`` is also set for list, watch and deletecollection when the field selector fixes ``metadata.name``; RBAC's
    resourceNames rely on it. ``parts`` is the whole path behind namespace and version: resource, name, subresource,
    rest.
    """

    is_resource: bool
    verb: str
    prefix: str = ""
    group: str = ""
    version: str = ""
    namespace: str = ""
    resource: str = ""
    subresource: str = ""
    name: str = ""
    path: str = ""
    parts: tuple[str, ...] = ()

    @property
    def group_resource(self) -> str:
        """Return the group-qualified resource name for messages, such as "pods" or "deployments.apps"."""
        return f"{self.resource}.{self.group}" if self.group else self.resource

    @property
    def is_collection(self) -> bool:
        """Whether the path ends at the resource: no object is named in it."""
        return len(self.parts) == 1


def resolve(method: str, path: str, query: Mapping[str, list[str]]) -> RequestInfo:
    """Parse a request into a RequestInfo. ``path`` is percent-encoded; ``query`` is decoded."""
    decoded = unquote(path)
    segments = [unquote(part) for part in path.strip("/").split("/")]
    prefix = segments[0]
    if prefix == "api" and len(segments) >= 3:
        return _resource_request(method, decoded, query, prefix, "", segments[1], segments[2:])
    if prefix == "apis" and len(segments) >= 4:
        return _resource_request(method, decoded, query, prefix, segments[1], segments[2], segments[3:])
    return RequestInfo(is_resource=False, verb=method.lower(), path=decoded, prefix=prefix)


def _resource_request(
    method: str, path: str, query: Mapping[str, list[str]], prefix: str, group: str, version: str, rest: list[str]
) -> RequestInfo:
    verb = VERB_OF_METHOD.get(method, "")
    if rest[0] in _LEGACY_VERBS and len(rest) > 1:
        verb, rest = rest[0], rest[1:]
    namespace, parts = _split_namespace(rest)
    resource = parts[0]
    name = parts[1] if len(parts) > 1 else ""
    subresource = parts[2] if len(parts) > 2 and verb != "proxy" else ""
    if not name:
        verb = _collection_verb(verb, query)
        name = name_from_field_selector(query) if verb in {"list", "watch", "deletecollection"} else ""
    return RequestInfo(
        is_resource=True,
        verb=verb,
        prefix=prefix,
        group=group,
        version=version,
        namespace=namespace,
        resource=resource,
        subresource=subresource,
        name=name,
        path=path,
        parts=tuple(parts),
    )


def _split_namespace(rest: list[str]) -> tuple[str, list[str]]:
    if rest[0] != "namespaces" or len(rest) < 2:
        return "", rest
    if len(rest) > 2 and rest[2] not in NAMESPACE_SUBRESOURCES:
        return rest[1], rest[2:]
    return rest[1], rest


def _collection_verb(verb: str, query: Mapping[str, list[str]]) -> str:
    if verb == "get":
        return "watch" if is_true(query.get("watch", [""])[0]) else "list"
    return "deletecollection" if verb == "delete" else verb


def is_true(text: str) -> bool:
    """Parse a boolean query parameter: true unless it is empty, "0", "f" or "false", in any case."""
    return text.lower() not in {"", "0", "false", "f"}


def name_from_field_selector(query: Mapping[str, list[str]]) -> str:
    """Return the name that the field selector requires with ``metadata.name=NAME``, or "" if there is none."""
    try:
        # The same reading as the list's own: escaped commas must not make a term here that is none there.
        return parse_field_selector(query.get("fieldSelector", [""])[0]).exact("metadata.name") or ""
    except FieldSelectorError:
        return ""
