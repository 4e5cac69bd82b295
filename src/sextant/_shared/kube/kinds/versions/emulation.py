"""The schemas, defaults and strategies of one profile.

A field can be missing in two ways, as upstream. One that the version lacks is *absent*: it is not in the schema, so a
request that has it is warned or refused. One whose gate is off is in the schema, and a write drops it in silence unless
the stored object uses it. Neither gets a default.

A newer server may have stored an absent field. While that object is updated, the field counts as present: see
``Emulation.updating``.
"""

import re
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache, lru_cache, partial
from typing import Any

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.apimachinery.gvk import GroupVersionKind
from sextant._shared.kube.apimachinery.schema import Schema, compile_schema
from sextant._shared.kube.kinds import defaults, schemas, strategies
from sextant._shared.kube.kinds.kinds import Resource, catalog
from sextant._shared.kube.kinds.strategies import Strategy
from sextant._shared.kube.kinds.versions import history
from sextant._shared.kube.kinds.versions.gates import Check, WhenOff, features_off, unmet_gates
from sextant._shared.kube.kinds.versions.profile import ApiProfile, Quirk
from sextant._shared.kube.kinds.versions.release import NEWEST
from sextant._shared.kube.kinds.versions.removed import removed_resources
from sextant._shared.kube.kinds.versions.runtime_config import disabled_resources, resource_path, unmet_entries

type _Field = tuple[str, str]
"""A struct's name and one of its fields."""
_IN_USE: ContextVar[frozenset[_Field]] = ContextVar("absent_fields_in_use", default=frozenset())
"""The absent fields that the object being updated has in the store."""


