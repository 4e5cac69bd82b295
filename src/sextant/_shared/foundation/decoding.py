"""Type-directed decoding of configuration documents, for formats that must keep their upstream error messages.

``Decoder`` walks a document along the declared types, continues after errors and collects them. Each subclass
implements one format (a dialect): how its input is read, which conversions are allowed and how errors are worded.
Sextant's own settings need no dialect; ``foundation.config`` decodes them with msgspec.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from enum import Enum, auto
from functools import cache
from types import NoneType, UnionType
from typing import Any, ClassVar, Final, NamedTuple, Union, get_args, get_origin

UNSET: Final[Any] = object()
"""The sentinel for a missing value: a field without a default, or input that could not be decoded."""


class Shape(Enum):
    """The form of input that a type is decoded from."""

    STRUCT = auto()
    MAP = auto()
    LIST = auto()
    SCALAR = auto()


class Target(NamedTuple):
    """The destination type of a decoded value. If ``null_item_error`` is set, a list must not contain null."""

    kind: Any
    path: tuple[str, ...] = ()
    default: Any = UNSET
    null_item_error: str = ""


def alternatives(kind: Any) -> tuple[Any, ...]:
    """Return the members of a union, or the type itself."""
    return get_args(kind) if not isinstance(kind, type) and get_origin(kind) in (Union, UnionType) else (kind,)


@cache
def _shape(kind: Any, struct_type: type) -> Shape:
    origin = get_origin(kind)
    if origin in (list, tuple):
        return Shape.LIST
    if isinstance(origin, type) and issubclass(origin, Mapping):
        return Shape.MAP
    return Shape.STRUCT if isinstance(kind, type) and issubclass(kind, struct_type) else Shape.SCALAR


class Decoder(ABC):
    """Decodes one document. ``problems`` has a message for each unknown key and each value of the wrong type."""

    struct_type: ClassVar[type]
    """The base class of the configuration structs that this decoder builds."""

    def __init__(self) -> None:
        self.problems: list[str] = []

    def decode(self, raw: Any, target: Target) -> Any:
        """Decode the input ``raw`` as the target's type, or as the first union member that fits.

        If nothing fits, add a message to ``problems`` and return the target's default.
        """
        if self._is_null(raw):
            return self._null(target)
        if Any in alternatives(target.kind):
            return self._plain(raw)
        kind = self._choose(raw, target.kind)
        if kind is None:
            self.problems.append(self._mismatch(raw, target))
            return target.default
        if kind is not target.kind:
            target = target._replace(kind=kind)
        match self._shape(kind):
            case Shape.STRUCT:
                return self._struct(raw, target)
            case Shape.MAP:
                values = self._children(self._entries(raw), get_args(kind)[1], target)
                return {key: "" if value is UNSET else value for key, value in values}
            case Shape.LIST:
                items = ((str(index), item) for index, item in enumerate(self._items(raw, target)))
                values = self._children(items, get_args(kind)[0], target)
                return get_origin(kind)(value for _, value in values if value is not UNSET)
            case Shape.SCALAR:
                return self._scalar(raw, target)

    def _children(self, entries: Iterable[tuple[str, Any]], kind: Any, parent: Target) -> list[tuple[str, Any]]:
        return [(key, self.decode(raw, Target(kind, (*parent.path, key)))) for key, raw in entries]

    def _choose(self, raw: Any, kind: Any) -> Any:
        """Return the first member of the union type ``kind`` that the input fits, or None."""
        for option in alternatives(kind):
            if option is not NoneType and self._fits(raw, option):
                return option
        return None

    def _shape(self, kind: Any) -> Shape:
        return _shape(kind, self.struct_type)

    @abstractmethod
    def _is_null(self, raw: Any) -> bool: ...

    @abstractmethod
    def _null(self, target: Target) -> Any:
        """Return the decoded value for a null input."""

    @abstractmethod
    def _plain(self, raw: Any) -> Any:
        """Return input as dictionaries, lists and scalars."""

    @abstractmethod
    def _fits(self, raw: Any, kind: Any) -> bool: ...

    @abstractmethod
    def _mismatch(self, raw: Any, target: Target) -> str:
        """Return the message for input of the wrong type."""

    @abstractmethod
    def _entries(self, raw: Any) -> Iterable[tuple[str, Any]]: ...

    @abstractmethod
    def _items(self, raw: Any, target: Target) -> Iterable[Any]: ...

    @abstractmethod
    def _scalar(self, raw: Any, target: Target) -> Any: ...

    @abstractmethod
    def _struct(self, raw: Any, target: Target) -> Any:
        """Build and validate a struct, calling ``decode`` for its fields."""
