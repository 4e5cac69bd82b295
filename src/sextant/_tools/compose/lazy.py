"""Lets a package import a submodule only when that is first named, while type checkers see it all along."""

from collections.abc import Callable, Collection
from importlib import import_module
from types import ModuleType


def submodule_importer(package: str, names: Collection[str]) -> Callable[[str], ModuleType]:
    """Return a ``__getattr__`` for the package."""

    def import_submodule(name: str) -> ModuleType:
        if name not in names:
            raise AttributeError(f"module {package!r} has no attribute {name!r}", name=name)
        return import_module(f"{package}.{name}")

    return import_submodule