class Emulation:
    """How a profile differs from the default one. ``notices`` tell the user what of it cannot be done."""

    def __init__(self, profile: ApiProfile) -> None:
        self.features_off = features_off(profile)
        self.quirks: frozenset[Quirk] = frozenset(quirk for feature in self.features_off for quirk in feature.quirks)
        schema_version = NEWEST if profile.rules_only else profile.version
        absent = history.absent_resources(schema_version) | self._gated_resources()
        self.unserved = frozenset(absent | disabled_resources(profile))
        """Each ``group/version/plural`` and ``group/version/plural/subresource`` that is not served."""
        self.removed = removed_resources(profile.version)
        """The resources to serve besides the catalogue's, with their deprecation warnings."""
        self.notices = (*unmet_gates(profile), *unmet_entries(profile, absent))
        self._absent: dict[str, set[str]] = {}  # by definition
        self._resets: dict[str, dict[str, str | None]] = {}  # by struct; None drops the field
        self._checks: dict[str, list[tuple[WhenOff, Check]]] = {}
        self._pod_pruners = [feature.prune_pod for feature in self.features_off if feature.prune_pod]
        self._undefaulted = [name.split(".") for feature in self.features_off for name in feature.undefaulted.split()]
        self._compiled = lru_cache(maxsize=256)(self._compile)
        for name in history.absent_fields(schema_version):
            definition, _, member = name.rpartition(".")
            self._absent.setdefault(definition, set()).add(member)
        for feature in self.features_off:
            for name, value in {**dict.fromkeys(feature.drops.split()), **feature.resets}.items():
                struct, member = name.split(".")
                self._resets.setdefault(struct, {})[member] = value
            for struct, check in feature.checks.items():
                self._checks.setdefault(struct, []).append((feature, check))

    def schema(self, name: str) -> Schema:
        return self._compiled(name, _IN_USE.get())

    @contextmanager
    def updating(self, definition: str, stored: JSONObject) -> Iterator[None]:
        """Within this context, schemas, defaults and strategies keep the absent fields that ``stored`` uses."""
        in_use = frozenset(
            (name, member)
            for name, struct, _ in (_structs(definition, stored) if self._absent else ())
            for member in self._absent.get(name, ())
            if struct.get(member) is not None
        )
        token = _IN_USE.set(in_use)
        try:
            yield
        finally:
            _IN_USE.reset(token)

    def without_absent(self, name: str, definition: JSONObject, kept: Collection[_Field] = ()) -> JSONObject:
        """Return the OpenAPI definition ``name`` without the fields that the version lacks, except the ``kept``."""
        absent = {member for member in self._absent.get(name, ()) if (name, member) not in kept}
        if not absent:
            return definition
        properties = {key: value for key, value in definition["properties"].items() if key not in absent}
        return definition | {"properties": properties}

    def canonicalize(self, resource: Resource, obj: JSONObject) -> None:
        """Apply zero values and defaults, except those of missing fields."""
        given = self.gated_fields(resource.schema, obj)
        unset = [
            (struct, member)
            for owner, member in self._undefaulted
            for name, struct, _ in _structs(resource.schema, obj)
            if _go_name(name) == owner and not struct.get(member)
        ]
        defaults.canonicalize(GroupVersionKind(resource.group, resource.version, resource.kind), obj)
        for struct, member in unset:
            struct.pop(member, None)
        self.drop_fields(resource.schema, obj, given)

    def strategy(self, resource: Resource) -> Strategy:
        mixins = [feature.mixins[resource.kind] for feature in self.features_off if resource.kind in feature.mixins]
        newest = type(strategies.for_resource(resource))
        tolerated = [
            re.compile(pattern)
            for feature in self.features_off
            for kind, pattern in feature.tolerates.items()
            if kind in ("*", resource.kind)
        ]
        settings = {"emulation": self, "tolerated": tolerated}
        older: type[Strategy] = type(newest.__name__, (_GatedStrategy, *mixins, newest), settings)
        return older(namespaced=resource.namespaced, has_status=resource.has_status, schema=resource.schema)

    def gated_fields(self, definition: str, obj: JSONObject) -> set[_Field]:
        """Return the fields that ``obj`` uses although their gates are off."""
        if not self._resets:
            return set()
        return {
            (name, member)
            for name, struct, _ in _structs(definition, obj)
            for member, reset in self._resets.get(_go_name(name), {}).items()
            if struct.get(member) not in (None, reset)
        }

    def drop_fields(self, definition: str, obj: JSONObject, kept: Collection[_Field] = ()) -> None:
        """Remove from ``obj`` the absent fields that are not in use, and the gated ones that are not ``kept``."""
        if not (self._absent or self._resets):
            return
        for name, struct, _ in _structs(definition, obj):
            for member in self._absent.get(name, ()):
                if member in struct and (name, member) not in _IN_USE.get():
                    del struct[member]
            for member, reset in self._resets.get(_go_name(name), {}).items():
                if member not in struct or (name, member) in kept:
                    continue
                if reset is None:
                    del struct[member]
                else:
                    struct[member] = reset

    def prune_pods(self, definition: str, new: JSONObject, old: JSONObject) -> None:
        """Prune the pod spec in ``new`` of each gated feature that the one in ``old`` does not use."""
        if not self._pod_pruners:
            return
        spec, stored = _pod_spec(definition, new), _pod_spec(definition, old)
        for prune in self._pod_pruners:
            pruned = orjson.loads(orjson.dumps(stored))
            prune(pruned)
            if pruned == stored:
                prune(spec)

    def with_older_errors(
        self, definition: str, new: JSONObject, old: JSONObject, errors: list[FieldError]
    ) -> list[FieldError]:
        """Add the errors of the stricter rules. They replace the ``errors`` of the same fields."""
        found = self._failed_checks(definition, new)
        stored = self._failed_checks(definition, old) if found else []
        for feature in self.features_off if stored else ():
            if feature.waived_if and feature.waived_if(_errors_of(feature, found), _errors_of(feature, stored)):
                found = [(source, error) for source, error in found if source is not feature]
        older = [error for _, error in found]
        replaced = {error.field for error in older}
        return older + [error for error in errors if error.field not in replaced]

    def _failed_checks(self, definition: str, obj: JSONObject) -> list[tuple[WhenOff, FieldError]]:
        return [
            (feature, error)
            for name, struct, path in _structs(definition, obj)
            for feature, check in self._checks.get(_go_name(name), ())
            for error in check(struct, Path(path))
        ]

    def _compile(self, name: str, kept: frozenset[_Field]) -> Schema:
        return compile_schema({"$ref": schemas.REF_PREFIX + name}, partial(self._resolve, kept))

    def _resolve(self, kept: frozenset[_Field], ref: str) -> JSONObject:
        return self.without_absent(schemas.name_of(ref), schemas.resolve(ref), kept)

    def _gated_resources(self) -> set[str]:
        names = [name.partition("/") for feature in self.features_off for name in feature.unserved.split()]
        return {
            resource_path(resource) + slash + subresource
            for resource in catalog().resources()
            for plural, slash, subresource in names
            if plural == resource.plural
        }


