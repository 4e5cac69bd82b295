"""A version-neutral model of a resource's OpenAPI operations, rendered as v2 or v3."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cache
from typing import NamedTuple

from sextant._shared.kube.apimachinery.gvk import GroupVersionKind
from sextant._shared.kube.kinds.kinds import Resource, Subresource

META = "io.k8s.apimachinery.pkg.apis.meta.v1"
PATCH_SCHEMA = f"{META}.Patch"
STATUS_SCHEMA = f"{META}.Status"
DELETE_OPTIONS_SCHEMA = f"{META}.DeleteOptions"
_WATCH_EVENT_SCHEMA = f"{META}.WatchEvent"
PATCH_TYPES = ("application/json-patch+json", "application/merge-patch+json", "application/apply-patch+yaml")
STRATEGIC_PATCH = "application/strategic-merge-patch+json"

# Query parameters: name -> (type, what it is for).
_PARAMETERS = {
    "pretty": ("string", "If 'true', the output is indented."),
    "dryRun": ("string", "'All' runs every stage of the request but stores nothing."),
    "fieldManager": ("string", "The name of the actor that makes this change."),
    "fieldValidation": ("string", "What to do with unknown or duplicate fields: Ignore, Warn or Strict."),
    "force": ("boolean", "Take over fields that other managers own; only for apply requests."),
    "gracePeriodSeconds": ("integer", "Seconds until the object is deleted; zero deletes at once."),
    "orphanDependents": ("boolean", "Deprecated: use propagationPolicy."),
    "propagationPolicy": ("string", "How dependents are deleted: Orphan, Background or Foreground."),
    "allowWatchBookmarks": ("boolean", "Ask for watch events of type BOOKMARK."),
    "continue": ("string", "The token of a list's next page."),
    "fieldSelector": ("string", "Restrict the returned objects by their fields."),
    "labelSelector": ("string", "Restrict the returned objects by their labels."),
    "limit": ("integer", "The greatest number of objects in one reply."),
    "resourceVersion": ("string", "A constraint on the revisions a request may be served from."),
    "resourceVersionMatch": ("string", "How resourceVersion is applied to a list."),
    "sendInitialEvents": ("boolean", "Begin a watch with events for the objects that exist."),
    "shardSelector": ("string", "Restrict the returned objects to ranges of the hash of their UID or namespace."),
    "timeoutSeconds": ("integer", "Limit the duration of the call."),
    "watch": ("boolean", "Stream the changes of the described objects."),
}
_WRITE = ("pretty", "dryRun", "fieldManager", "fieldValidation")
_DELETE = ("pretty", "dryRun", "gracePeriodSeconds", "orphanDependents", "propagationPolicy")
_SELECT = ("continue", "fieldSelector", "labelSelector", "limit", "resourceVersion", "resourceVersionMatch")
_SELECT_MORE = ("sendInitialEvents", "shardSelector", "timeoutSeconds")
_LIST = ("pretty", "allowWatchBookmarks", *_SELECT, *_SELECT_MORE, "watch")
_DELETE_MANY = (*_DELETE, *_SELECT, *_SELECT_MORE)


class Parameter(NamedTuple):
    name: str
    place: str
    type: str
    description: str


class Operation(NamedTuple):
    """An OpenAPI operation: one HTTP method on one path.

    ``body`` and ``result`` name the request and response schemas, or are "".
    """

    path: str
    method: str
    action: str
    id: str
    description: str
    tag: str
    kind: GroupVersionKind
    parameters: tuple[Parameter, ...]
    path_parameters: tuple[Parameter, ...]
    body: str = ""
    body_types: tuple[str, ...] = ("*/*",)
    result: str = ""
    codes: tuple[int, ...] = (200,)


@dataclass(frozen=True, slots=True)
class DescribedResource:
    """A resource and the names of its OpenAPI definitions.

    ``strategic`` is set if it accepts strategic merge patches.
    """

    resource: Resource
    schema: str
    list_schema: str
    strategic: bool
    subresource_schemas: dict[str, str] = field(default_factory=dict)

    def definitions(self) -> set[str]:
        """The names of all definitions its operations refer to."""
        names = {self.schema, *self.subresource_schemas.values(), PATCH_SCHEMA, STATUS_SCHEMA, DELETE_OPTIONS_SCHEMA}
        if "list" in self.resource.verbs:
            names.add(self.list_schema)
        if self.strategic and "watch" in self.resource.verbs:
            names.add(_WATCH_EVENT_SCHEMA)
        return {name for name in names if name}


def operations(described: DescribedResource) -> Iterator[Operation]:
    """Every operation of a resource and its subresources."""
    resource = described.resource
    collection = _collection_path(resource)
    yield from _collection_operations(described, collection)
    if resource.namespaced and "list" in resource.verbs:
        everywhere = _OperationBuilder(described, f"{_prefix(resource)}/{resource.plural}", suffix="ForAllNamespaces")
        yield everywhere.make("get", "list", "list", _LIST, result=described.list_schema)
    yield from _item_operations(described, f"{collection}/{{name}}")
    for subresource in resource.subresources:
        yield from _subresource_operations(described, subresource, f"{collection}/{{name}}/{subresource.name}")
    if described.strategic and "watch" in resource.verbs:
        yield from _watch_operations(described, collection)


def group_path(group: str, version: str) -> str:
    return f"apis/{group}/{version}" if group else f"api/{version}"


def _prefix(resource: Resource) -> str:
    return "/" + group_path(resource.group, resource.version)


def _collection_path(resource: Resource) -> str:
    namespaced = "/namespaces/{namespace}" if resource.namespaced else ""
    return f"{_prefix(resource)}{namespaced}/{resource.plural}"


def _collection_operations(described: DescribedResource, path: str) -> Iterator[Operation]:
    maker, verbs = _OperationBuilder(described, path), described.resource.verbs
    if "list" in verbs:
        yield maker.make("get", "list", "list", _LIST, result=described.list_schema)
    if "create" in verbs:
        yield maker.make(
            "post", "post", "create", _WRITE, body=described.schema, result=described.schema, codes=(200, 201, 202)
        )
    if "deletecollection" in verbs:
        yield maker.make(
            "delete",
            "deletecollection",
            "deleteCollection",
            _DELETE_MANY,
            body=DELETE_OPTIONS_SCHEMA,
            result=STATUS_SCHEMA,
        )


def _item_operations(described: DescribedResource, path: str) -> Iterator[Operation]:
    maker, verbs, schema = _OperationBuilder(described, path), described.resource.verbs, described.schema
    if "get" in verbs:
        yield maker.make("get", "get", "read", ("pretty",), result=schema)
    if "update" in verbs:
        yield maker.make("put", "put", "replace", _WRITE, body=schema, result=schema, codes=(200, 201))
    if "patch" in verbs:
        yield maker.patch(schema)
    if "delete" in verbs:
        yield maker.make(
            "delete",
            "delete",
            "delete",
            _DELETE,
            body=DELETE_OPTIONS_SCHEMA,
            result=STATUS_SCHEMA,
            codes=(200, 202),
        )


def _watch_operations(described: DescribedResource, collection: str) -> Iterator[Operation]:
    """Yield the deprecated ``/watch/`` operations of a built-in kind, from which some clients derive their watches."""
    resource = described.resource
    root = f"{_prefix(resource)}/watch"
    path = root + collection.removeprefix(_prefix(resource))
    variants = [(f"{path}/{{name}}", "watch", ""), (path, "watchlist", "List")]
    if resource.namespaced:
        variants.append((f"{root}/{resource.plural}", "watchlist", "ListForAllNamespaces"))
    for path, action, suffix in variants:
        maker = _OperationBuilder(described, path, suffix=suffix)
        yield maker.make("get", action, "watch", _LIST, result=_WATCH_EVENT_SCHEMA)


def _subresource_operations(described: DescribedResource, subresource: Subresource, path: str) -> Iterator[Operation]:
    schema = described.subresource_schemas.get(subresource.name, "")
    maker = _OperationBuilder(described, path, subresource)
    if not schema:
        methods = {"get": "get", "create": "post", "update": "put", "delete": "delete"}
        for verb in (verb for verb in methods if verb in subresource.verbs):
            yield maker.make(methods[verb], "connect", f"connect{methods[verb].capitalize()}", ())
        return
    if "get" in subresource.verbs:
        yield maker.make("get", "get", "read", ("pretty",), result=schema)
    if "create" in subresource.verbs:
        yield maker.make("post", "post", "create", _WRITE, body=schema, result=schema, codes=(200, 201, 202))
    if "update" in subresource.verbs:
        yield maker.make("put", "put", "replace", _WRITE, body=schema, result=schema, codes=(200, 201))
    if "patch" in subresource.verbs:
        yield maker.patch(schema)


class _OperationBuilder:
    """Builds the OpenAPI operations of one path."""

    def __init__(
        self, described: DescribedResource, path: str, subresource: Subresource | None = None, suffix: str = ""
    ) -> None:
        resource = described.resource
        self._described = described
        self._path = path
        self._kind = GroupVersionKind(resource.group, resource.version, resource.kind)
        if subresource is not None:
            self._kind = GroupVersionKind(subresource.group, subresource.version, subresource.kind)
            suffix = "".join(part.capitalize() for part in subresource.name.split("-"))
        scope = "Namespaced" if "{namespace}" in path else ""
        group = _camel(resource.group)
        self._id = f"{group}{resource.version.capitalize()}"
        self._tag = f"{group[:1].lower()}{group[1:]}_{resource.version}"
        self._of = f"{scope}{resource.kind}{suffix}"

    def make(
        self,
        method: str,
        action: str,
        verb: str,
        query: tuple[str, ...],
        *,
        body: str = "",
        result: str = "",
        codes: tuple[int, ...] = (200,),
        body_types: tuple[str, ...] = ("*/*",),
    ) -> Operation:
        resource = self._described.resource
        many = "Collection" if action == "deletecollection" else ""
        return Operation(
            path=self._path,
            method=method,
            action=action,
            id=f"{verb.removesuffix('Collection')}{self._id}{many}{self._of}",
            description=f"{verb} {resource.kind}",
            tag=self._tag,
            kind=self._kind,
            parameters=_query_parameters(query),
            path_parameters=tuple(self._path_parameters()),
            body=body,
            body_types=body_types,
            result=result,
            codes=codes,
        )

    def patch(self, schema: str) -> Operation:
        types = (*PATCH_TYPES, STRATEGIC_PATCH) if self._described.strategic else PATCH_TYPES
        return self.make(
            "patch",
            "patch",
            "patch",
            (*_WRITE, "force"),
            body=PATCH_SCHEMA,
            body_types=types,
            result=schema,
            codes=(200, 201),
        )

    def _path_parameters(self) -> Iterator[Parameter]:
        if "{name}" in self._path:
            yield Parameter("name", "path", "string", f"name of the {self._described.resource.kind}")
        if "{namespace}" in self._path:
            yield Parameter("namespace", "path", "string", "object name and auth scope, such as for teams and projects")


@cache
def _query_parameters(names: tuple[str, ...]) -> tuple[Parameter, ...]:
    return tuple(Parameter(name, "query", *_PARAMETERS[name]) for name in names)


def _camel(group: str) -> str:
    if not group:
        return "Core"
    return "".join(part.capitalize() for part in group.removesuffix(".k8s.io").replace("-", ".").split("."))
