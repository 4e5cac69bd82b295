"""The currently served resources, stored and virtual, in discovery order."""

import base64
import hashlib
from collections.abc import Iterable
from dataclasses import dataclass, replace

from sextant._shared.kube.apimachinery.gvk import format_api_version, version_priority_key
from sextant._shared.kube.kinds.kinds import Resource, Subresource, catalog
from sextant._systems.kubernetes.apiserver.objects.resources import RegistryEvent, ResourceRegistry
from sextant._systems.kubernetes.apiserver.request.delegates import Delegate
from sextant._systems.kubernetes.apiserver.request.priorities import local_priorities
from sextant._systems.kubernetes.apiserver.request.routes import Routes


@dataclass(frozen=True, slots=True)
class ServedVersion:
    group: str
    version: str
    resources: tuple[Resource, ...]
    delegate: Delegate | None = None

    @property
    def priorities(self) -> tuple[int, int]:
        """Return the group's and the version's priority. Discovery lists the highest first."""
        if self.delegate is None:
            return local_priorities(self.group)
        return self.delegate.group_priority, self.delegate.version_priority

    @property
    def api_version(self) -> str:
        return format_api_version(self.group, self.version)


@dataclass(frozen=True, slots=True)
class ServedGroup:
    """A group with its versions, the preferred one first."""

    name: str
    versions: tuple[ServedVersion, ...]


class ServedResources:
    """A cached view of the served API groups and resources, for discovery.

    It is rebuilt when the registry changes; ``generation`` counts the changes.
    """

    def __init__(self, registry: ResourceRegistry, routes: Routes) -> None:
        self._registry = registry
        self._routes = routes
        self._groups: tuple[ServedGroup, ...] = ()
        self._changes, self._made_at = 0, -1
        registry.subscribe(self._changed)

    def _changed(self, _event: RegistryEvent) -> None:
        self._changes += 1

    @property
    def generation(self) -> int:
        return self._changes + self._routes.delegates.generation

    def groups(self) -> tuple[ServedGroup, ...]:
        """All groups: by priority, then by name."""
        if self._made_at != self.generation:
            self._groups = _grouped(self._resources(), self._routes.delegates.all())
            self._made_at = self.generation
        return self._groups

    def group(self, name: str) -> ServedGroup | None:
        return next((group for group in self.groups() if group.name == name), None)

    def version(self, group: str, version: str) -> ServedVersion | None:
        found = self.group(group)
        return next((entry for entry in found.versions if entry.version == version), None) if found else None

    def subresources(self, resource: Resource) -> list[Subresource]:
        """The subresources of ``resource``."""
        return sorted(resource.subresources, key=lambda entry: entry.name)

    def storage_version_hash(self, resource: Resource) -> str:
        """Return discovery's storageVersionHash, or "" for a resource that is not stored."""
        if not resource.persistent:
            return ""
        stored = _storage_resource(self._registry, resource)
        path = f"{stored.group}/{stored.version}/{stored.kind}"
        return base64.b64encode(hashlib.sha256(path.encode()).digest()[:8]).decode()

    def _resources(self) -> Iterable[Resource]:
        found = {entry.key: entry.resource for entry in self._registry.all()}
        for resource in catalog().resources():
            if (resource.group, resource.plural) in self._routes.resources:
                found.setdefault((resource.group, resource.version, resource.plural), resource)
        return _without(found.values(), self._routes.unserved) if self._routes.unserved else found.values()


def _without(resources: Iterable[Resource], unserved: frozenset[str]) -> Iterable[Resource]:
    for resource in resources:
        path = f"{resource.group}/{resource.version}/{resource.plural}"
        if path not in unserved:
            served = tuple(entry for entry in resource.subresources if f"{path}/{entry.name}" not in unserved)
            yield replace(resource, subresources=served)


def _storage_resource(registry: ResourceRegistry, resource: Resource) -> Resource:
    built_in = catalog().by_gvr(resource.group, resource.version, resource.plural)
    if built_in is not None:
        return catalog().storage_of(built_in)
    for entry in registry.all():
        other = entry.resource
        if (other.group, other.plural) == (resource.group, resource.plural) and other.storage:
            return other
    return resource


def _grouped(resources: Iterable[Resource], delegates: Iterable[Delegate]) -> tuple[ServedGroup, ...]:
    local: dict[tuple[str, str], list[Resource]] = {}
    for resource in sorted(resources, key=lambda resource: resource.plural):
        local.setdefault((resource.group, resource.version), []).append(resource)
    versions = {key: ServedVersion(*key, tuple(found)) for key, found in local.items()}
    versions |= {
        (delegate.group, delegate.version): ServedVersion(delegate.group, delegate.version, (), delegate)
        for delegate in delegates
    }
    groups: dict[str, list[ServedVersion]] = {}
    for one in sorted(versions.values(), key=lambda one: (-one.priorities[1], version_priority_key(one.version))):
        groups.setdefault(one.group, []).append(one)
    names = sorted(groups, key=lambda name: (-max(version.priorities[0] for version in groups[name]), name))
    return tuple(ServedGroup(name, tuple(groups[name])) for name in names)
