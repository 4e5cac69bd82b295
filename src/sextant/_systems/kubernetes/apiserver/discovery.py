"""API discovery of groups, versions and resources, in the legacy and the aggregated format."""

from collections.abc import Callable
from dataclasses import dataclass

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.gvk import format_api_version
from sextant._shared.kube.apimachinery.status import failure, not_acceptable, page_not_found
from sextant._shared.kube.kinds.kinds import Resource, Subresource
from sextant._shared.wire.http.messages import Reply
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.delegates import Delegate
from sextant._systems.kubernetes.apiserver.request.replies import JSON, accepted, cached_reply, etag_of, json_reply
from sextant._systems.kubernetes.apiserver.request.routes import Routes
from sextant._systems.kubernetes.apiserver.request.served import ServedGroup, ServedResources, ServedVersion

_AGGREGATED_GROUP = "apidiscovery.k8s.io"
_AGGREGATED_KIND = "APIGroupDiscoveryList"
_AGGREGATED_VERSIONS = ("v2", "v2beta1")
_OFFERED = (JSON, *(f"{JSON};g={_AGGREGATED_GROUP};v={v};as={_AGGREGATED_KIND}" for v in _AGGREGATED_VERSIONS))


@dataclass(frozen=True, slots=True)
class _Document:
    body: bytes
    etag: str


