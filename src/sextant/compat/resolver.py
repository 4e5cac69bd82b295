"""Resolves old module paths and top-level names by the tables. It is imported when the first lookup fails."""

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import ModuleType
from typing import Any

from sextant.compat import add_old_names
from sextant.compat.aliases import lookup, rows_by_module, warn_deprecated
from sextant.compat.modules import DOCUMENTED, MOVED
from sextant.compat.names import RENAMED

_RENAMES = rows_by_module(RENAMED)


def has_old_name(module: ModuleType, name: str) -> bool:
    renames = _RENAMES.get(module.__name__, {})
    return name in renames or f"{module.__name__}.{name}" in MOVED or (name == "__all__" and bool(renames))


def old_attribute(module: ModuleType, name: str) -> Any:
    if name == "__all__":  # for ``import *``
        return [key for key in (*vars(module), *_RENAMES[module.__name__]) if not key.startswith("_")]
    location = locate(module, name)
    return getattr(*location) if location else import_module(f"{module.__name__}.{name}")


def locate(module: ModuleType, name: str) -> tuple[Any, str] | None:
    """Warn of a renamed attribute, and return the object that holds it today and its new name."""
    row = _RENAMES.get(module.__name__, {}).get(name)
    if row is None:
        return None
    home, _, path = row.rpartition(":")
    warn_deprecated(f"{module.__name__}.{name}", f"{home or module.__name__}.{path}")
    owner_path, _, new = path.rpartition(".")
    return lookup(import_module(home) if home else module, owner_path), new


def old_module_spec(name: str) -> ModuleSpec | None:
    if _new_path(name) is None:
        return None
    return ModuleSpec(name, OldModuleLoader(), is_package=True)  # type: ignore[arg-type]


def _new_path(name: str) -> str | tuple[str, ...] | None:
    """Return where the module ``name`` is today, or None if no rule leads to an existing module."""
    if name in MOVED:
        return MOVED[name]
    prefix = name
    while prefix := prefix.rpartition(".")[0]:
        if isinstance(package := MOVED.get(prefix), str):
            path = package + name.removeprefix(prefix)
            return (_new_path(path) or path) if find_spec(path) else None
    return None


class OldModuleLoader:
    """Loads an old path as the module that replaced it, or as a view of the modules that it was split into."""

    def get_resource_reader(self, name: str) -> Any:
        """Let ``importlib.resources`` find an old package's data files in the package that replaced it."""
        path = _new_path(name)
        if not isinstance(path, str):
            return None
        loader: Any = import_module(path).__loader__
        return loader.get_resource_reader(path)

    def create_module(self, _spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        name = module.__name__
        paths = _new_path(name) or ()
        homes = (paths,) if isinstance(paths, str) else paths
        if name not in DOCUMENTED:
            warn_deprecated(name, ", ".join(homes))
        targets = [import_module(home) for home in homes]
        if isinstance(paths, str) and not hasattr(targets[0], "__path__"):
            sys.modules[name] = targets[0]
            return

        # An old package stays a separate object, because its submodules may have moved to different packages.
        def is_submodule(key: str) -> bool:
            value = vars(targets[0]).get(key) if targets else None
            return f"{name}.{key}" in MOVED or (isinstance(value, ModuleType) and value.__name__ == f"{paths}.{key}")

        def find_attribute(attribute: str) -> Any:
            if is_submodule(attribute):
                return import_module(f"{name}.{attribute}")
            if attribute == "__all__":
                return [key for key in (*vars(module), *_RENAMES[name]) if not key.startswith("_")]
            if attribute not in _RENAMES[name]:
                for target in targets:
                    if hasattr(target, attribute):
                        return getattr(target, attribute)
            raise AttributeError(f"module {name!r} has no attribute {attribute!r}")

        renames: dict[str, str] = {}
        for target in reversed(targets):
            members = vars(target).items()
            vars(module).update(
                {key: value for key, value in members if not key.startswith("__") and not is_submodule(key)}
            )
            rows = _RENAMES.get(target.__name__, {}).items()
            renames |= {old: new if ":" in new else f"{target.__name__}:{new}" for old, new in rows}
        _RENAMES[name] = renames | _RENAMES.get(name, {})
        vars(module)["__getattr__"] = find_attribute
        add_old_names(module)
