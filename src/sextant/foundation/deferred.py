"""Deferred imports, for a costly module that most processes never use.

The dependency stays at the top of the file, where type checkers and the import contracts see it::

    if TYPE_CHECKING:
        from cryptography import x509
    else:
        x509 = DeferredModule("cryptography.x509")
"""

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
