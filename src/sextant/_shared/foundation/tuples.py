"""Fast construction of named tuples."""

from collections.abc import Callable
from functools import partial
from typing import Any


def maker[T: tuple[Any, ...]](kind: type[T]) -> Callable[[tuple[Any, ...]], T]:
    """Return an unchecked constructor of ``kind`` from a plain tuple, twice as fast as the normal one.

    For hot paths.
    """
    return partial(tuple.__new__, kind)
