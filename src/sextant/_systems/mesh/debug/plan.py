"""Dry runs: how a configuration change would affect each proxy."""

import difflib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.mesh.debug.dumps import public_document
from sextant._systems.mesh.generate.config_generator import snapshot_for
from sextant._systems.mesh.generate.envoy import origin_of
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.patches import Patch
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.workloads import Workload
from sextant._systems.mesh.sources.cluster import follow_settings
from sextant._systems.mesh.sources.files import apply, withdraw
from sextant._systems.mesh.validation.analyzers import analyze
from sextant._systems.mesh.xds.documents import document_of
from sextant._systems.mesh.xds.resources import Resource


@dataclass(frozen=True, slots=True)
class Change:
    """A change to one xDS resource. ``action`` is ``add``, ``change`` or ``remove``."""

    action: str
    kind: str
    name: str
    proxies: list[str]
    diff: str


@dataclass(frozen=True, slots=True)
class Plan:
    """The effect of a configuration change. ``findings`` are the new analysis findings that it causes."""

    changes: list[Change]
    findings: list[str]


def plan(
    world: World,
    proxies: Mapping[Workload, Sequence[str]],
    patches: tuple[Patch, ...],
    configs: Sequence[Config],
    *,
    delete: bool = False,
) -> Plan:
    future = world.copy()
    if delete:
        for config in configs:
            withdraw(future, config.key)
    else:
        apply(future, configs)
    follow_settings(future)
    affected: dict[tuple[Resource | None, Resource | None], list[str]] = {}
    for workload, names in proxies.items():
        before, after = snapshot_for(world, workload, patches), snapshot_for(future, workload, patches)
        for type_url, old in before.items():
            for name in sorted({name for name, _ in old.versions.items() ^ after[type_url].versions.items()}):
                affected.setdefault((old.resources.get(name), after[type_url].resources.get(name)), []).extend(names)
    known = {(config.key, finding) for config, finding in analyze(world)}
    findings = [finding.line(config) for config, finding in analyze(future) if (config.key, finding) not in known]
    return Plan([_change(*pair, sorted(names)) for pair, names in affected.items()], findings)


def _change(old: Resource | None, new: Resource | None, proxies: list[str]) -> Change:
    before, after = (yamlio.dump(public_document(version)).splitlines() if version else [] for version in (old, new))
    either = old or new
    assert either is not None, "they differ"
    lines = list(difflib.unified_diff(before, after, lineterm=""))[2:]
    return Change(
        "change" if old and new else "add" if new else "remove", either.kind, either.name, proxies, "\n".join(lines)
    )


def origins_of_change(old: Resource | None, new: Resource) -> set[str]:
    """Return the configuration objects that produced the new or changed parts of an xDS resource."""
    before = list(_attributed(old)) if old else []
    return {origin_of(part)[0] for part in _attributed(new) if part not in before}


def _attributed(resource: Resource) -> Iterator[JSONObject]:
    document = document_of(resource)
    routes = (route for host in document.get("virtual_hosts", ()) for route in host.get("routes", ()))
    return (part for part in (document, *routes, *document.get("filter_chains", ())) if origin_of(part)[0])
