"""The YAML documents of a Compose file: scalars as Compose resolves them, variables, ``!reset`` and ``!override``."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.formats.yamlscalars import resolve_scalar
from sextant._tools.project.compose_file.shapes import Location, VariablesError
from sextant._tools.project.compose_file.variables import interpolate
from sextant._tools.project.errors import DevError

MAX_DEPTH = 50
_MERGE_TAGS = ("!reset", "!override")
_CHARACTERS_PER_VALUE = 50

type KeyPath = tuple[str | int, ...]


@dataclass(frozen=True, slots=True)
class _Tagged:
    value: Any
    tag: str


@dataclass(slots=True)
class Document:
    """An interpolated document. ``resets`` are the attributes for which it discards what earlier files say."""

    content: JSONObject = field(default_factory=dict)
    resets: list[KeyPath] = field(default_factory=list)


def parse_documents(data: bytes, at: Location) -> list[JSONObject]:
    """Parse a Compose file, which may hold several documents that override each other."""
    try:
        documents = yamlio.load_all(data, resolve=_resolve, tagged=_tag)
    except yamlio.YAMLError as error:
        raise at.error(str(error)) from error
    if not all(isinstance(document, dict | None) for document in documents):
        raise at.error("expected a mapping with the key 'services'")
    return [document for document in documents if document]


def interpolate_document(parsed: JSONObject, variables: Mapping[str, str], unset: set[str], at: Location) -> Document:
    """Replace the variables in all values, but not in keys, and take out the merge tags."""
    document = Document()

    def visit(value: Any, at: Location) -> Any:
        if len(at.keys) > MAX_DEPTH:
            raise at.error(f"is nested more than {MAX_DEPTH} deep")
        if isinstance(value, _Tagged):
            document.resets.append(at.keys)
            return visit(value.value, at)
        if isinstance(value, dict):
            entries = {key: visit(entry, at / key) for key, entry in value.items()}
            return {key: entry for key, entry in entries.items() if not _is_reset(value[key])}
        if isinstance(value, list):
            return [visit(entry, at / index) for index, entry in enumerate(value) if not _is_reset(entry)]
        if not isinstance(value, str) or not (at.tally.reading.interpolates or _directs_loading(at.keys)):
            return value
        try:
            text = interpolate(value, variables, unset)
        except DevError as error:
            raise at.error(str(error), VariablesError) from error
        at.count(max(len(value), len(text)) // _CHARACTERS_PER_VALUE)
        return text

    document.content = visit(parsed, at)
    return document


def without(content: Any, paths: list[KeyPath]) -> Any:
    """Return ``content`` without the attributes at ``paths``."""
    if not paths or not isinstance(content, dict):
        return content
    below: dict[str | int, list[KeyPath]] = {}
    for path in paths:
        below.setdefault(path[0], []).append(path[1:])
    return {key: without(value, below.get(key, [])) for key, value in content.items() if () not in below.get(key, ())}


def _directs_loading(keys: KeyPath) -> bool:
    return keys[0] in ("name", "include") or (keys[0] == "services" and keys[2:3] == ("extends",))


def _is_reset(value: Any) -> bool:
    return isinstance(value, _Tagged) and value.tag == "!reset"


def _tag(value: Any, tag: str) -> Any:
    return _Tagged(None if tag == "!reset" else value, tag) if tag in _MERGE_TAGS else value


def _resolve(text: str, tag: str | None, *, is_plain: bool) -> Any:
    """Resolve a scalar as go-yaml v3 does, for which ``yes``, ``no``, ``on`` and ``off`` are strings."""
    if tag in _MERGE_TAGS:
        return _tag(text, tag)
    value = resolve_scalar(text, tag, is_plain=is_plain)
    return text if isinstance(value, bool) and text.lower() not in ("true", "false") else value
