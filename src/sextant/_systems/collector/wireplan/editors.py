"""The nodes of OTTL's most used editors, on encoded attribute maps. ``OnDecodedMap`` runs any of the others."""

from collections.abc import Callable
from typing import Any, Final, final

from librt.vecs import append, vec
from mypy_extensions import i64

from sextant._systems.collector.pdata.wire_reader import key_of
from sextant._systems.collector.wireplan.attributes import Attributes, Pair, attributes_of, empty_pair
from sextant._systems.collector.wireplan.nodes import Constant, Converted, Cursor, Matcher, Memo, Node
from sextant._systems.collector.wireplan.paths import NIL, WholeMap

_MAX_LINEAR_LOOKUPS: Final = 16
"""To look up more keys than this in a map, it is first indexed in a dict."""
type Replace = Callable[[Any, str], str | None]


def _encoded_map(node: Node, cursor: Cursor) -> Attributes | None:
    """Return a copy of the map in an attribute or a body, if ``node`` is the path to one that is still encoded."""
    pair = node.source_pair(cursor)
    return None if pair is None else pair.inner()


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
        elif isinstance(target, WholeMap) and (inner := _encoded_map(value, cursor)) is not None:
            cursor.attributes(target.role).replace(inner)
        else:
            target.set(cursor, value.get(cursor))
        return None


@final
class SetValue(Node):
    """``set`` of an attribute or a body to another or to a constant. A scalar or a map is copied as it is encoded."""

    def __init__(self, target: Node, source: Node | None, constant: object = None) -> None:
        self._target = target
        self._source = source
        self._constant = empty_pair()
        self._constant.set(constant)

    def get(self, cursor: Cursor) -> object:
        source, pair = self._source, self._constant
        if source is not None:
            found = source.source_pair(cursor)
            if found is None or not (found.is_scalar() or found.opened() is not None):
                self._target.set(cursor, source.get(cursor))
                return None
            pair = NIL if found.is_nil() else found  # an empty value on the way to the target becomes a map
        entry = self._target.target_pair(cursor)
        if entry is None or entry.message is not None:  # decoding a source that encloses the entry would detach it
            self._target.set(cursor, pair.get() if source is None or pair.is_scalar() else source.get(cursor))
        else:
            entry.copy_from(pair)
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
class OnInnerMap(Node):
    """An ``editor`` of a map in an attribute or a body. If that is decoded or no map, ``otherwise`` runs."""

    def __init__(self, target: Node, editor: MapEditor, otherwise: Node) -> None:
        self._target = target
        self._editor = editor
        self._otherwise = otherwise

    def get(self, cursor: Cursor) -> object:
        inner, editor = self._editable(cursor), self._editor
        if inner is None:
            return self._otherwise.get(cursor)
        if not isinstance(editor, Merge):
            editor.edit(inner, cursor)
            return None
        source = editor.source_attributes(cursor)
        if self._editable(cursor) is not inner:  # reading the source has decoded the target
            return self._otherwise.get(cursor)
        editor.merge(inner, source.copy() if editor.is_shared else source)  # it may enclose the target
        return None

    def _editable(self, cursor: Cursor) -> Attributes | None:
        pair = self._target.source_pair(cursor)
        pair = None if pair is None or pair.opened() is None else self._target.target_pair(cursor)
        return None if pair is None else pair.editable()


@final
class OnDecodedMap(MapEditor):
    """Runs an editor from OTTL's compiler on a decoded copy of the map, which then replaces the map.

    ``run`` is the editor. ``lent`` is its target argument, which holds the copy while it runs.
    """

    def __init__(self, role: i64, lent: Constant, run: Callable[[Any], object]) -> None:
        super().__init__(role)
        self._decoded_map = lent
        self._run = run

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:
        run = self._run
        decoded = self._decoded_map.value = attributes.to_map()
        try:
            run(cursor)
        finally:
            self._decoded_map.value = None
            attributes.replace(attributes_of(decoded))


