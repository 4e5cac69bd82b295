"""Deferred imports, for a costly module that most processes never use.

The dependency stays at the top of the file, where type checkers and the import contracts see it::

    if TYPE_CHECKING:
        from cryptography import x509
    else:
        x509 = DeferredModule("cryptography.x509")
"""

from importlib import import_module
from types import ModuleType
from typing import Any


class DeferredModule:
    """Stands in for a module, and imports it when an attribute is first read."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._module: ModuleType | None = None

    def __getattr__(self, attribute: str) -> Any:
        if self._module is None:
            self._module = import_module(self._name)
        return getattr(self._module, attribute)
