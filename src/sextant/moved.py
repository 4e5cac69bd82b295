"""Import paths of earlier releases: a module that has moved can still be imported by its old name."""

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

MOVED: dict[str, str | tuple[str, ...]] = {
    # apiserver
    # apimachinery, api
    # cli
    # controllers, scheduler
    # images
    "sextant.runtime.content": "sextant.images.content",
    "sextant.runtime.oci": "sextant.images.oci",
    "sextant.runtime.oci.layout": "sextant.images.oci.layout",
    "sextant.runtime.oci.manifest": "sextant.images.oci.manifest",
    "sextant.runtime.oci.platform": "sextant.images.oci.platform",
    "sextant.runtime.oci.reference": "sextant.images.oci.reference",
    "sextant.runtime.registry": "sextant.images.remote.client",
    # node, runtime
    # store, wire
    "sextant.store.crc32c": "sextant.foundation.crc32c",
}
"""Old name to new name; to several where a module was split."""


class MovedModules:
    """The finder and loader of old names."""

    def find_spec(self, name: str, _path: Sequence[str] | None, _target: ModuleType | None = None) -> ModuleSpec | None:
        # importlib.abc.Loader is not the base class, as importing it would slow every start
        return ModuleSpec(name, self, is_package=True) if name in MOVED else None  # type: ignore[arg-type]

    def create_module(self, _spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        places = MOVED[module.__name__]
        if isinstance(places, str):
            sys.modules[module.__name__] = import_module(places)
            return
        for place in reversed(places):
            found = vars(import_module(place))
            vars(module).update({name: value for name, value in found.items() if not name.startswith("__")})


def install() -> None:
    """Go first among the finders, or a module of a moved package would be loaded a second time under its old name."""
    sys.meta_path.insert(0, MovedModules())