@final
class DeleteKey(MapEditor):
    """``delete_key``."""

    def __init__(self, role: i64, key: Node) -> None:
        super().__init__(role)
        self._key = key
        self._constant = key_of(str(key.value)) if isinstance(key, Constant) else None

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:
        attributes.remove(key_of(str(self._key.get(cursor))) if self._constant is None else self._constant)


@final
class KeepKeys(MapEditor):
    """``keep_keys``, ``keep_matching_keys`` and ``delete_matching_keys``: keeps keys whose match is ``kept``."""

    def __init__(self, role: i64, matcher: Matcher, kept: bool) -> None:
        super().__init__(role)
        self._matcher = matcher
        self._keeps_matches = kept

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:  # noqa: ARG002
        kept_indexes = vec[i64](capacity=attributes.count())
        for index in range(attributes.count()):
            if self._matcher.matches(attributes.key_at(index).text) == self._keeps_matches:
                kept_indexes = append(kept_indexes, index)
        attributes.keep(kept_indexes)


@final
class Limit(MapEditor):
    """``limit``."""

    def __init__(self, role: i64, limit: i64, priority_keys: list[str]) -> None:
        super().__init__(role)
        self._limit = limit
        self._priority_keys = priority_keys
        self._priority = set(priority_keys)

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:  # noqa: ARG002
        if attributes.count() <= self._limit:
            return
        remaining = self._limit
        for key in self._priority_keys:
            if attributes.index(key_of(key)) >= 0:
                remaining -= 1
        allowed = set(self._priority)
        keys = [attributes.key_at(index).text for index in range(attributes.count())]
        for key in keys:
            if remaining > 0 and key not in self._priority:
                allowed.add(key)
                remaining -= 1
        attributes.keep(vec[i64]([index for index in range(len(keys)) if keys[index] in allowed]))


@final
class Truncate(MapEditor):
    """``truncate_all``, with a ``marker`` that fits into the ``limit``."""

    def __init__(self, role: i64, limit: i64, marker: str) -> None:
        super().__init__(role)
        self._limit = limit
        self._marker = marker
        self._max_prefix_bytes: i64 = limit - len(marker.encode())

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:  # noqa: ARG002
        for index in range(attributes.count()):
            text = attributes.text_at(index, self._limit)
            if text is not None and len(text) > self._limit >> 2:
                data = text.encode()
                if len(data) > self._limit:
                    is_ascii = len(data) == len(text)
                    prefix = (
                        text[: self._max_prefix_bytes]
                        if is_ascii
                        else data[: self._max_prefix_bytes].decode("utf-8", "ignore")
                    )
                    attributes.at(index).set(prefix + self._marker)


@final
class Flatten(MapEditor):
    """``flatten`` without ``resolveConflicts``. For duplicate names, the first position gets the last value."""

    def __init__(self, role: i64, prefix: str, depth: i64) -> None:
        super().__init__(role)
        self._prefix = f"{prefix}." if prefix else ""
        self._depth = depth

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:  # noqa: ARG002
        leaves: dict[str, Pair] = {}
        self._collect(leaves, self._prefix, attributes.pairs(), 0)
        flat = Attributes()
        for name, pair in leaves.items():
            flat.add(key_of(name)).copy_from(pair)
        attributes.replace(flat)

    def _collect(self, leaves: dict[str, Pair], prefix: str, pairs: list[Pair], depth: i64) -> None:
        for pair in pairs:
            inner = pair.elements() if depth < self._depth else None
            if inner is None:
                leaves[prefix + pair.key.text] = pair
            else:
                self._collect(leaves, f"{prefix}{pair.key.text}.", inner, depth + 1)


