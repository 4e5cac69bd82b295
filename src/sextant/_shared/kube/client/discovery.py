"""Cached API discovery (aggregated, with a legacy fallback) and the REST mapper.

Upstream counterpart: client-go ``discovery`` and ``restmapper``.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import orjson

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient

if TYPE_CHECKING:
    from sextant._shared.kube.apimachinery import status
else:
    status = DeferredModule("sextant._shared.kube.apimachinery.status")

_AGGREGATED = (
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,"
    "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,"
    "application/json"
)


class UnknownResourceError(SextantError):
    """The API server has no resource of this name. The error message matches kubectl's."""


@dataclass(frozen=True, slots=True)
class APIResource:
    """A resource as discovery describes it."""

    type: ResourceType
    singular: str = ""
    short_names: tuple[str, ...] = ()
    categories: tuple[str, ...] = ()
    verbs: frozenset[str] = frozenset()
    subresources: tuple[str, ...] = ()


@dataclass(slots=True)
class RESTMapper:
    """Maps names and kinds to resources. Groups and versions are tried in the server's order of preference."""

    resources: list[APIResource] = field(default_factory=list)
    # Groups whose resources could not be read: what is missing here may exist all the same.
    failed_groups: dict[str, str] = field(default_factory=dict)

    def __iter__(self) -> Iterator[APIResource]:
        return iter(self.resources)

    def preferred(self) -> list[APIResource]:
        """Return each API resource once, in the most preferred version that serves it."""
        seen: dict[tuple[str, str], APIResource] = {}
        for resource in self.resources:
            seen.setdefault((resource.type.group, resource.type.plural), resource)
        return list(seen.values())

    def for_kind(self, api_version: str, kind: str) -> APIResource:
        """Find the resource of an object's apiVersion and kind.

        Raises:
            UnknownResourceError: the server has none.

        """
        for resource in self.resources:
            if resource.type.kind == kind and resource.type.api_version == api_version:
                return resource
        raise UnknownResourceError(f'no matches for kind "{kind}" in version "{api_version}"')

    def find(self, text: str) -> APIResource:
        """Find a resource by its plural, singular, kind or short name, optionally qualified by group and version.

        ``deploy``, ``Deployment``, ``deployments.apps`` and ``deployments.v1.apps`` are the same.

        Raises:
            UnknownResourceError: nothing matches.

        """
        name, _, suffix = text.lower().partition(".")
        matching = [resource for resource in self.resources if _fits_suffix(resource.type, suffix)]
        for names in (_exact_names, _short_names):
            for resource in matching:
                if name in names(resource):
                    return resource
        raise UnknownResourceError(f'the server doesn\'t have a resource type "{text}"')

    def in_category(self, category: str) -> list[APIResource]:
        return [resource for resource in self.preferred() if category in resource.categories]


