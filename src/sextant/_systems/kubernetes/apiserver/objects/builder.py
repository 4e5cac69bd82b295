"""Builds registered resources: built-in kinds from the catalogue, custom ones from their CRDs."""

import random
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from functools import cache, lru_cache, partial
from typing import TYPE_CHECKING, Any

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.gvk import GroupVersionKind
from sextant._shared.kube.apimachinery.schema import Schema, compile_schema
from sextant._shared.kube.apimachinery.table import TableColumn
from sextant._shared.kube.kinds import conversion, defaults, printers, schemas, strategies, zerovalues
from sextant._shared.kube.kinds.kinds import Resource, catalog
from sextant._shared.kube.kinds.strategies import Strategy
from sextant._shared.kube.kinds.versions.profile import Quirk
from sextant._systems.kubernetes.apiserver.cache.collection import ResourceStorage, Spawn
from sextant._systems.kubernetes.apiserver.cache.encodings import EncodingBudget
from sextant._systems.kubernetes.apiserver.cache.watchers import WatchTimers
from sextant._systems.kubernetes.apiserver.objects.conversions import Conversions
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource, ResourceRegistry
from sextant._systems.kubernetes.apiserver.objects.verbs import (
    NO_HOOKS,
    CommitObserver,
    Expressions,
    GenericStore,
    KindRules,
    WriteHooks,
)
from sextant._systems.kubernetes.apiserver.persistence.backend import Backend
from sextant._systems.kubernetes.apiserver.persistence.bulk import map_in_slices
from sextant._systems.kubernetes.apiserver.persistence.ciphers import EncryptionConfig
from sextant._systems.kubernetes.apiserver.persistence.encoded import copy
from sextant._systems.kubernetes.apiserver.persistence.encryption import EncryptedBackend
from sextant._systems.kubernetes.apiserver.persistence.keys import resource_prefix
from sextant._systems.kubernetes.apiserver.persistence.measured import MeasuredBackend
from sextant._systems.kubernetes.apiserver.persistence.versionview import Converter, ReadDefaults, VersionView

if TYPE_CHECKING:
    from sextant._shared.kube.kinds.versions.emulation import Emulation

# Events are news, not state: they go after an hour, as upstream's do by default.
EVENT_TTL_SECONDS = 3600
_DEPRECATIONS = {
    GroupVersionKind(
        "", "v1", "Endpoints"
    ): "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice"
}


