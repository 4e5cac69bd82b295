"""Finds the random parts of a chart's objects: the words in which two renderings differ. No I/O.

A part has a name that outlasts edits of the text around it: its field's path and the fixed word before it.
"""

import base64
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject

# a PEM block, a bcrypt hash, or what base64 and UUIDs are made of
_WORD = re.compile(r"(-----BEGIN [A-Z ]+-----[^-]+-----END [A-Z ]+-----|\$2[aby]\$[\w$./]+|[\w+/-]+)")
_LINE = re.compile(r"([^\n]+)")
_WHOLE = re.compile(r"(.+)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Field:
    """The string at ``parent[key]``. If that ``is_encoded`` in base64, ``text`` is what it stands for."""

    parent: Any
    key: str | int
    text: str
    is_encoded: bool

    def set(self, text: str) -> None:
        self.parent[self.key] = base64.b64encode(text.encode()).decode() if self.is_encoded else text


@dataclass(frozen=True, slots=True)
class Difference:
    """A text in ``pieces``, and by name the ``positions`` of those that another text does not share."""

    pieces: list[str]
    positions: dict[str, int]

    @classmethod
    def between(cls, text: str, other: str) -> Difference:
        """Compare word by word or, where punctuation is random too, line by line."""
        for pattern in (_WORD, _LINE, _WHOLE):
            pieces = pattern.split(text)
            others = pattern.split(other)
            if pieces[::2] == others[::2]:
                return cls(pieces, _differing(pieces, others))
        return cls([text], {})

    @property
    def parts(self) -> dict[str, str]:
        return {name: self.pieces[position] for name, position in self.positions.items()}

    def replaced(self, values: Mapping[str, str]) -> str:
        """Return the text with each differing piece that is a key of ``values`` replaced."""
        pieces = list(self.pieces)
        for position in self.positions.values():
            pieces[position] = values.get(pieces[position], pieces[position])
        return "".join(pieces)


def _differing(pieces: list[str], others: list[str]) -> dict[str, int]:
    positions = {}
    seen = Counter[str]()
    fixed = ""
    for position in range(1, len(pieces), 2):
        if pieces[position] == others[position]:
            fixed = pieces[position]
        else:
            positions[f"{fixed}#{seen[fixed]}"] = position
            seen[fixed] += 1
    return positions


def fields_of(obj: JSONObject) -> dict[str, Field]:
    """Return an object's strings by their paths. A Secret's ``stringData`` counts as its ``data``."""
    fields = {}
    is_secret = obj.get("kind") == "Secret"
    for path, parent, key in _strings(obj, ""):
        is_base64 = key == "caBundle" or (is_secret and path.startswith("/data/"))
        decoded = _decoded(parent[key]) if is_base64 else ""
        fields[re.sub("^/stringData/", "/data/", path)] = Field(parent, key, decoded or parent[key], bool(decoded))
    return fields


def _strings(parent: Any, path: str) -> Iterator[tuple[str, Any, str | int]]:
    """Yield the path, the parent and the key of each string below ``parent``.

    Annotations are skipped: charts put checksums there, and values that are meant to restart their pods.
    """
    for key, value in parent.items() if isinstance(parent, dict) else enumerate(parent):
        step = value.get("name", key) if isinstance(parent, list) and isinstance(value, dict) else key
        if isinstance(value, str):
            yield f"{path}/{step}", parent, key
        elif isinstance(value, dict | list) and key != "annotations":
            yield from _strings(value, f"{path}/{step}")


def _decoded(text: str) -> str:
    try:
        return base64.b64decode(text).decode()
    except ValueError:  # binary data is compared in its encoded form
        return ""