class Discovery:
    """A cached discovery client. It fetches the server's API resources once, and again after ``invalidate``."""

    def __init__(self, client: RestClient) -> None:
        self._client = client
        self._mapper: RESTMapper | None = None

    def invalidate(self) -> None:
        self._mapper = None

    async def mapper(self) -> RESTMapper:
        if self._mapper is None:
            self._mapper = await self._read()
        return self._mapper

    async def resource_for(self, text: str) -> APIResource:
        """Find a resource by a user-typed name, refreshing discovery once if it is unknown."""
        try:
            return (await self.mapper()).find(text)
        except UnknownResourceError:
            self.invalidate()
            return (await self.mapper()).find(text)

    async def resource_of(self, obj: JSONObject) -> APIResource:
        """Find a resource by an object's apiVersion and kind, refreshing discovery once if it is unknown."""
        api_version, kind = obj.get("apiVersion", ""), obj.get("kind", "")
        try:
            return (await self.mapper()).for_kind(api_version, kind)
        except UnknownResourceError:
            self.invalidate()
            return (await self.mapper()).for_kind(api_version, kind)

    async def _read(self) -> RESTMapper:
        mapper = RESTMapper()
        for root in ("/api", "/apis"):
            response = await self._client.request("GET", root, accept=_AGGREGATED)
            document = orjson.loads(response.body)
            if document.get("kind") == "APIGroupDiscoveryList":
                _read_aggregated(document, mapper)
            else:
                await self._read_legacy(root, document, mapper)
        return mapper

    async def _read_legacy(self, root: str, document: JSONObject, mapper: RESTMapper) -> None:
        """Add the resources from legacy (unaggregated) discovery to ``mapper``, with one request per group version.

        ``root`` is ``/api`` or ``/apis``, and ``document`` is the server's response for that path.
        """
        if root == "/api":
            versions = [("", version) for version in document.get("versions") or ()]
        else:
            versions = [
                (group["name"], version["version"])
                for group in document.get("groups") or ()
                for version in group.get("versions") or ()
            ]
        for group, version in versions:
            path = f"{root}/{group}/{version}" if group else f"{root}/{version}"
            try:
                listed = await self._client.call("GET", path)
            except status.StatusError as exc:
                mapper.failed_groups[f"{group}/{version}"] = str(exc)
            else:
                mapper.resources += _legacy_resources(group, version, listed.get("resources") or ())


def _read_aggregated(document: JSONObject, mapper: RESTMapper) -> None:
    for item in document.get("items") or ():
        group = (item.get("metadata") or {}).get("name", "")
        for version in item.get("versions") or ():
            if version.get("freshness") == "Stale":
                mapper.failed_groups[f"{group}/{version['version']}"] = "stale GroupVersion discovery"
            for entry in version.get("resources") or ():
                if resource := _aggregated_resource(group, version["version"], entry):
                    mapper.resources.append(resource)


def _aggregated_resource(group: str, version: str, entry: JSONObject) -> APIResource | None:
    kind = (entry.get("responseKind") or {}).get("kind", "")
    if not kind:
        return None
    return APIResource(
        ResourceType(group, version, entry["resource"], kind, entry.get("scope") == "Namespaced"),
        entry.get("singularResource", ""),
        tuple(entry.get("shortNames") or ()),
        tuple(entry.get("categories") or ()),
        frozenset(entry.get("verbs") or ()),
        tuple(sub["subresource"] for sub in entry.get("subresources") or ()),
    )


def _legacy_resources(group: str, version: str, entries: Iterable[JSONObject]) -> list[APIResource]:
    subresources: dict[str, list[str]] = {}
    for entry in entries:
        parent, _, sub = entry["name"].partition("/")
        if sub:
            subresources.setdefault(parent, []).append(sub)
    return [
        APIResource(
            ResourceType(group, version, entry["name"], entry["kind"], bool(entry["namespaced"])),
            entry.get("singularName", ""),
            tuple(entry.get("shortNames") or ()),
            tuple(entry.get("categories") or ()),
            frozenset(entry.get("verbs") or ()),
            tuple(subresources.get(entry["name"], ())),
        )
        for entry in entries
        if "/" not in entry["name"]
    ]


def _fits_suffix(resource: ResourceType, suffix: str) -> bool:
    """Whether the qualifier after a resource name, as in ``deployments.v1.apps``, matches a resource.

    It may be empty, a prefix of the group, or the version followed by such a prefix.
    """
    if not suffix:
        return True
    first, _, rest = suffix.partition(".")
    return resource.group.startswith(suffix) or (resource.version == first and resource.group.startswith(rest))


def _exact_names(resource: APIResource) -> set[str]:
    return {resource.type.plural, resource.singular, resource.type.kind.lower()}


def _short_names(resource: APIResource) -> set[str]:
    return set(resource.short_names)


async def is_served(client: RestClient, resource: ResourceType) -> bool:
    """Whether a resource is served. For a disabled one, kube-apiserver may respond Forbidden."""
    try:
        await client.list(resource, limit=1)
    except status.StatusError as error:
        if error.code not in (403, 404):
            raise
        return False
    return True
