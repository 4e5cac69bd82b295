"""Reads stored records, which a later release may have given more fields."""

import inspect
from collections.abc import Callable, Mapping
from functools import cache
from typing import Any


def from_record[T](kind: Callable[..., T], record: Mapping[str, Any]) -> T:
    """Build a dataclass or a named tuple from a JSON object, and ignore the fields that it does not have.

    Raises:
        TypeError: the record lacks a required field, or is no object.

    """
    if not isinstance(record, Mapping):
        raise TypeError(f"a record must be an object, not {type(record).__name__}")
    known = _field_names(kind)
    return kind(**{name: value for name, value in record.items() if name in known})


@cache
def _field_names(kind: Callable[..., object]) -> frozenset[str]:
    return frozenset(inspect.signature(kind).parameters)
