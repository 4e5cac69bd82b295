"""The push context, ``World``: the configuration objects, and the cache of what is derived from them for proxies."""

from collections.abc import Callable, Iterator, Sequence
from operator import attrgetter
from typing import Final

from sextant._systems.mesh.model.config import Config, is_exported
from sextant._systems.mesh.model.graph import Graph, derived
from sextant._systems.mesh.model.settings import MeshSettings

SERVICE_NAME: Final = "kubernetes.io/service-name"
SCOPE: Final = ("selector", "targetRef", "targetRefs")
"""The fields that narrow a policy to some workloads."""
type Key = tuple[str, str, str]


class World(Graph):
    """The mesh's configuration store, by kind, namespace and name. Lookups are recorded as dependencies."""

    def __init__(self, settings: MeshSettings | None = None, domain: str = "cluster.local") -> None:
        super().__init__()
        self.domain = domain
        self.base_settings = self._settings = settings or MeshSettings()
        self.rejected: dict[Key, tuple[Config, Sequence[str]]] = {}
        """Objects whose newest version is invalid, with the reasons. Their last valid version stays in force."""
        self.stand_ins: set[Key] = set()
        """The rejected objects that have no valid version, and are replaced by a fail-closed default."""
        self.listeners: list[Callable[[Config], None]] = []
        """Callbacks that get each object that is stored or removed."""
        self._objects: dict[Key, Config] = {}
        self._shelves: dict[tuple[str, str], dict[Key, Config]] = {}

    @property
    def settings(self) -> MeshSettings:
        self.read("settings")
        return self._settings

    def configure(self, settings: MeshSettings) -> None:
        if settings != self._settings:
            self._settings = settings
            self.touch("settings")

    def get(self, kind: str, namespace: str, name: str) -> Config | None:
        self.read(kind, namespace, name)
        return self._objects.get((kind, namespace, name))

    def peek(self, kind: str, namespace: str, name: str) -> Config | None:
        """Return an object, or None, without recording it as a dependency of the value being computed."""
        return self._objects.get((kind, namespace, name))

    def is_widened(self, config: Config) -> bool:
        """Whether an object stands in, for its whole namespace, for one whose selector or targets are malformed."""
        self.read(*config.key)
        if config.key not in self.stand_ins or (rejection := self.rejected.get(config.key)) is None:
            return False
        return any(rejection[0].spec.get(key) for key in SCOPE) and not any(key in config.spec for key in SCOPE)

    def all(self, kind: str, index: str = "") -> Sequence[Config]:
        """Return the objects of a kind, oldest first.

        ``index`` narrows them to a namespace, to ``host:NAME`` or ``alias:TARGET``, for pods to ``node:NAME``, or for
        endpoint slices to ``NAMESPACE/SERVICE``.
        """
        return self._sorted(kind, index)

    @derived
    def _sorted(self, kind: str, index: str) -> Sequence[Config]:
        self.read(kind, index)
        return sorted(self._shelves.get((kind, index), {}).values(), key=attrgetter("seniority"))

    def put(self, config: Config) -> None:
        if config.key in self.stand_ins:
            self.stand_ins.remove(config.key)
            self.touch(*config.key)  # an object may equal its stand-in, but is not widened
        if self._objects.get(config.key) == config:
            return
        self.remove(config.key)
        self._objects[config.key] = config
        self.touch(*config.key)
        for index in set(self._indexes(config)):
            self._shelves.setdefault((config.kind, index), {})[config.key] = config
            self.touch(config.kind, index)
        for listener in self.listeners:
            listener(config)

    def remove(self, key: Key) -> None:
        self.stand_ins.discard(key)
        if (config := self._objects.pop(key, None)) is None:
            return
        self.touch(*key)
        for index in set(self._indexes(config)):
            del self._shelves[config.kind, index][key]
            if not self._shelves[config.kind, index]:
                del self._shelves[config.kind, index]
            self.touch(config.kind, index)
        for listener in self.listeners:
            listener(config)

    def copy(self, *kinds: str) -> World:
        """Return a copy with the same objects, or only those of ``kinds``, and no cached derived values."""
        other = World(self.base_settings, self.domain)
        other.configure(self._settings)
        other.rejected.update(self.rejected)
        for shelf in [self._shelves.get((kind, ""), {}) for kind in kinds] or [self._objects]:
            for config in shelf.values():
                other.put(config)
        other.stand_ins.update(self.stand_ins)
        return other

    def hostname(self, host: str, namespace: str) -> str:
        """Expand a short host name to a fully qualified one, relative to ``namespace``."""
        return (host if "." in host or host == "*" else f"{host}.{namespace}.svc.{self.domain}").lower()

    def export_to(self, config: Config) -> Sequence[str]:
        """Return the effective ``exportTo`` of a VirtualService or DestinationRule, with mesh defaults applied."""
        settings, is_rule = self.settings, config.kind == "DestinationRule"
        default = settings.default_destination_rule_export_to if is_rule else settings.default_virtual_service_export_to
        return (".",) if config.selector else config.spec.get("exportTo") or default or ("*",)

    def is_visible(self, config: Config, namespace: str) -> bool:
        return is_exported(self.export_to(config), config.namespace, namespace)

    def _indexes(self, config: Config) -> Iterator[str]:
        yield from ("", config.namespace)
        match config.kind:
            case "EndpointSlice":
                yield f"{config.namespace}/{config.labels.get(SERVICE_NAME)}"
            case "Pod" if config.spec.get("nodeName"):
                yield f"node:{config.spec['nodeName']}"
            case "Service":
                yield f"host:{self.hostname(config.name, config.namespace)}"
                if config.external_name:
                    yield f"alias:{config.external_name}"
            case "ServiceEntry":
                yield from (f"host:{host.lower()}" for host in config.spec["hosts"])
            case "VirtualService":
                yield from (f"host:{self.hostname(host, config.namespace)}" for host in config.spec.get("hosts", ()))
            case "DestinationRule":
                yield f"host:{self.hostname(config.spec['host'], config.namespace)}"
