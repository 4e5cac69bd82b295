"""The registry of built-in and third-party factories."""

from functools import cache

from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.registry import Registry


@cache
def installed() -> Registry:
    """Return the process-wide factory registry."""
    registry = Registry(BUILTIN_FACTORIES)
    registry.load_entry_points()
    return registry


def is_program(name: str) -> bool:
    """Whether ``name`` is a registered drop-in program, such as ``etcd``."""
    return ("program", name) in BUILTIN_FACTORIES or name in installed().types("program")
