"""Field references into an entry: ``body.user.name``, ``attributes["log.file.path"]``, ``resource.host``."""

from collections.abc import Iterator
from typing import Any, Final

from sextant._systems.collector.receivers.stanza.entry import Entry

_ROOTS: Final = ("body", "attributes", "resource")
_BODY: Final = 0
_ATTRIBUTES: Final = 1
MISSING: Final[Any] = object()
"""The value of a field that does not exist."""


class Field:
    """A reference to a field of an entry. Setting it creates missing parent maps."""

    __slots__ = ("_root", "_text", "keys", "root")

    def __init__(self, root: str, keys: tuple[str, ...] = ()) -> None:
        self.root = root
        self.keys = keys
        self._root = _ROOTS.index(root)
        self._text = root + "".join([f'["{key}"]' if "." in key else f".{key}" for key in keys])

    @classmethod
    def parse(cls, text: str) -> Field:
        """Parse a field reference. Bare ``attributes`` and ``resource`` are not allowed.

        Raises:
            ValueError: the text is not a field reference, or is one of those two.

        """
        field = cls.rootable(text)
        if not field.keys and field.root != "body":
            raise ValueError(f"{field.root} cannot be referenced without subfield")
        return field

    @classmethod
    def rootable(cls, text: str) -> Field:
        """Parse a field reference, allowing bare ``attributes`` and ``resource``."""
        root, *keys = list(_split(text))
        if root not in _ROOTS:
            raise ValueError(f'unrecognized prefix in field "{text}" (valid values: {", ".join(_ROOTS)})')
        return cls(root, tuple(keys))

    def __str__(self) -> str:
        return self._text

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Field) and (self.root, self.keys) == (other.root, other.keys)

    def __hash__(self) -> int:
        return hash((self.root, self.keys))

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.root, self.keys)

    def get(self, entry: Entry) -> Any:
        """Return this field's value in the log entry, or ``MISSING`` if the entry has no such field."""
        return self._at(entry, len(self.keys))

    def set(self, entry: Entry, value: Any) -> None:
        """Set the field's value. A map is merged into an existing map.

        Raises:
            ValueError: the field is the root of the attributes or the resource, and the value is not a map.

        """
        depth = len(self.keys)
        if isinstance(value, dict):
            self._map(entry, depth).update(value)
        elif depth:
            self._map(entry, depth - 1)[self.keys[depth - 1]] = value
        elif self._root == _BODY:
            entry.body = value
        else:
            raise ValueError(f"cannot set {self.root} to a value that is no map")

    def delete(self, entry: Entry) -> Any:
        """Remove this field from the log entry and return its value, or ``MISSING`` if the entry has no such field."""
        depth = len(self.keys)
        if depth:
            parent = self._at(entry, depth - 1)
            return parent.pop(self.keys[depth - 1], MISSING) if isinstance(parent, dict) else MISSING
        value = self._at(entry, 0)
        setattr(entry, self.root, None if self._root == _BODY else {})
        return value

    def _at(self, entry: Entry, depth: int) -> Any:
        """Return the value under the first ``depth`` keys."""
        value = entry.attributes if self._root == _ATTRIBUTES else entry.body if self._root == _BODY else entry.resource
        for index in range(depth):
            if not isinstance(value, dict):
                return MISSING
            value = value.get(self.keys[index], MISSING)
        return value

    def _map(self, entry: Entry, depth: int) -> dict[str, Any]:
        """Return the map under the first ``depth`` keys, putting new maps in the place of anything else."""
        if self._root == _BODY and not isinstance(entry.body, dict):
            entry.body = {}
        current: dict[str, Any] = self._at(entry, 0)
        for index in range(depth):
            key = self.keys[index]
            if not isinstance(current.get(key), dict):
                current[key] = {}
            current = current[key]
        return current


class RootableField(Field):
    """A field reference that may also be the whole ``attributes`` or ``resource`` map."""

    __slots__ = ()

    @classmethod
    def parse(cls, text: str) -> RootableField:
        field = cls.rootable(text)
        return cls(field.root, field.keys)


def _split(text: str) -> Iterator[str]:
    position, size = 0, len(text)
    if not text:
        raise ValueError("splitting field: no field")
    while position < size:
        if text[position] == "[":
            quote = text[position + 1 : position + 2]
            if quote not in {"'", '"'}:
                raise ValueError("splitting field: strings in brackets must be surrounded by quotes")
            end = text.find(quote, position + 2)
            if end < 0:
                raise ValueError("splitting field: found unclosed quote")
            if text[end + 1 : end + 2] != "]":
                raise ValueError("splitting field: found characters between closed quote and closing bracket")
            yield text[position + 2 : end]
            position = end + 2
        else:
            ends = [end for end in (text.find(".", position), text.find("[", position)) if end >= 0]
            end = min(ends, default=size)
            yield text[position:end]
            position = end
        if text[position : position + 1] == ".":
            position += 1
            if position == size:
                raise ValueError(f'splitting field: "{text}" ends with a dot')
