"""Takes what matches a route of the ``routing`` connector out of an encoded request."""

from collections.abc import Callable
from typing import final

from librt.strings import BytesWriter
from mypy_extensions import i64

from sextant._systems.collector.pdata.wire_writer import write_bytes
from sextant._systems.collector.wireplan.nodes import INNER, ITEM, RESOURCE, SCOPE, Cursor
from sextant._systems.collector.wireplan.steps import Statement
from sextant._systems.collector.wireplan.views import View


@final
class Selection:
    """Runs a route's ``statement`` on the messages of the ``role``.

    ``on_error`` gets what the statement raises, and returns whether the message stays for the later routes.
    """

    def __init__(self, role: i64, statement: Statement, is_copy: bool, on_error: Callable[[Exception], bool]) -> None:
        self._role = role
        self._statement = statement
        self._is_copy = is_copy
        self._on_error = on_error

    def take(self, request: View, client: object) -> bytes:
        """Return a request of the matching messages. Unless they are copied, they leave ``request``."""
        cursor = Cursor(request, client)
        cursor.role = self._role
        return self._take_children(request, RESOURCE, cursor)

    def _take_children(self, parent: View, role: i64, cursor: Cursor) -> bytes:
        out = BytesWriter()
        tag = parent.layout.children_tag
        kept: list[View] = []
        for child in parent.children():
            _move(cursor, role, child)
            if role == self._role:
                stays = self._take_whole(out, tag, child, cursor)
            else:
                stays = self._take_part(out, tag, child, role, cursor)
            if stays:
                kept.append(child)
        parent.keep_children(kept)
        return out.getvalue()

    def _take_whole(self, out: BytesWriter, tag: i64, message: View, cursor: Cursor) -> bool:
        """Append the message if it matches, and return whether it stays."""
        condition = self._statement.condition
        try:
            if condition is not None and not condition.test(cursor):
                return True
            self._statement.edit.get(cursor)
        except Exception as error:  # noqa: BLE001 - the connector decides
            return self._on_error(error)
        message.append_to(out, tag)
        return self._is_copy

    def _take_part(self, out: BytesWriter, tag: i64, group: View, role: i64, cursor: Cursor) -> bool:
        """Append a resource, scope or metric with what matches in it, and return whether anything stays in it."""
        if role != ITEM:
            taken = self._take_children(group, SCOPE if role == RESOURCE else ITEM, cursor)
            if taken:
                write_bytes(out, tag, group.frame() + taken)
            return group.child_count() > 0
        taken = self._take_children(group.head(), INNER, cursor) if group.has_data() else b""
        if taken:
            metric = BytesWriter()
            metric.write(group.frame())
            write_bytes(metric, group.head_tag, taken + group.head().shell())
            write_bytes(out, tag, metric.getvalue())
        return group.point_count() > 0


def _move(cursor: Cursor, role: i64, view: View) -> None:
    cursor.count_visit()
    if role == RESOURCE:
        cursor.resource_group = view
    elif role == SCOPE:
        cursor.scope_group = view
    elif role == ITEM:
        cursor.item = view
    else:
        cursor.inner = view
