"""The nodes of the processors that are configured without OTTL. The action ``delete`` uses OTTL's editors."""

from collections.abc import Callable
from typing import Any, Final, final

from librt.vecs import append, vec
from mypy_extensions import i64

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.ottl.values import to_text
from sextant._systems.collector.pdata.wire_reader import key_of
from sextant._systems.collector.wireplan.attributes import Attributes, Pair, attributes_of, empty_pair
from sextant._systems.collector.wireplan.editors import MapEditor
from sextant._systems.collector.wireplan.nodes import Cursor, Matcher, Memo

# what ``redaction`` does with an attribute, by its key
KEEP: Final = object()
REMOVE: Final = object()
EXAMINE: Final = object()
SCAN: Final = object()
"""As ``EXAMINE``, but a string that no pattern matches stays."""
IGNORE: Final = object()
"""As ``KEEP``, but the summary counts it."""
DATABASE_SYSTEM_KEYS: Final = ("db.system.name", "db.system")


def _pair_of(value: object) -> Pair | None:
    if value is None:
        return None
    pair = empty_pair()
    pair.set(value)
    return pair


@final
class Put(MapEditor):
    """``insert``, ``update`` or ``upsert``, as ``action`` configures it. ``from_client`` reads its ``from_context``."""

    def __init__(self, role: i64, action: Any, from_client: Callable[[str, Any], str | None]) -> None:
        super().__init__(role)
        self._key = key_of(action.key)
        self._inserts: bool = action.action.lower() != "update"
        self._updates: bool = action.action.lower() != "insert"
        self._from_attribute = key_of(action.from_attribute)
        self._from_context: str = action.from_context
        self._constant = _pair_of(action.value)
        self._default = _pair_of(action.default_value)
        self._from_client = from_client

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:
        existing = attributes.find(self._key)
        if not (self._inserts if existing is None else self._updates):
            return
        source, from_client = self._constant, self._from_client
        if self._from_attribute.length:
            source = attributes.find(self._from_attribute)
        elif self._from_context:
            source = _pair_of(from_client(self._from_context, cursor.client))
        if source is None:
            source = self._default
        if source is not None:
            (attributes.add(self._key) if existing is None else existing).copy_from(source)


@final
class Hash(MapEditor):
    """``hash``: replaces the values of ``key``, and those whose keys match, by their ``digest``."""

    def __init__(self, role: i64, key: str, matcher: Matcher | None, digest: Callable[[Any], str]) -> None:
        super().__init__(role)
        self._key = key_of(key)
        self._matcher = matcher
        self._digest = digest

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:  # noqa: ARG002
        digest, matcher = self._digest, self._matcher
        for index in range(attributes.count()):
            if attributes.has_at(index, self._key):
                pair = attributes.at(index, self._key)
                pair.set(digest(pair.get()))
            if matcher is not None and matcher.matches(attributes.key_at(index).text):
                pair = attributes.at(index)
                pair.set(digest(pair.get()))


@final
class Extract(MapEditor):
    """``extract``: adds the named ``groups`` of a string as attributes."""

    def __init__(self, role: i64, key: str, groups: Callable[[str], dict[str, str | None] | None]) -> None:
        super().__init__(role)
        self._key = key_of(key)
        self._groups = groups

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:  # noqa: ARG002
        pair, groups = attributes.find(self._key), self._groups
        text = None if pair is None else pair.text()
        captures = None if text is None else groups(text)
        if captures is not None:
            for name, value in captures.items():
                attributes.entry(key_of(name)).set(value or "")


@final
class Convert(MapEditor):
    """``convert``: replaces a value by what ``convert`` makes of it for the type ``kind``, unless that is None."""

    def __init__(self, role: i64, key: str, kind: str, convert: Callable[[Any, str], object]) -> None:
        super().__init__(role)
        self._key = key_of(key)
        self._kind = kind
        self._convert = convert

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:  # noqa: ARG002
        pair, convert = attributes.find(self._key), self._convert
        if pair is not None:
            value = convert(pair.get(), self._kind)
            if value is not None:
                pair.set(value)


@final
class AnyPattern:
    """A memoized search for any of several patterns."""

    def __init__(self, patterns: list[Regex]) -> None:
        self._patterns = patterns
        self.matcher = Matcher(self._search)

    def _search(self, text: str) -> bool:
        return any(pattern.search(text) for pattern in self._patterns)


@final
class Summarize:
    """Adds the summary of ``redaction`` to attributes. A *note* is an outcome, such as ``masked``, with a key.

    ``write`` updates a decoded map by notes, which only an earlier summary, with one of these ``keys``, calls for.
    Otherwise ``pairs_for`` gives the attributes to append.
    """

    def __init__(
        self, keys: frozenset[str], write: Callable[[Any, Any], None], pairs_for: Callable[[Any], list[Pair]]
    ) -> None:
        self._keys = keys
        self._write = write
        self._pairs_for = pairs_for

    def add(self, attributes: Attributes, notes: list[tuple[str, str]]) -> None:
        if any(attributes.key_at(index).text in self._keys for index in range(attributes.count())):
            decoded = attributes.to_map()
            self._write(decoded, notes)
            attributes.replace(attributes_of(decoded))
        elif notes:
            for pair in self._pairs_for(tuple(notes)):
                attributes.add(pair.key).copy_from(pair)


@final
class Redact(MapEditor):
    """``redaction`` of an attribute map.

    ``verdicts`` tells what to do for a key. ``masked`` gets the key, the value and the database system of an examined
    attribute. It returns a replacement, ``KEEP`` for an allowed value, or None. ``patterns`` is for ``SCAN``.
    """

    def __init__(
        self,
        role: i64,
        verdicts: Memo,
        masked: Callable[[str, Any, str], object],
        patterns: Matcher | None = None,
        summary: Summarize | None = None,
        scans_all_types: bool = False,
    ) -> None:
        super().__init__(role)
        self._verdicts = verdicts
        self._masked = masked
        self._patterns = patterns
        self._summary = summary
        self._scans_all_types = scans_all_types

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:  # noqa: ARG002
        kept_indexes, masked = vec[i64](capacity=attributes.count()), self._masked
        system: str | None = None
        notes: list[tuple[str, str]] = []
        for index in range(attributes.count()):
            key = attributes.key_at(index).text
            verdict = self._verdicts.call(key)
            if verdict is REMOVE:
                notes.append(("redacted", key))
                continue
            kept_indexes = append(kept_indexes, index)
            if verdict is IGNORE:
                notes.append(("ignored", key))
            elif verdict is EXAMINE or (verdict is SCAN and self._matches(attributes, index)):
                system = _database_system(attributes) if system is None else system
                pair = attributes.at(index)
                replacement = masked(key, pair.get(), system)
                if replacement is KEEP:
                    notes.append(("allowed", key))
                elif replacement is not None:
                    notes.append(("masked", key))
                    pair.set(replacement)
        attributes.keep(kept_indexes)
        if self._summary is not None:
            self._summary.add(attributes, notes)

    def _matches(self, attributes: Attributes, index: i64) -> bool:
        text = attributes.text_at(index)
        if text is None:
            text = to_text(attributes.at(index).get()) if self._scans_all_types else ""
        return self._patterns is None or self._patterns.matches(text)


def _database_system(attributes: Attributes) -> str:
    for key in DATABASE_SYSTEM_KEYS:
        pair = attributes.find(key_of(key))
        system = None if pair is None else pair.text()
        if system:
            return system.lower()
    return ""
