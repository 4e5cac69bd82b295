"""Dependency injection: creates components from registered factories in dependency order."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from graphlib import TopologicalSorter
from typing import Any

from sextant._shared.foundation.component import Component
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.registry import Registry


class AssemblyError(SextantError):
    """A required component is neither configured nor provided."""


@dataclass(slots=True)
class Assembly:
    """Components by name and their dependencies: the arguments of ``lifecycle.running``."""

    components: dict[str, Component] = field(default_factory=dict)
    requires: dict[str, tuple[str, ...]] = field(default_factory=dict)


def assemble(
    registry: Registry, kind: str, configs: Mapping[str, Any], provided: Mapping[str, Any] | None = None
) -> Assembly:
    """Create one component per entry of ``configs``, with the ``registry``'s factory of this ``kind`` and that name.

    A config of None means the factory's default. ``provided`` holds existing objects that satisfy a dependency, such as
    a remote API server or an external etcd. The registry itself is provided as ``"registry"``.

    Raises:
        AssemblyError: a dependency is neither configured nor provided.

    """
    outside = {"registry": registry, **(provided or {})}
    factories = {name: registry.get(kind, name) for name in configs}
    for name, factory in factories.items():
        for needed in factory.requires:
            if needed not in factories and needed not in outside:
                raise AssemblyError(f"{kind} {name!r} requires {needed!r}, which is neither started nor provided")
    order = TopologicalSorter(
        {name: [needed for needed in factory.requires if needed in factories] for name, factory in factories.items()}
    ).static_order()
    assembly = Assembly()
    for name in order:
        factory = factories[name]
        config = configs[name] if configs[name] is not None else factory.default_config()
        needs = {needed: assembly.components.get(needed, outside.get(needed)) for needed in factory.requires}
        assembly.components[name] = factory.create(config, needs)
        assembly.requires[name] = tuple(needed for needed in factory.requires if needed in factories)
    return assembly
