"""Group versions that are delegated to extension API servers instead of the registry."""

from dataclasses import dataclass

import msgspec

from sextant._systems.kubernetes.apiserver.request.context import ApiHandler


class ListedResource(msgspec.Struct, rename="camel", frozen=True):
    """A row of an APIResourceList. A subresource's ``name`` is ``plural/subresource``."""

    name: str
    kind: str = ""
    namespaced: bool = False
    singular_name: str = ""
    group: str = ""
    version: str = ""
    verbs: tuple[str, ...] | None = None
    short_names: tuple[str, ...] | None = None
    categories: tuple[str, ...] | None = None


@dataclass(frozen=True, slots=True)
class Delegate:
    """An API group version that is served outside the registry, as by an extension API server.

    ``handle`` receives every authorized request under /apis/GROUP/VERSION. ``resources`` is None while they are
    unknown, which discovery shows as stale. The OpenAPI documents are JSON, or empty.
    """

    group: str
    version: str
    handle: ApiHandler
    resources: tuple[ListedResource, ...] | None = None
    group_priority: int = 100
    version_priority: int = 100
    openapi_v2: bytes = b""
    openapi_v3: bytes = b""


class Delegates:
    """The table of API group versions that are served outside the registry, as by extension API servers.

    An entry registered with ``put`` (for an APIService) overrides a mounted one (an extension in this process).
    ``generation`` increases with every change.
    """

    def __init__(self) -> None:
        self._delegates: dict[tuple[str, str], Delegate] = {}
        self._mounted: dict[tuple[str, str], Delegate] = {}
        self.generation = 0

    def mount(self, delegate: Delegate) -> None:
        self._mounted[delegate.group, delegate.version] = delegate
        self.generation += 1

    def unmount(self, group: str, version: str) -> None:
        self._mounted.pop((group, version), None)
        self.generation += 1

    def put(self, delegate: Delegate) -> None:
        if self.get(delegate.group, delegate.version) != delegate:
            self._delegates[delegate.group, delegate.version] = delegate
            self.generation += 1

    def remove(self, group: str, version: str) -> None:
        if self._delegates.pop((group, version), None) is not None:
            self.generation += 1

    def get(self, group: str, version: str) -> Delegate | None:
        return self._delegates.get((group, version)) or self._mounted.get((group, version))

    def all(self) -> list[Delegate]:
        """Return the delegated group versions for discovery.

        If an APIService registered any version of a group, the versions of that group mounted in-process are omitted.
        """
        taken = {group for group, _ in self._delegates}
        return [
            *(delegate for delegate in self._mounted.values() if delegate.group not in taken),
            *self._delegates.values(),
        ]

    def for_path(self, path: str) -> Delegate | None:
        if not path.startswith("/apis/"):
            return None
        parts = path.split("/", 4)
        return self.get(parts[2], parts[3]) if len(parts) > 3 else None