@lru_cache(maxsize=16)
def emulation_of(profile: ApiProfile) -> Emulation:
    return Emulation(profile)


class _GatedStrategy(Strategy):
    """Drops fields and applies the older rules, around the strategy of any kind."""

    emulation: Emulation
    tolerated: list[re.Pattern[str]]

    def prepare_create(self, obj: JSONObject) -> None:
        self.emulation.drop_fields(self.schema, obj)
        self.emulation.prune_pods(self.schema, obj, {})
        super().prepare_create(obj)
        self.emulation.drop_fields(self.schema, obj)  # those that the server has set

    def prepare_update(self, new: JSONObject, old: JSONObject) -> None:
        self.emulation.drop_fields(self.schema, new, self.emulation.gated_fields(self.schema, old))
        self.emulation.prune_pods(self.schema, new, old)
        super().prepare_update(new, old)

    def prepare_status_update(self, new: JSONObject, old: JSONObject) -> None:
        self.emulation.drop_fields(self.schema, new, self.emulation.gated_fields(self.schema, old))
        super().prepare_status_update(new, old)

    def validate(self, obj: JSONObject) -> list[FieldError]:
        return self._older_errors(obj, {}, super().validate(obj))

    def validate_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        return self._older_errors(new, old, super().validate_update(new, old))

    def validate_ephemeral_containers(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        return self._older_errors(new, old, super().validate_ephemeral_containers(new, old))

    def validate_status_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        return self._not_tolerated(super().validate_status_update(new, old))

    def validate_resize(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        return self._not_tolerated(super().validate_resize(new, old))

    def warnings(self, obj: JSONObject) -> list[str]:
        return self._not_tolerated(super().warnings(obj))

    def warnings_on_update(self, new: JSONObject, old: JSONObject) -> list[str]:
        return self._not_tolerated(super().warnings_on_update(new, old))

    def _older_errors(self, new: JSONObject, old: JSONObject, errors: list[FieldError]) -> list[FieldError]:
        return self._not_tolerated(self.emulation.with_older_errors(self.schema, new, old, errors))

    def _not_tolerated[Finding: (FieldError, str)](self, findings: list[Finding]) -> list[Finding]:
        return [finding for finding in findings if not any(pattern.match(str(finding)) for pattern in self.tolerated)]


def _errors_of(feature: WhenOff, failures: list[tuple[WhenOff, FieldError]]) -> list[FieldError]:
    return [error for source, error in failures if source is feature]


def _pod_spec(definition: str, obj: JSONObject) -> JSONObject:
    return next((struct for name, struct, _ in _structs(definition, obj) if _go_name(name) == "PodSpec"), {})


def _structs(definition: str, value: Any, path: str = "") -> Iterator[tuple[str, JSONObject, str]]:
    """Yield each struct in ``value`` with its definition and path. The caller may remove fields of the current one."""
    if isinstance(value, list):
        for index, item in enumerate(value):
            yield from _structs(definition, item, f"{path}[{index}]")
    elif isinstance(value, dict):
        yield definition, value, path
        for member, target, is_map in _references(definition):
            if (child := value.get(member)) is None:
                continue
            where = f"{path}.{member}" if path else member
            if is_map:
                for key, item in child.items():
                    yield from _structs(target, item, f"{where}[{key}]")
            else:
                yield from _structs(target, child, where)


@cache
def _references(definition: str) -> list[tuple[str, str, bool]]:
    """Return the fields that hold structs: the name, the struct's definition, and whether the field is a map."""
    found = []
    for member, node in schemas.published(definition).get("properties", {}).items():
        ref = (node.get("items") or node.get("additionalProperties") or node).get("$ref")
        if ref and not ref.endswith((".JSONSchemaProps", ".ObjectMeta")):  # large, and the same in all versions
            found.append((member, schemas.name_of(ref), "additionalProperties" in node))
    return found


def _go_name(definition: str) -> str:
    return definition.rpartition(".")[2]
