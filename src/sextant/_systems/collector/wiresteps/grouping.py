"""The step of ``groupbyattrs``.

The result is a tree of ``_Group``: resources, their scopes and, for data points, metrics and their data. An item's
*moved* attributes choose the resource. The *path* from there to the item's group is that of its origin.
"""

from collections.abc import Callable
from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64

from sextant._systems.collector.pdata.wire_reader import Key, key_of
from sextant._systems.collector.pdata.wire_writer import write_bytes
from sextant._systems.collector.wireplan.attributes import Attributes, read_attributes
from sextant._systems.collector.wireplan.nodes import Cursor
from sextant._systems.collector.wireplan.steps import Step
from sextant._systems.collector.wireplan.views import METRIC_NAME, PayloadView, View
from sextant._systems.collector.wiresteps.identities import map_identity

_RESOURCES: Final = 0x0A
_HEAD: Final = 0x0A
_ATTRIBUTES: Final = 0x0A
_SCOPES: Final = 0x12
_METRICS: Final = 0x12
_SCOPE_NAME: Final = 0x0A
_SCOPE_VERSION: Final = 0x12
_METRIC_UNIT: Final = 0x1A
_TEMPORALITY: Final = 0x10
_IS_MONOTONIC: Final = 0x18


@final
class _Level:
    """A message on a path: what identifies it among its siblings, its tag, and its fields but for its children."""

    def __init__(self, identity: object, tag: i64, fields: bytes) -> None:
        self.identity = identity
        self.tag = tag
        self.fields = fields


@final
class _Group:
    """A message of the result, with the fields that are already written and the groups within it."""

    def __init__(self, tag: i64) -> None:
        self.tag = tag
        self.out = BytesWriter()
        self.children: dict[object, _Group] = {}

    def child(self, level: _Level) -> _Group:
        child = self.children.get(level.identity)
        if child is None:
            child = self.children[level.identity] = _Group(level.tag)
            child.out.write(level.fields)
        return child

    def finish(self, cursor: Cursor) -> bytes:
        cursor.count_visit()
        for child in self.children.values():
            write_bytes(self.out, child.tag, child.finish(cursor))
        self.children.clear()
        return self.out.getvalue()


def _head_field(message: bytes) -> bytes:
    out = BytesWriter()
    write_bytes(out, _HEAD, message)
    return out.getvalue()


def _resource_level(resource: View, moved: bytes) -> _Level:
    attributes = resource.attributes().copy()
    for pair in read_attributes(moved, _ATTRIBUTES, 0, len(moved)).pairs():
        attributes.entry(pair.key).copy_from(pair)
    return _Level(map_identity(attributes.pairs()), _RESOURCES, _head_field(attributes.encoded()))


def _scope_level(scope: View, is_metrics: bool) -> _Level:
    attributes = map_identity(scope.attributes().pairs()) if is_metrics else b""
    identity = (scope.binary(_SCOPE_NAME), scope.binary(_SCOPE_VERSION), attributes)
    return _Level(identity, _SCOPES, _head_field(scope.encoded()))


def _metric_path(scope: _Level, metric: View) -> list[_Level]:
    data = metric.head()
    kind = (metric.head_tag, data.enum(_TEMPORALITY), data.boolean(_IS_MONOTONIC))
    identity = (metric.binary(METRIC_NAME), metric.binary(_METRIC_UNIT), kind)
    return [scope, _Level(identity, _METRICS, metric.frame()), _Level(None, metric.head_tag, data.shell())]


@final
class _Regrouping:
    """The work on one payload."""

    def __init__(self, keys: list[Key], cursor: Cursor) -> None:
        self.root = _Group(0)
        self.grouped_items = 0
        self.other_items = 0
        self._keys = keys
        self._cursor = cursor
        self._resources: dict[bytes, _Group] = {}  # for the resource that is being read, by moved attributes

    def add_resource(self, resource: View, is_metrics: bool) -> None:
        self._resources.clear()
        for scope in resource.children():
            level = _scope_level(scope.head().settled(), is_metrics)
            if not is_metrics:
                self._add_items(resource, [level], scope)
                continue
            for metric in scope.children():
                if metric.settled().has_data():
                    self._add_items(resource, _metric_path(level, metric), metric.head())

    def _add_items(self, resource: View, path: list[_Level], parent: View) -> None:
        for item in parent.children():
            self._cursor.count_visit()
            moved = self._take_attributes(item)
            group = self._resources.get(moved)
            if group is None:
                group = self._resources[moved] = self.root.child(_resource_level(resource.head(), moved))
            for level in path:
                group = group.child(level)
            item.append_to(group.out, parent.layout.children_tag)
            if moved:
                self.grouped_items += 1
            else:
                self.other_items += 1

    def _take_attributes(self, item: View) -> bytes:
        out = BytesWriter()
        for key in self._keys:
            pair = item.attributes().find(key)
            if pair is not None:
                pair.write(out, _ATTRIBUTES)
                item.attributes().remove(key)
        return out.getvalue()


@final
class Regroup(Step):
    """Moves the attributes with these ``keys`` to resources, and merges equal resources.

    ``report`` gets the numbers of resources, of items that had such an attribute, and of the other items.
    """

    def __init__(self, keys: list[str], report: Callable[[int, int, int], None]) -> None:
        self._keys = [key_of(key) for key in keys]
        self._report = report

    def run(self, payload: PayloadView, cursor: Cursor, caches: dict[int, Attributes]) -> None:  # noqa: ARG002
        work = _Regrouping(self._keys, cursor)
        for resource in payload.resources():
            work.add_resource(resource, payload.is_metrics)
        self._report(len(work.root.children), work.grouped_items, work.other_items)
        data = work.root.finish(cursor)
        payload.requests = [View(payload.requests[0].layout, data, 0, 0, len(data))] if data else []