@final
class Merge(MapEditor):
    """``merge_maps``."""

    def __init__(self, role: i64, source: Node, strategy: str) -> None:
        super().__init__(role)
        self._source = source
        self._constant_source = attributes_of(source.value) if isinstance(source, Constant) else None
        is_whole = isinstance(source, Converted) and isinstance(source.source, WholeMap)
        self.is_shared = is_whole or self._constant_source is not None
        """Whether ``source_attributes`` gives the source itself, rather than a copy."""
        self._inserts = strategy != "update"
        self._updates = strategy != "insert"

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:
        self.merge(attributes, self.source_attributes(cursor))

    def merge(self, attributes: Attributes, source: Attributes) -> None:
        pairs = source.pairs()
        by_key: dict[str, Pair] = {}
        uses_index = len(pairs) > _MAX_LINEAR_LOOKUPS
        if uses_index:
            for pair in reversed(attributes.pairs()):
                by_key[pair.key.text] = pair
        for pair in pairs:
            existing = by_key.get(pair.key.text) if uses_index else attributes.find(pair.key)
            if existing is None:
                if self._inserts:
                    added = attributes.add(pair.key) if self.is_shared else attributes.adopt(pair)
                    added.copy_from(pair)
                    if uses_index:
                        by_key[pair.key.text] = added
            elif self._updates:
                existing.copy_from(pair)

    def source_attributes(self, cursor: Cursor) -> Attributes:
        source = self._source
        if self._constant_source is not None:
            return self._constant_source
        if not isinstance(source, Converted):
            return attributes_of(source.get(cursor))
        unconverted = source.source
        if isinstance(unconverted, WholeMap):
            return cursor.attributes(unconverted.role)
        inner = _encoded_map(unconverted, cursor)
        if inner is not None:
            return inner
        value = unconverted.get(cursor)
        return attributes_of(value if isinstance(value, dict) else source.converted(value))


@final
class Replacer:
    """Applies ``replace`` to strings. ``pure`` is its memoized form, if the result depends on the string alone."""

    def __init__(self, replace: Replace, pure: Memo | None) -> None:
        self._replace = replace
        self._memo = pure

    def replaced(self, cursor: Cursor, text: str | None) -> str | None:
        if text is None:
            return None
        replace = self._replace
        replacement = replace(cursor, text) if self._memo is None else self._memo.call(text)
        return replacement if isinstance(replacement, str) else None


@final
class ReplaceOne(Node):
    """``replace_pattern`` and ``replace_match``."""

    def __init__(self, target: Node, replacer: Replacer) -> None:
        self._target = target
        self._replacer = replacer

    def get(self, cursor: Cursor) -> object:
        text = self._target.get(cursor)
        replacement = self._replacer.replaced(cursor, text if isinstance(text, str) else None)
        if replacement is not None:
            self._target.set(cursor, replacement)
        return None


@final
class ReplaceValues(MapEditor):
    """``replace_all_matches``, and ``replace_all_patterns`` in the mode ``value``."""

    def __init__(self, role: i64, replacer: Replacer) -> None:
        super().__init__(role)
        self._replacer = replacer

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:
        for index in range(attributes.count()):
            replacement = self._replacer.replaced(cursor, attributes.text_at(index))
            if replacement is not None:
                replacement.encode()  # refuses a lone surrogate, which ``set`` would replace
                attributes.at(index).set(replacement)


@final
class ReplaceKeys(MapEditor):
    """``replace_all_patterns`` in the mode ``key``. Of duplicate keys, the first position gets the last value."""

    def __init__(self, role: i64, replacer: Replacer) -> None:
        super().__init__(role)
        self._replacer = replacer

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:
        by_key: dict[str, int] = {}
        for index in range(attributes.count()):
            key = attributes.key_at(index).text
            replacement = self._replacer.replaced(cursor, key)
            if replacement is not None:
                attributes.rename(index, key_of(replacement))
            by_key[key if replacement is None else replacement] = index
        if len(by_key) < attributes.count():
            attributes.keep(vec[i64](list(by_key.values())))
