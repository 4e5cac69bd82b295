"""Components are made in the order of what they require."""

from typing import Any

import pytest

from sextant._shared.foundation.assembly import AssemblyError, assemble
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.registry import Factory, Registry


class Part:
    def __init__(self, config: Any, deps: Any) -> None:
        self.config = config
        self.deps = dict(deps)

    async def start(self, host: Host) -> None: ...

    async def stop(self) -> None: ...


def registry(**requires: tuple[str, ...]) -> Registry:
    found = Registry()
    for name, needed in requires.items():
        found.add(Factory("system", name, lambda name=name: f"default of {name}", Part, needed))
    return found


def test_requirements_are_made_first_and_handed_over() -> None:
    assembly = assemble(registry(api=("store",), store=()), "system", {"api": "mine", "store": None})
    api, store = assembly.components["api"], assembly.components["store"]
    assert isinstance(api, Part)
    assert isinstance(store, Part)
    assert (api.deps, api.config, store.config) == ({"store": store}, "mine", "default of store")
    assert assembly.requires == {"store": (), "api": ("store",)}


def test_something_provided_stands_in() -> None:
    assembly = assemble(registry(api=("store",)), "system", {"api": None}, {"store": "a real etcd"})
    api = assembly.components["api"]
    assert isinstance(api, Part)
    assert api.deps == {"store": "a real etcd"}
    assert assembly.requires == {"api": ()}


def test_what_is_missing_is_named() -> None:
    with pytest.raises(AssemblyError, match="system 'api' requires 'store'"):
        assemble(registry(api=("store",)), "system", {"api": None})
