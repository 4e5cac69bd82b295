"""The nodes of the processors that are configured without OTTL. The action ``delete`` uses OTTL's editors."""

from collections.abc import Callable
from typing import Any, Final, final

from librt.vecs import append, vec
from mypy_extensions import i64

from sextant.telemetry.pdata.wire_reader import key_of
from sextant.telemetry.wireplan.attributes import Attributes, Pair, empty_pair
from sextant.telemetry.wireplan.editors import MapEditor
from sextant.telemetry.wireplan.nodes import Cursor, Matcher, Memo, Predicate
from sextant.telemetry.wireplan.views import METRIC_NAME

# what ``redaction`` does with an attribute, by its key
KEEP: Final = object()
REMOVE: Final = object()
EXAMINE: Final = object()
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
class Redact(MapEditor):
    """``redaction`` of an attribute map.

    ``verdicts`` gives ``KEEP``, ``REMOVE`` or ``EXAMINE`` for a key. ``masked`` may replace an examined value, given
    the key, the value and the database system.
    """

    def __init__(self, role: i64, verdicts: Memo, masked: Callable[[str, Any, str], str | None]) -> None:
        super().__init__(role)
        self._verdicts = verdicts
        self._masked = masked

    def edit(self, attributes: Attributes, cursor: Cursor) -> None:  # noqa: ARG002
        kept_indexes, masked = vec[i64](capacity=attributes.count()), self._masked
        system: str | None = None
        for index in range(attributes.count()):
            key = attributes.key_at(index).text
            verdict = self._verdicts.call(key)
            if verdict is not REMOVE:
                kept_indexes = append(kept_indexes, index)
            if verdict is EXAMINE:
                system = _database_system(attributes) if system is None else system
                pair = attributes.at(index)
                replacement = masked(key, pair.get(), system)
                if replacement is not None:
                    pair.set(replacement)
        attributes.keep(kept_indexes)


def _database_system(attributes: Attributes) -> str:
    for key in DATABASE_SYSTEM_KEYS:
        pair = attributes.find(key_of(key))
        system = None if pair is None else pair.text()
        if system:
            return system.lower()
    return ""


@final
class UpdateMetric(Predicate):
    """``metrics_transform``'s ``update``, which then tells whether the metric has no data points.

    ``names`` gives a metric's new name, or None if more may change. Only then is it decoded, for ``change``.
    """

    def __init__(self, names: Memo, change: Callable[[Any], None]) -> None:
        self._names = names
        self._change = change

    def test(self, cursor: Cursor) -> bool:
        metric, change = cursor.item.settled(), self._change
        name = metric.text(METRIC_NAME)
        new_name = self._names.call(name)
        if not isinstance(new_name, str):
            message = metric.to_message()
            change(message)
            metric.set_message(message)
        elif new_name != name:
            metric.set_text(METRIC_NAME, new_name)
        return not metric.point_count()
