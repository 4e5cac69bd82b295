"""Catalogue of the resources that the newest Kubernetes API server serves by default.

It holds stable versions only (beta versions are off by default) and is built on first use, in a few ms. Custom
resources are registered by the API server, with the same `Resource` type.
"""

from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import orjson

from sextant._shared.kube.kinds import traits


@dataclass(frozen=True, slots=True)
class Subresource:
    """A subresource such as `deployments/scale`. Its kind may belong to another API group."""

    name: str
    group: str
    version: str
    kind: str
    verbs: tuple[str, ...]
    schema: str = ""  # empty for connections (exec, proxy, ...)


@dataclass(frozen=True, slots=True)
class Resource:
    """An API resource, identified by group, version and plural name."""

    group: str
    version: str
    kind: str
    plural: str
    singular: str
    short_names: tuple[str, ...]
    namespaced: bool
    categories: tuple[str, ...]
    verbs: tuple[str, ...]
    subresources: tuple[Subresource, ...]
    schema: str
    storage: bool  # False: kept as another resource, see Catalog.storage_of
    field_selectors: tuple[str, ...]
    allow_create_on_update: bool
    allow_unconditional_update: bool
    has_status: bool
    list_kind: str

    @property
    def api_version(self) -> str:
        return f"{self.group}/{self.version}" if self.group else self.version

    @property
    def persistent(self) -> bool:
        """Whether objects of this resource are stored. False for create-only resources such as reviews and bindings."""
        return "create" in self.verbs and "get" in self.verbs

    def subresource(self, name: str) -> Subresource | None:
        return next((sub for sub in self.subresources if sub.name == name), None)


@dataclass(frozen=True, slots=True)
class Group:
    """One API group with its versions, preferred first."""

    name: str
    versions: tuple[str, ...]

    @property
    def preferred(self) -> str:
        return self.versions[0]


class Catalog:
    """All served built-in resources, indexed for constant-time lookup."""

    def __init__(self, rows: tuple[Resource, ...]) -> None:
        self._rows = rows
        self._by_gvr = {(r.group, r.version, r.plural): r for r in rows}
        self._by_gvk = {(r.group, r.version, r.kind): r for r in rows}
        self._groups = _order_groups(rows)

    def resources(self) -> tuple[Resource, ...]:
        return self._rows

    def by_gvr(self, group: str, version: str, plural: str) -> Resource | None:
        return self._by_gvr.get((group, version, plural))

    def by_gvk(self, group: str, version: str, kind: str) -> Resource | None:
        return self._by_gvk.get((group, version, kind))

    def groups(self) -> tuple[Group, ...]:
        """Return the API groups in discovery order, the core group (empty name) first."""
        return self._groups

    def storage_of(self, resource: Resource) -> Resource:
        """Return the storage version of a resource. `kinds.conversion` converts between versions."""
        key = (resource.group, resource.version, resource.plural)
        return self._by_gvr[traits.STORED_ELSEWHERE.get(key, key)]


def _rank(group: str) -> int:
    """Return a group's place in discovery. A new group comes last, so the generators can load a new catalogue."""
    return traits.GROUP_ORDER.index(group) if group in traits.GROUP_ORDER else len(traits.GROUP_ORDER)


def _order_groups(rows: tuple[Resource, ...]) -> tuple[Group, ...]:
    versions: dict[str, set[str]] = {}
    for row in rows:
        versions.setdefault(row.group, set()).add(row.version)
    ordered = sorted(versions, key=_rank)
    # Only stable versions are served, so "v2" before "v1" is the whole of the version order here.
    return tuple(Group(name, tuple(sorted(versions[name], reverse=True))) for name in ordered)


def _subresources(row: dict[str, Any]) -> tuple[Subresource, ...]:
    packed = [
        Subresource(s["name"], s["group"], s["version"], s["kind"], tuple(s["verbs"]), s["schema"])
        for s in row["subresources"]
    ]
    connections = traits.CONNECT_SUBRESOURCES.get((row["group"], row["plural"]), ())
    packed += [Subresource(name, row["group"], row["version"], kind, verbs) for name, kind, verbs in connections]
    return tuple(sorted(packed, key=lambda sub: sub.name))


def _resource(row: dict[str, Any]) -> Resource:
    group, plural = row["group"], row["plural"]
    key = (group, plural)
    return Resource(
        group=group,
        version=row["version"],
        kind=row["kind"],
        plural=plural,
        singular=row["kind"].lower(),
        short_names=traits.SHORT_NAMES.get(key, ()),
        namespaced=row["namespaced"],
        categories=traits.CATEGORIES.get(key, ()),
        verbs=tuple(row["verbs"]),
        subresources=_subresources(row),
        schema=row["schema"],
        storage=(group, row["version"], plural) not in traits.STORED_ELSEWHERE,
        field_selectors=("metadata.name", "metadata.namespace", *traits.FIELD_SELECTORS.get(key, ())),
        allow_create_on_update=key in traits.ALLOW_CREATE_ON_UPDATE,
        allow_unconditional_update=key not in traits.CONDITIONAL_UPDATE_ONLY,
        has_status=any(sub["name"] == "status" for sub in row["subresources"]),
        list_kind=row["kind"] + "List",
    )


@cache
def catalog() -> Catalog:
    text = (Path(__file__).parent / "assets/catalog.json").read_bytes()
    rows = tuple(_resource(row) for row in orjson.loads(text)["resources"])
    return Catalog(tuple(sorted(rows, key=lambda r: (_rank(r.group), r.version, r.plural))))
