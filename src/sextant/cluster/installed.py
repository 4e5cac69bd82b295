"""What this installation can run: the built-in factories and those of installed third-party packages."""

from functools import cache

from sextant.distribution import BUILTIN_FACTORIES
from sextant.foundation.registry import Registry


@cache
def installed() -> Registry:
    """The one registry of the command."""
    registry = Registry(BUILTIN_FACTORIES)
    registry.load_entry_points()
    return registry


def is_program(name: str) -> bool:
    """Whether ``name`` is an original's that something here takes the place of."""
    return ("program", name) in BUILTIN_FACTORIES or name in installed().types("program")