class ResourceBuilder:
    """Builds the RegisteredResource of each served resource version. All versions of a resource share their storage."""

    def __init__(
        self,
        engine: Backend,
        clock: Clock,
        timers: WatchTimers,
        spawn: Spawn,
        rng: random.Random,
        encryption: EncryptionConfig | None = None,
        event_ttl_seconds: int = EVENT_TTL_SECONDS,
    ) -> None:
        self._event_ttl_seconds = event_ttl_seconds
        self._engine = engine
        self._clock = clock
        self._timers = timers
        self._spawn = spawn
        self._rng = rng
        self._encryption = encryption
        self.encoding_budget = EncodingBudget(clock)
        self.emulation: Emulation | None = None
        self.kinds: dict[bytes, ResourceStorage] = {}
        self.hooks: dict[tuple[str, str], WriteHooks] = {}
        self.commit_observers: list[CommitObserver] = []
        self.commit_wrappers: list[Callable[..., Awaitable[int | None]]] = []
        """Each is given a Commit without a revision and the function that performs it, and returns the revision."""

    def storage(self, group: str, plural: str, storage_version: str, *, built_in: bool) -> ResourceStorage:
        """Return the storage that all versions of a resource share, creating it on first use.

        ``storage_version`` is the apiVersion in which objects are stored. ``built_in`` is False for custom resources,
        whose store keys always include the group.
        """
        prefix = resource_prefix(group, plural, built_in=built_in)
        kind = self.kinds.get(prefix)
        if kind is None:
            ciphers = self._encryption.ciphers_of(group, plural) if self._encryption else []
            backend = MeasuredBackend(self._engine, group, plural, self._clock)
            kind = self.kinds[prefix] = ResourceStorage(
                EncryptedBackend(backend, ciphers) if ciphers else backend,
                prefix,
                storage_version,
                clock=self._clock,
                timers=self._timers,
                spawn=self._spawn,
                ttl_seconds=self._event_ttl_seconds if (group, plural) == ("", "events") else 0,
                budget=self.encoding_budget,
            )
        return kind

    def register_built_in(self, registry: ResourceRegistry) -> None:
        """Register every built-in resource that is persisted in the store."""
        for resource in (*catalog().resources(), *self._removed):
            if resource.persistent:
                registry.add(self.built_in(resource))

    @property
    def quirks(self) -> frozenset[Quirk]:
        return self.emulation.quirks if self.emulation else frozenset()

    @property
    def _removed(self) -> tuple[Resource, ...]:
        return tuple(self.emulation.removed) if self.emulation else ()

    def built_in(self, resource: Resource) -> RegisteredResource:
        home = catalog().storage_of(resource)
        kind = self.storage(home.group, home.plural, home.api_version, built_in=True)
        converter = None if home is resource else _BuiltInConverter(resource, home, self._clock)
        view = VersionView(resource.api_version, converter=converter, clock=self._clock)
        strategy = strategies.for_resource(resource)
        schema: Callable[[], Schema | None] = partial(_built_in_schema, resource.schema)
        hooks = self.hooks.get((resource.group, resource.plural), NO_HOOKS)
        gvk = GroupVersionKind(resource.group, resource.version, resource.kind)
        canonicalize = partial(defaults.canonicalize, gvk)
        deprecation = _DEPRECATIONS.get(gvk, "")
        if self.emulation:
            strategy = self.emulation.strategy(resource)
            schema = partial(self.emulation.schema, resource.schema)
            canonicalize = partial(self.emulation.canonicalize, resource)
            deprecation = self.emulation.removed.get(resource, deprecation)
            if any(feature.undeprecated == resource.kind for feature in self.emulation.features_off):
                deprecation = ""
        zero_object = partial(zerovalues.zero_object, resource.api_version, resource.kind)
        rules = KindRules(
            resource,
            schema,
            strategy,
            hooks=hooks,
            canonicalize=canonicalize,
            zero_object=zero_object,
            quirks=self.quirks,
            conversions=_built_in_conversions(self._removed).get(resource.kind),
        )
        if self.emulation:
            rules = replace(rules, updating=partial(self.emulation.updating, resource.schema))
        return RegisteredResource(
            resource=resource,
            store=GenericStore(rules, kind, view, self._clock, self._rng, self.commit_observers, self.commit_wrappers),
            schema=schema,
            strategy=strategy,
            columns=partial(printers.columns, gvk),
            row=partial(printers.row, gvk),
            defaults=canonicalize,
            deprecation=deprecation,
        )

    def custom(
        self,
        resource: Resource,
        *,
        schema: Callable[[], Schema | None],
        strategy: Strategy,
        columns: Callable[[], Sequence[TableColumn]],
        row: Callable[[JSONObject, float], list[Any]],
        storage_version: str,
        converter: Converter | None = None,
        read_defaults: ReadDefaults | None = None,
        expressions: Expressions | None = None,
        stored_defaults: Callable[[JSONObject], None] | None = None,
        conversions: Conversions | None = None,
    ) -> RegisteredResource:
        """Build the RegisteredResource for one version of a custom resource.

        ``columns`` and ``row`` produce its Table output. Objects are stored in the apiVersion ``storage_version``, and
        ``converter`` converts to and from it. ``stored_defaults`` and ``read_defaults`` are a VersionView's, and
        ``expressions`` evaluates the schema's CEL rules. Call ``drop`` when the CRD changes.
        """
        kind = self.storage(resource.group, resource.plural, storage_version, built_in=False)
        kind.storage_version = storage_version
        view = VersionView(
            resource.api_version,
            converter=converter,
            read_defaults=read_defaults,
            stored_defaults=stored_defaults,
            clock=self._clock,
        )
        rules = KindRules(
            resource,
            schema,
            strategy,
            validate_schema=True,
            expressions=expressions,
            quirks=self.quirks,
            conversions=conversions,
        )
        return RegisteredResource(
            resource=resource,
            store=GenericStore(rules, kind, view, self._clock, self._rng, self.commit_observers, self.commit_wrappers),
            schema=schema,
            strategy=strategy,
            columns=columns,
            row=row,
            defaults=_no_defaults,
            typed=False,
        )

    def begin_history(self, group: str, plural: str, revision: int) -> None:
        """Start a new custom resource's cache at its CRD's revision, so that it skips older store history."""
        if kind := self.kinds.get(resource_prefix(group, plural, built_in=False)):
            kind.cache.first_revision = revision

    def drop(self, group: str, plural: str) -> None:
        """Forget a custom resource's cached state and end its watches; its next registration starts anew."""
        kind = self.kinds.pop(resource_prefix(group, plural, built_in=False), None)
        if kind is not None:
            kind.close()


class _BuiltInConverter:
    """Converts between a served version of a built-in kind and its storage version, applying each one's defaults."""

    is_trivial = False

    def __init__(self, resource: Resource, home: Resource, clock: Clock) -> None:
        self._clock = clock
        self._resource = resource
        self._home = home

    async def to_storage(self, objects: Sequence[JSONObject]) -> list[JSONObject]:
        return [_converted(item, self._home) for item in objects]

    async def from_storage(self, objects: Sequence[JSONObject]) -> list[JSONObject]:
        return await map_in_slices(partial(_converted, target=self._resource), objects, self._clock)


def _converted(obj: JSONObject, target: Resource) -> JSONObject:
    document = copy(conversion.convert(obj, target.api_version))
    defaults.canonicalize(GroupVersionKind(target.group, target.version, target.kind), document)
    return document


@cache
def _built_in_conversions(removed: tuple[Resource, ...]) -> dict[str, Conversions]:
    """Return the conversions of the kinds that have two versions."""
    found = {}
    for resource in (*catalog().resources(), *removed):
        if (home := catalog().storage_of(resource)) is not resource:
            both = {one.api_version: partial(_built_in_schema, one.schema) for one in (resource, home)}
            found[resource.kind] = Conversions(both, partial(_convert_without_defaults, both))
    return found


async def _convert_without_defaults(
    by_version: Mapping[str, Callable[[], Schema | None]], obj: JSONObject, api_version: str
) -> JSONObject:
    if schema := by_version[obj["apiVersion"]]():
        schema.decode(obj)  # an applied object still has its nulls
    return conversion.convert(obj, api_version)


@lru_cache(maxsize=512)
def _built_in_schema(name: str) -> Schema | None:
    # by reference, so that the schema knows its type's name: errors tell it
    return compile_schema({"$ref": f"#/components/schemas/{name}"}, schemas.resolve) if name else None


def _no_defaults(_obj: JSONObject) -> None:
    pass