class Discovery:
    """Serves the discovery documents of /api, /apis and their groups. They are cached until the registry changes."""

    def __init__(self, served: ServedResources, server_address: Callable[[], str]) -> None:
        self._served = served
        self._server_address = server_address
        self._documents: dict[str, _Document] = {}
        self._generation = -1

    def install(self, routes: Routes) -> None:
        for path in ("/api", "/api/", "/apis", "/apis/"):
            routes.paths[path] = self.handle

        async def index(context: RequestContext) -> Reply:
            if context.info.path != "/":
                raise page_not_found()
            versions = (
                f"/apis/{version.api_version}" if group.name else f"/api/{version.version}"
                for group in self._served.groups()
                for version in group.versions
            )
            groups = (f"/apis/{group.name}" for group in self._served.groups() if group.name)
            paths = (path for path in routes.paths if not path.endswith("/"))
            return json_reply({"paths": sorted({*paths, *versions, *groups})})

        routes.paths["/"] = index

    async def handle(self, context: RequestContext) -> Reply:
        if context.request.method not in {"GET", "HEAD"}:
            raise failure(405, "MethodNotAllowed", "the server does not allow this method on the requested resource")
        parts = [part for part in context.request.path.split("/") if part]
        aggregated = _aggregated_version(context.request.headers.get("accept"), allow=len(parts) == 1)
        media_type = f"{JSON};g={_AGGREGATED_GROUP};v={aggregated};as={_AGGREGATED_KIND}" if aggregated else JSON
        document = self._document(parts, aggregated)
        return cached_reply(context.request, document.body, media_type, document.etag)

    def _document(self, parts: list[str], aggregated: str) -> _Document:
        if self._generation != self._served.generation:
            self._documents.clear()
            self._generation = self._served.generation
        key = "/".join((aggregated, *parts))
        if key not in self._documents:
            body = orjson.dumps(self._make(parts, aggregated))
            self._documents[key] = _Document(body, etag_of(body))
        return self._documents[key]

    def _make(self, parts: list[str], aggregated: str) -> JSONObject:
        if parts[0] == "api":
            return self._make_core(parts[1:], aggregated)
        if aggregated:
            return self._aggregated(aggregated, [group for group in self._served.groups() if group.name])
        match parts[1:]:
            case []:
                groups = [group_document(group) for group in self._served.groups() if group.name]
                return {"kind": "APIGroupList", "apiVersion": "v1", "groups": groups}
            case [name]:
                group = self._served.group(name)
                if group is not None and name:
                    return {"kind": "APIGroup", "apiVersion": "v1"} | group_document(group)
            case [name, version]:
                return self.resource_list(name, version)
        raise page_not_found()

    def _make_core(self, rest: list[str], aggregated: str) -> JSONObject:
        core = self._served.group("")
        if aggregated:
            return self._aggregated(aggregated, [core] if core else [])
        if not rest:
            versions = [entry.version for entry in core.versions] if core else []
            address = {"clientCIDR": "0.0.0.0/0", "serverAddress": self._server_address()}
            return {"kind": "APIVersions", "versions": versions, "serverAddressByClientCIDRs": [address]}
        if len(rest) > 1:
            raise page_not_found()
        return self.resource_list("", rest[0])

    def resource_list(self, group: str, version: str) -> JSONObject:
        served = self._served.version(group, version)
        if served is None:
            raise page_not_found()
        rows: list[JSONObject] = []
        for resource in served.resources:
            rows.append(_row(resource, self._served.storage_version_hash(resource)))
            rows.extend(_subresource_row(resource, entry) for entry in self._served.subresources(resource))
        return {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": served.api_version, "resources": rows}

    def _aggregated(self, version: str, groups: list[ServedGroup]) -> JSONObject:
        items = [
            {
                "metadata": {"name": group.name, "creationTimestamp": None},
                "versions": [self._aggregated_version(entry) for entry in group.versions],
            }
            for group in groups
        ]
        api_version = format_api_version(_AGGREGATED_GROUP, version)
        return {"kind": _AGGREGATED_KIND, "apiVersion": api_version, "metadata": {}, "items": items}

    def _aggregated_version(self, served: ServedVersion) -> JSONObject:
        if served.delegate is not None:
            return _delegated_version(served.delegate)
        resources = [self._aggregated_resource(resource) for resource in served.resources]
        return {"version": served.version, "resources": resources, "freshness": "Current"}

    def _aggregated_resource(self, resource: Resource) -> JSONObject:
        document: JSONObject = {
            "resource": resource.plural,
            "responseKind": _kind(resource.group, resource.version, resource.kind),
            "scope": "Namespaced" if resource.namespaced else "Cluster",
            "singularResource": resource.singular,
            "verbs": sorted(resource.verbs),
        }
        if resource.short_names:
            document["shortNames"] = list(resource.short_names)
        if resource.categories:
            document["categories"] = list(resource.categories)
        subresources = [
            {
                "subresource": entry.name,
                "responseKind": _kind(entry.group, entry.version, entry.kind),
                "verbs": sorted(entry.verbs),
            }
            for entry in self._served.subresources(resource)
        ]
        return document | ({"subresources": subresources} if subresources else {})


def group_document(group: ServedGroup) -> JSONObject:
    versions = [{"groupVersion": entry.api_version, "version": entry.version} for entry in group.versions]
    return {"name": group.name, "versions": versions, "preferredVersion": versions[0]}


def _delegated_version(delegate: Delegate) -> JSONObject:
    """Build the aggregated discovery entry for a group version of an extension API server.

    A subresource whose parent is not listed gets a placeholder parent without a kind.
    """
    if delegate.resources is None:
        return {"version": delegate.version, "freshness": "Stale"}
    resources: dict[str, JSONObject] = {}
    for row in delegate.resources:
        plural, _, subresource = row.name.partition("/")
        scope = "Namespaced" if row.namespaced else "Cluster"
        parent = resources.setdefault(plural, {"resource": plural, "scope": scope, "responseKind": _kind("", "", "")})
        entry = {"responseKind": _kind(row.group, row.version, row.kind), "verbs": row.verbs or ()}
        if subresource:
            parent.setdefault("subresources", []).append({"subresource": subresource, **entry})
        else:
            names = {"shortNames": row.short_names, "categories": row.categories}
            parent |= {**entry, "singularResource": row.singular_name, **{k: v for k, v in names.items() if v}}
    return {"version": delegate.version, "resources": list(resources.values()), "freshness": "Current"}


def _kind(group: str, version: str, kind: str) -> JSONObject:
    return {"group": group, "version": version, "kind": kind}


def _row(resource: Resource, storage_version_hash: str) -> JSONObject:
    row: JSONObject = {
        "name": resource.plural,
        "singularName": resource.singular,
        "namespaced": resource.namespaced,
        "kind": resource.kind,
        "verbs": sorted(resource.verbs),
    }
    if resource.short_names:
        row["shortNames"] = list(resource.short_names)
    if resource.categories:
        row["categories"] = list(resource.categories)
    if storage_version_hash:
        row["storageVersionHash"] = storage_version_hash
    return row


def _subresource_row(resource: Resource, entry: Subresource) -> JSONObject:
    row: JSONObject = {"name": f"{resource.plural}/{entry.name}", "singularName": "", "namespaced": resource.namespaced}
    # A subresource of its own group or version says so; one of its parent's does not.
    if (entry.group, entry.version) != (resource.group, resource.version):
        row |= {"group": entry.group, "version": entry.version}
    return row | {"kind": entry.kind, "verbs": sorted(entry.verbs)}


def _aggregated_version(header: str, *, allow: bool) -> str:
    """Return the aggregated discovery version that an Accept header prefers, or "" for the legacy format.

    Unless ``allow`` is set, only the legacy format is offered.

    Raises:
        StatusError: 406, the header accepts no offered format.

    """
    for clause in accepted(header):
        if clause.type not in {JSON, "*/*", "application/*"}:
            continue
        if not clause.parameters.get("as"):
            return ""
        version = clause.parameters.get("v", "")
        wanted = (clause.parameters.get("g"), clause.parameters.get("as"))
        if allow and wanted == (_AGGREGATED_GROUP, _AGGREGATED_KIND) and version in _AGGREGATED_VERSIONS:
            return version
    raise not_acceptable(accepted=_OFFERED)
