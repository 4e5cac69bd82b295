"""Deferred imports, for a costly module that most processes never use.

The dependency stays at the top of the file, where type checkers and the import contracts see it::

    if TYPE_CHECKING:
        from cryptography import x509
    else:
        x509 = DeferredModule("cryptography.x509")
"""

from collections.abc import Callable, Iterator, Mapping
from importlib import import_module
from typing import Any


class DeferredModule:
    """Stands in for a module, and imports it when an attribute is first read."""

    def __init__(self, name: str) -> None:
        self.__name__ = name

    def __getattr__(self, attribute: str) -> Any:
        module = import_module(self.__name__)
        self.__dict__ = vars(module)  # later reads are as fast as the module's own, and see its changes
        return getattr(module, attribute)


class DeferredValues[T](Mapping[str, T]):
    """A table whose values are costly to make, such as classes. Each is made once, when it is first read."""

    def __init__(self, makers: Mapping[str, Callable[[], T]]) -> None:
        self._makers = makers
        self._made: dict[str, T] = {}

    def __getitem__(self, key: str) -> T:
        if key not in self._made:
            self._made.setdefault(key, self._makers[key]())  # another thread may have been quicker
        return self._made[key]

    def __contains__(self, key: object) -> bool:
        return key in self._makers

    def __iter__(self) -> Iterator[str]:
        return iter(self._makers)

    def __len__(self) -> int:
        return len(self._makers)


def deferred_exports(package: str, homes: Mapping[str, str]) -> Callable[[str], Any]:
    """Return the ``__getattr__`` of a package that imports a name on its first use, from its module in ``homes``.

    Python runs a package's ``__init__`` before any of its modules, so what that imports delays all of them.
    """

    def export(name: str) -> Any:
        if name not in homes:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return getattr(import_module(homes[name], package), name)

    return export
