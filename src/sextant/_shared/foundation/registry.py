"""The typed registry of plug-in factories.

Kinds are plain strings (``"system"``, ``"snapshotter"``, ``"telemetry.receiver"``); none is hard-coded here.
"""

import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from importlib import import_module
from importlib.machinery import PathFinder
from pathlib import Path
from typing import TYPE_CHECKING, Any

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.errors import SextantError

if TYPE_CHECKING:
    from importlib import metadata
else:
    metadata = DeferredModule("importlib.metadata")


ENTRY_POINT_GROUP = "sextant.factories"

Deps = Mapping[str, Any]


class Stability(Enum):
    """A factory's stability level."""

    ALPHA = "alpha"
    BETA = "beta"
    STABLE = "stable"
    DEPRECATED = "deprecated"


@dataclass(frozen=True, slots=True)
class Factory[C, T]:
    """A plug-in factory. ``create`` receives the dependencies named in ``requires``."""

    kind: str
    type: str
    default_config: Callable[[], C]
    create: Callable[[C, Deps], T]
    requires: tuple[str, ...] = ()
    stability: Stability = Stability.ALPHA


class RegistryError(SextantError):
    """A factory is unknown, is registered twice, or does not match its registration."""


class Registry:
    """Component factories by kind and type. Those given as ``"module:attribute"`` are imported on first use."""

    def __init__(self, builtin: Mapping[tuple[str, str], str] | None = None) -> None:
        self._entries: dict[tuple[str, str], str | Factory[Any, Any]] = {}
        for key, target in (builtin or {}).items():
            self._insert(key, target)

    def add(self, factory: Factory[Any, Any]) -> None:
        self._insert((factory.kind, factory.type), factory)

    def load_entry_points(self, group: str = ENTRY_POINT_GROUP) -> None:
        """Register the factories of installed third-party packages, from entry points named ``kind/type``."""
        if not _may_have_entry_points(group):
            return
        for point in metadata.entry_points(group=group):
            kind, separator, type_ = point.name.rpartition("/")
            if not separator:
                raise RegistryError(f"entry point {point.name!r} of group {group!r} is not named 'kind/type'")
            self._insert((kind, type_), point.value)

    def kinds(self) -> list[str]:
        return sorted({kind for kind, _ in self._entries})

    def types(self, kind: str) -> list[str]:
        return sorted(type_ for known, type_ in self._entries if known == kind)

    def get(self, kind: str, type_: str) -> Factory[Any, Any]:
        entry = self._entries.get((kind, type_))
        if entry is None:
            raise RegistryError(self._unknown(kind, type_))
        if isinstance(entry, str):
            entry = self._entries[kind, type_] = _load(kind, type_, entry)
        return entry

    def _insert(self, key: tuple[str, str], entry: str | Factory[Any, Any]) -> None:
        if key in self._entries:
            raise RegistryError(f"{key[0]} {key[1]!r} is registered twice: {self._entries[key]!r} and {entry!r}")
        self._entries[key] = entry

    def _unknown(self, kind: str, type_: str) -> str:
        if not self.types(kind):
            return f"unknown kind: {kind!r} (valid values: {self.kinds()})"
        return f"unknown {kind}: {type_!r} (valid values: {self.types(kind)})"


def _may_have_entry_points(group: str) -> bool:
    """Whether it is worth asking ``importlib.metadata``, whose import alone takes a fifth of a short command.

    It is not if all packages lie in plain directories, and none of their ``entry_points.txt`` mentions the group.
    """
    if any(finder is not PathFinder and hasattr(finder, "find_distributions") for finder in sys.meta_path):
        return True
    try:
        return any(group.encode() in text for directory in sys.path for text in _entry_point_files(directory))
    except OSError:  # such as a zip file
        return True


def _entry_point_files(directory: str) -> Iterator[bytes]:
    with suppress(FileNotFoundError):
        for package in Path(directory).iterdir():
            if package.name.lower().endswith(("dist-info", "egg-info")):
                with suppress(FileNotFoundError, NotADirectoryError):
                    yield (package / "entry_points.txt").read_bytes()


def _load(kind: str, type_: str, target: str) -> Factory[Any, Any]:
    module, _, attribute = target.partition(":")
    found = getattr(import_module(module), attribute, None)
    factory = getattr(found, "factory", found)  # an operator or a PromQL function stands for its factory
    if not isinstance(factory, Factory):
        raise RegistryError(f"{target!r}, registered as {kind} {type_!r}, is not a Factory")
    if (factory.kind, factory.type) != (kind, type_):
        raise RegistryError(f"{target!r} is {factory.kind} {factory.type!r} but registered as {kind} {type_!r}")
    return factory
