"""The nodes of OTTL's most used editors, on encoded attribute maps. ``OnDecodedMap`` runs any of the others."""

from collections.abc import Callable
from typing import Any, final

from mypy_extensions import i64

from sextant.telemetry.wireplan.attributes import Attributes, Pair, attributes_of
from sextant.telemetry.wireplan.nodes import (
    LONGEST_REMEMBERED,
    REMEMBERED_TEXTS,
    Constant,
    Converted,
    Cursor,
    Matcher,
    Node,
)
from sextant.telemetry.wireplan.paths import WholeMap

Replace = Callable[[Any, str], str | None]


@final
class Set(Node):
    """``set``."""

    def __init__(self, target: Node, value: Node) -> None:
        self._target = target
        self._value = value

    def get(self, cursor: Cursor) -> object:
        target, value = self._target, self._value
        if isinstance(target, WholeMap) and isinstance(value, WholeMap):
            cursor.attributes(target.role).replace(cursor.attributes(value.role).copy())
        else:
            target.set(cursor, value.get(cursor))
        return None


class MapEditor(Node):
    """An editor of the attribute map or the cache that ``role`` selects."""

    def __init__(self, role: i64) -> None:
        self.role = role

    def get(self, cursor: Cursor) -> object:
        self.edit(cursor.attributes(self.role), cursor)
        return None

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:
        raise NotImplementedError


@final
class OnDecodedMap(MapEditor):
    """An editor from OTTL's compiler, ``run``, whose target ``lent`` is a decoded copy that then replaces the map."""

    def __init__(self, role: i64, lent: Constant, run: Callable[[Any], object]) -> None:
        super().__init__(role)
        self._lent = lent
        self._run = run

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:
        run = self._run
        decoded = self._lent.value = attributes.to_map()
        try:
            run(cursor)
        finally:
            self._lent.value = None
            attributes.replace(attributes_of(decoded))


@final
class DeleteKey(MapEditor):
    """``delete_key``."""

    def __init__(self, role: i64, key: Node) -> None:
        super().__init__(role)
        self._key = key

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:
        key = self._key.get(cursor)
        assert isinstance(key, str)
        attributes.remove(key)


@final
class KeepKeys(MapEditor):
    """``keep_keys``, ``keep_matching_keys`` and ``delete_matching_keys``: keeps keys whose match is ``kept``."""

    def __init__(self, role: i64, matcher: Matcher, kept: bool) -> None:
        super().__init__(role)
        self._matcher = matcher
        self._kept = kept

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:  # noqa: ARG002
        attributes.pairs = [pair for pair in attributes.pairs if self._matcher.matches(pair.key) == self._kept]


@final
class Limit(MapEditor):
    """``limit``."""

    def __init__(self, role: i64, limit: int, priority_keys: list[str]) -> None:
        super().__init__(role)
        self._limit = limit
        self._priority_keys = priority_keys
        self._priority = set(priority_keys)

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:  # noqa: ARG002
        if len(attributes.pairs) <= self._limit:
            return
        room = self._limit
        for key in self._priority_keys:
            if attributes.find(key) is not None:
                room -= 1
        allowed = set(self._priority)
        for pair in attributes.pairs:
            if room > 0 and pair.key not in self._priority:
                allowed.add(pair.key)
                room -= 1
        attributes.pairs = [pair for pair in attributes.pairs if pair.key in allowed]


@final
class Truncate(MapEditor):
    """``truncate_all``, with a ``marker`` that fits into the ``limit``."""

    def __init__(self, role: i64, limit: i64, marker: str) -> None:
        super().__init__(role)
        self._limit = limit
        self._marker = marker
        self._room: i64 = limit - len(marker.encode())

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:  # noqa: ARG002
        for pair in attributes.pairs:
            if pair.may_exceed(self._limit):
                data = (pair.text() or "").encode()
                if len(data) > self._limit:
                    pair.set(data[: self._room].decode("utf-8", "ignore") + self._marker)


@final
class Merge(MapEditor):
    """``merge_maps``."""

    def __init__(self, role: i64, source: Node, strategy: str) -> None:
        super().__init__(role)
        self._source = source
        self._fixed = attributes_of(source.value) if isinstance(source, Constant) else None
        self._inserts = strategy != "update"
        self._updates = strategy != "insert"

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:
        pairs = list(self._read(cursor).pairs)
        known: dict[str, Pair] = {}
        for pair in reversed(attributes.pairs):
            known[pair.key] = pair
        for pair in pairs:
            found = known.get(pair.key)
            if found is None:
                if self._inserts:
                    added = known[pair.key] = attributes.add(pair.key)
                    added.copy_from(pair)
            elif self._updates:
                found.copy_from(pair)

    def _read(self, cursor: Cursor) -> Attributes:
        source = self._source
        if self._fixed is not None:
            return self._fixed
        if not isinstance(source, Converted):
            return attributes_of(source.get(cursor))
        unconverted = source.source
        if isinstance(unconverted, WholeMap):
            return cursor.attributes(unconverted.role)
        value = unconverted.get(cursor)
        return attributes_of(value if isinstance(value, dict) else source.converted(value))


@final
class Replacer:
    """Replaces within a string, or returns None. If the result depends on the string alone, the latest are kept."""

    def __init__(self, replace: Replace, is_pure: bool) -> None:
        self._replace = replace
        self._is_pure = is_pure
        self._results: dict[str, str | None] = {}

    def replaced(self, cursor: Cursor, text: str | None) -> str | None:
        if text is None:
            return None
        if text in self._results:
            return self._results[text]
        replace = self._replace
        new = replace(cursor, text)
        if self._is_pure and len(text) <= LONGEST_REMEMBERED and (new is None or len(new) <= LONGEST_REMEMBERED):
            if len(self._results) >= REMEMBERED_TEXTS:
                self._results.clear()
            self._results[text] = new
        return new


@final
class ReplaceOne(Node):
    """``replace_pattern`` and ``replace_match``."""

    def __init__(self, target: Node, replacer: Replacer) -> None:
        self._target = target
        self._replacer = replacer

    def get(self, cursor: Cursor) -> object:
        text = self._target.get(cursor)
        new = self._replacer.replaced(cursor, text if isinstance(text, str) else None)
        if new is not None:
            self._target.set(cursor, new)
        return None


@final
class ReplaceValues(MapEditor):
    """``replace_all_matches``, and ``replace_all_patterns`` in the mode ``value``."""

    def __init__(self, role: i64, replacer: Replacer) -> None:
        super().__init__(role)
        self._replacer = replacer

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:
        for pair in attributes.pairs:
            new = self._replacer.replaced(cursor, pair.text())
            if new is not None:
                new.encode()  # refuses a lone surrogate, which ``set`` would replace
                pair.set(new)


@final
class ReplaceKeys(MapEditor):
    """``replace_all_patterns`` in the mode ``key``. Of equal keys, the last value remains in the first place."""

    def __init__(self, role: i64, replacer: Replacer) -> None:
        super().__init__(role)
        self._replacer = replacer

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:
        by_key: dict[str, Pair] = {}
        for pair in attributes.pairs:
            new = self._replacer.replaced(cursor, pair.key)
            if new is not None:
                new.encode()  # refuses a lone surrogate
                pair.rename(new)
            by_key[pair.key] = pair
        if len(by_key) < len(attributes.pairs):
            attributes.pairs = list(by_key.values())
