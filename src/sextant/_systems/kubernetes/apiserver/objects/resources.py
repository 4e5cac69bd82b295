"""The table of served resources."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.schema import Schema
from sextant._shared.kube.apimachinery.table import TableColumn
from sextant._shared.kube.kinds.kinds import Resource
from sextant._shared.kube.kinds.strategies import Strategy
from sextant._systems.kubernetes.apiserver.objects.verbs import GenericStore


@dataclass(eq=False)
class RegisteredResource:
    """A served (group, version, plural) with its names, strategy and store.

    ``schema`` is compiled lazily, to keep startup fast. ``defaults`` applies a built-in kind's defaults; schema
    defaults are applied by the schema. ``typed`` kinds report type errors and unknown fields as Go structs do and
    accept strategic merge patches; custom resources do neither.
    """

    resource: Resource
    store: GenericStore  # a ResourceStore; the core's own verbs use what it offers beyond that
    schema: Callable[[], Schema | None]
    strategy: Strategy
    columns: Callable[[], Sequence[TableColumn]]
    row: Callable[[JSONObject, float], list[Any]]
    defaults: Callable[[JSONObject], None]
    typed: bool = True
    # What everybody who asks for this version is warned of.
    deprecation: str = ""
    # By apiVersion, the schemas of a custom resource's other versions, if conversion changes only the apiVersion.
    other_schemas: Mapping[str, Callable[[], Schema]] | None = None
    # A custom resource's versions that are not served. The rule of a webhook or policy may still name them.
    unserved_versions: Sequence[RegisteredResource] = ()

    @property
    def key(self) -> tuple[str, str, str]:
        return (self.resource.group, self.resource.version, self.resource.plural)

    @property
    def api_version(self) -> str:
        return f"{self.resource.group}/{self.resource.version}" if self.resource.group else self.resource.version

    @property
    def group_resource(self) -> str:
        group = self.resource.group
        return f"{self.resource.plural}.{group}" if group else self.resource.plural


@dataclass(frozen=True, slots=True)
class RegistryEvent:
    """A resource was ADDED to or REMOVED from the registry. A replacement sends only ADDED."""

    type: str
    registered: RegisteredResource


class ResourceRegistry:
    """The registry of served API resources.

    Discovery, OpenAPI and the handlers read it; CRDs add and remove entries at run time.
    """

    def __init__(self) -> None:
        self._resources: dict[tuple[str, str, str], RegisteredResource] = {}
        self._any: dict[tuple[str, str], RegisteredResource] = {}
        self._callbacks: list[Callable[[RegistryEvent], None]] = []

    def add(self, registered: RegisteredResource) -> None:
        """Serve a resource, in place of an earlier one of the same group, version and plural."""
        self._resources[registered.key] = registered
        self._any.clear()
        self._notify(RegistryEvent("ADDED", registered))

    def remove(self, group: str, version: str, plural: str) -> None:
        """Stop serving a resource; removing an unknown one does nothing."""
        removed = self._resources.pop((group, version, plural), None)
        self._any.clear()
        if removed is not None:
            self._notify(RegistryEvent("REMOVED", removed))

    def lookup(self, group: str, version: str, plural: str) -> RegisteredResource | None:
        return self._resources.get((group, version, plural))

    def by_kind(self, group: str, version: str, kind: str) -> RegisteredResource | None:
        """Return the resource that serves a group, version and kind, or None if there is none."""
        return next(
            (
                registered
                for registered in self._resources.values()
                if (registered.resource.group, registered.resource.version, registered.resource.kind)
                == (group, version, kind)
            ),
            None,
        )

    def any_version(self, group: str, plural: str) -> RegisteredResource | None:
        """Return the first served version of a resource, or None. For internal readers that can use any version."""
        if not self._any:
            for key, registered in reversed(self._resources.items()):
                self._any[key[0], key[2]] = registered
        return self._any.get((group, plural))

    def store_of(self, group: str, plural: str) -> GenericStore:
        """The store of a built-in resource."""
        registered = self.any_version(group, plural)
        assert registered is not None, f"the catalogue always has {plural}"
        return registered.store

    def all(self) -> list[RegisteredResource]:
        return list(self._resources.values())

    def subscribe(self, callback: Callable[[RegistryEvent], None]) -> None:
        """Register a callback for every resource that is added or removed from now on."""
        self._callbacks.append(callback)

    def _notify(self, event: RegistryEvent) -> None:
        for callback in self._callbacks:
            callback(event)
