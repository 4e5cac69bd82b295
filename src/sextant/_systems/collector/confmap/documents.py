"""YAML parsing with the Collector's rules, and merging of configuration maps with ``::``-delimited keys."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.yamlscalars import resolve_scalar

DELIMITER: Final = "::"
_WORDS: Final = frozenset(["y", "n", "yes", "no", "on", "off"])


class ConfmapError(SextantError):
    """A configuration cannot be retrieved, or contains an unresolvable reference."""


@dataclass(frozen=True, slots=True)
class Expanded:
    """The result of expanding a ``${...}`` reference: the parsed value, and the original text for string fields."""

    value: Any
    text: str


@dataclass(frozen=True, slots=True)
class Retrieved:
    """A provider's result: a value and, if available, its text. ``problem`` is the YAML error, if any."""

    value: Any
    text: str | None = None
    problem: str = ""


def _resolve(text: str, tag: str | None, *, is_plain: bool) -> Any:
    """Resolve a YAML 1.2 scalar, with Go's number syntax. Unlike in Kubernetes, ``yes`` and ``on`` stay strings."""
    if is_plain and tag is None and text.lower() in _WORDS:
        return text
    return resolve_scalar(text, tag, is_plain=is_plain)


def read_document(text: str) -> Retrieved:
    """Parse YAML. Text that is invalid YAML, or a single word, is kept as a string."""
    try:
        value, *others = [document for document in yamlio.load_all(text, resolve=_resolve) if document is not None] or [
            None
        ]
    except yamlio.YAMLError as error:
        return Retrieved(text, text, f"assuming string type since contents are not valid YAML: {error}")
    if others:
        return Retrieved(text, text, f"expected one document, found {len(others) + 1}")
    return Retrieved(text if isinstance(value, str) else value, text)


def as_map(found: Retrieved) -> dict[str, Any]:
    """Return a retrieved configuration as a map, with keys such as ``a::b`` expanded to nested maps.

    Raises:
        ConfmapError: the retrieved value is not a mapping.

    """
    if found.value is None:
        return {}
    if not isinstance(found.value, dict):
        kind = type(found.value).__name__
        reason = f": {found.problem}" if found.problem else ""
        raise ConfmapError(f"retrieved value (type={kind}) cannot be used as a Conf{reason}")
    return split_keys(found.value)


def split_keys(given: Mapping[str, Any]) -> dict[str, Any]:
    """Expand ``::``-delimited keys to nested maps, at every depth: ``{"a::b": 1}`` becomes ``{"a": {"b": 1}}``."""
    result: dict[str, Any] = {}
    for key, value in given.items():
        *parents, last = key.split(DELIMITER)
        inner = split_keys(value) if isinstance(value, dict) else value
        for parent in reversed(parents):
            last, inner = parent, {last: inner}
        merge(result, {last: inner})
    return result


def merge(into: dict[str, Any], given: Mapping[str, Any]) -> None:
    """Merge ``given`` into ``into``. Mappings are merged recursively, and other values are replaced."""
    for key, value in given.items():
        known = into.get(key)
        if isinstance(known, dict) and isinstance(value, dict):
            merge(known, value)
        else:
            into[key] = value


def merge_appending(into: dict[str, Any], given: dict[str, Any]) -> None:
    """Merge ``given`` into ``into`` recursively, appending to the lists of components under ``service``.

    These are the lists of extensions, receivers and exporters. Other values are replaced.
    """
    service, more = into.get("service"), given.get("service")
    if isinstance(service, dict) and isinstance(more, dict):
        _append(service, more, is_pipeline=False)
    merge(into, given)


def _append(into: Mapping[str, Any], given: dict[str, Any], *, is_pipeline: bool) -> None:
    names = ("receivers", "exporters") if is_pipeline else ("extensions",)
    for key, value in given.items():
        known = into.get(key)
        if isinstance(value, dict) and isinstance(known, dict):
            _append(known, value, is_pipeline=True)
        elif key in names and isinstance(value, list) and isinstance(known, list):
            given[key] = [*known, *(item for item in value if item not in known)]


def plain(value: Any) -> Any:
    """Return ``value`` with each ``Expanded`` (the result of a ``${...}`` reference) replaced by its parsed value."""
    if isinstance(value, Expanded):
        return plain(value.value)
    if isinstance(value, dict):
        return {key: plain(inner) for key, inner in value.items()}
    if isinstance(value, list):
        return [plain(inner) for inner in value]
    return value
