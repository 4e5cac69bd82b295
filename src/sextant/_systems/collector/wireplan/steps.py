"""The steps of a wire plan. Each walks a whole payload before the next starts, as processors and their groups do."""

from collections.abc import Callable
from typing import Any, Final, final

from mypy_extensions import i64

from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.wireplan.attributes import Attributes
from sextant._systems.collector.wireplan.nodes import INNER, ITEM, RESOURCE, SCOPE, Cursor, Node, Predicate
from sextant._systems.collector.wireplan.views import PayloadView, View

type Failed = Callable[[str, Exception], None]
"""Handles the error of the statement or condition with this text, according to the ``error_mode``."""
_NO_VIEWS: Final[list[View]] = []


@final
class Statement:
    """An editor with its ``where`` clause."""

    def __init__(self, text: str, edit: Node, condition: Node | None) -> None:
        self.text = text
        self.edit = edit
        self.condition = condition


@final
class Statements(Node):
    """OTTL's ``StatementSequence``."""

    def __init__(self, statements: list[Statement], failed: Failed) -> None:
        self._statements = statements
        self._on_error = failed

    def get(self, cursor: Cursor) -> object:
        for statement in self._statements:
            try:
                condition = statement.condition
                if condition is None or condition.test(cursor):
                    statement.edit.get(cursor)
            except (EvalError, ValueError, OverflowError) as error:
                on_error = self._on_error
                on_error(statement.text, error)
        return None


@final
class Conditions(Predicate):
    """OTTL's ``ConditionSequence``."""

    def __init__(self, texts: list[str], conditions: list[Node], failed: Failed) -> None:
        self._texts = texts
        self._conditions = conditions
        self._on_error = failed

    def may_hold(self, cursor: Cursor) -> bool:
        return any(condition.may_hold(cursor) for condition in self._conditions)

    def test(self, cursor: Cursor) -> bool:
        for index in range(len(self._conditions)):
            try:
                if self._conditions[index].test(cursor):
                    return True
            except (EvalError, ValueError, OverflowError) as error:
                on_error = self._on_error
                on_error(self._texts[index], error)
        return False


def _inner_group(payload: PayloadView, item: View) -> View | None:
    """Return the view whose children are a span's events or a metric's data points."""
    if not payload.is_metrics:
        return item
    return item.head() if item.has_data() else None


class Step:
    """One walk over a payload. ``caches`` has the processor's shared caches, by role."""

    def run(self, payload: PayloadView, cursor: Cursor, caches: dict[int, Attributes]) -> None:
        raise NotImplementedError


@final
class Edit(Step):
    """Runs ``edits`` on each message of the ``role`` that meets the ``condition``."""

    def __init__(self, role: i64, condition: Node | None, edits: list[Node], shares_cache: bool = False) -> None:
        self._role = role
        self._condition = condition
        self._edits = edits
        self._shares_cache = shares_cache

    def run(self, payload: PayloadView, cursor: Cursor, caches: dict[int, Attributes]) -> None:
        cursor.role = self._role
        cache = caches.setdefault(self._role, Attributes()) if self._shares_cache else None
        for resource in payload.resources():
            cursor.resource_group = resource
            if self._role == RESOURCE:
                self._visit(cursor, cache)
                continue
            for scope in resource.children():
                cursor.scope_group = scope
                if self._role == SCOPE:
                    self._visit(cursor, cache)
                else:
                    self._visit_items(payload, cursor, cache)

    def _visit_items(self, payload: PayloadView, cursor: Cursor, cache: Attributes | None) -> None:
        for item in cursor.scope_group.children():
            cursor.item = item
            if self._role == ITEM:
                self._visit(cursor, cache)
                continue
            group = _inner_group(payload, item)
            for index, inner in enumerate(_NO_VIEWS if group is None else group.children()):
                cursor.inner = inner
                cursor.event_index = index
                self._visit(cursor, cache)

    def _visit(self, cursor: Cursor, cache: Attributes | None) -> None:
        cursor.count_visit()
        cursor.item_cache = cache
        condition = self._condition
        if condition is None or condition.test(cursor):
            for edit in self._edits:
                edit.get(cursor)


@final
class Drop(Step):
    """Removes the messages that meet the condition of their role, and the groups that are left empty."""

    def __init__(self, conditions: dict[int, Node]) -> None:
        self._resource_condition = conditions.get(RESOURCE)
        self._scope_condition = conditions.get(SCOPE)
        self._item_condition = conditions.get(ITEM)
        self._inner_condition = conditions.get(INNER)
        self._visits_items = ITEM in conditions or INNER in conditions
        self._visits_scopes = self._visits_items or SCOPE in conditions

    def run(self, payload: PayloadView, cursor: Cursor, caches: dict[int, Attributes]) -> None:  # noqa: ARG002
        for request in payload.requests:
            request.keep_children(
                [resource for resource in request.children() if self._keeps_resource(payload, cursor, resource)]
            )
        payload.requests = [request for request in payload.requests if request.children()]

    def _keeps_resource(self, payload: PayloadView, cursor: Cursor, resource: View) -> bool:
        cursor.resource_group, cursor.role = resource, RESOURCE
        if self._resource_condition is not None and self._resource_condition.test(cursor):
            return False
        if self._visits_scopes:
            resource.keep_children(
                [scope for scope in resource.children() if self._keeps_scope(payload, cursor, scope)]
            )
        return bool(resource.children())

    def _keeps_scope(self, payload: PayloadView, cursor: Cursor, scope: View) -> bool:
        cursor.scope_group, cursor.role = scope, SCOPE
        if self._scope_condition is not None and self._scope_condition.test(cursor):
            return False
        if self._visits_items:
            scope.keep_children([item for item in scope.children() if self._keeps_item(payload, cursor, item)])
        return bool(scope.children())

    def _keeps_item(self, payload: PayloadView, cursor: Cursor, item: View) -> bool:
        cursor.count_visit()
        cursor.item, cursor.role = item, ITEM
        if self._item_condition is not None and self._item_condition.test(cursor):
            return False
        condition = self._inner_condition
        group = None if condition is None else _inner_group(payload, item)
        if condition is None or group is None:
            return True
        cursor.role = INNER
        if not condition.may_hold(cursor):
            return not payload.is_metrics or group.child_count() > 0
        kept_children: list[View] = []
        for index, inner in enumerate(group.children()):
            cursor.inner = inner
            cursor.event_index = index
            if not condition.test(cursor):
                kept_children.append(inner)
        group.keep_children(kept_children)
        return bool(kept_children) or not payload.is_metrics


@final
class OnDecoded(Step):
    """Lets ``change`` edit the decoded payload, for what no other step can express."""

    def __init__(self, change: Callable[[Any], None]) -> None:
        self._change = change

    def run(self, payload: PayloadView, cursor: Cursor, caches: dict[int, Attributes]) -> None:  # noqa: ARG002
        payload.change_decoded(self._change)


def run_steps(steps: list[Step], payload: PayloadView, client: object) -> None:
    """Run one processor's steps on a payload from ``client``."""
    if payload.requests:
        cursor = Cursor(payload.requests[0], client)
        caches: dict[int, Attributes] = {}
        for step in steps:
            step.run(payload, cursor, caches)
