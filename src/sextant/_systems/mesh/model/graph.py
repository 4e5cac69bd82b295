"""Incremental computation: a memoized value records its dependencies and is recomputed only if they change.

A change marks all dependent values as suspect (possibly stale). When a suspect value is requested, its dependencies are
refreshed in the order in which it read them. If the new result equals the old one, the old object is kept and the
change propagates no further.
"""

from collections.abc import Callable, Hashable
from functools import wraps
from typing import Any, cast

from sextant._shared.foundation.errors import SextantError

type Key = tuple[Any, ...]


class _Node:
    __slots__ = ("changed_at", "inputs", "is_suspect", "key", "readers", "value", "verified_at")

    def __init__(self, key: Key, *, is_suspect: bool) -> None:
        self.key = key
        self.value: Any = None
        self.inputs: dict[_Node, None] = {}
        self.readers: set[_Node] = set()
        self.is_suspect = is_suspect
        self.changed_at = 0
        self.verified_at = -1


class _Outdated(BaseException):
    """Unwinds a computation whose graph has changed during a pause."""


class Graph:
    """A dependency graph of memoized values. The values are shared and must not be mutated."""

    def __init__(self) -> None:
        self.revision = 0
        self._nodes: dict[Key, _Node] = {}
        self._reading: dict[_Node, None] = {}
        """The dependencies of the value being computed.

        Between computations, the values requested since ``collect``.
        """
        self._after_refresh: Callable[[], None] | None = None
        self._collections = 0

    def read(self, *key: Hashable) -> None:
        """Record that the value being computed depends on the input that the arguments identify."""
        node = self._nodes.get(key)
        if node is None:
            node = self._nodes[key] = _Node(key, is_suspect=False)
        self._reading[node] = None

    def touch(self, *key: Hashable) -> None:
        """Record that the input that the arguments identify has changed, and mark its dependents as possibly stale."""
        self.revision += 1
        if (node := self._nodes.get(key)) is None:
            return
        node.changed_at = self.revision
        pending = list(node.readers)
        while pending:
            reader = pending.pop()
            if not reader.is_suspect:
                reader.is_suspect = True
                pending += reader.readers

    def value(self, key: Key) -> Any:
        """Return the memoized result for ``key``, which is a function followed by its arguments.

        The function is called as ``key[0](self, *key[1:])``. A ``SextantError`` is cached like a result.
        """
        node = self._nodes.get(key)
        if node is None:
            node = self._nodes[key] = _Node(key, is_suspect=True)
        self._reading[node] = None
        if node.is_suspect:
            self._refresh(node)
        if isinstance(node.value, SextantError):
            raise node.value.with_traceback(None)
        return node.value

    def compute_with_pauses(self, compute: Callable[[], object], pause: Callable[[], None]) -> bool:
        """Run ``compute``, and call ``pause`` after each refreshed value. During it, others may use the graph.

        If they change it, the unfinished values are given up and the result is False.
        """
        requested = self._reading
        version = (self.revision, self._collections)

        def step_aside() -> None:
            reading = self._reading
            self._reading, self._after_refresh = requested, None
            try:
                pause()
            finally:
                self._reading, self._after_refresh = reading, step_aside
            if version != (self.revision, self._collections):
                raise _Outdated

        self._after_refresh = step_aside
        try:
            compute()
        except _Outdated:
            return False
        finally:
            self._after_refresh = None
        return True

    def collect(self) -> None:
        """Evict the cached values that have not been used since the last call."""
        wanted = set(self._reading)
        self._reading.clear()
        self._collections += 1
        unused = [node for node in self._nodes.values() if not node.readers and node not in wanted]
        while unused:
            node = unused.pop()
            del self._nodes[node.key]
            for source in node.inputs:
                source.readers.remove(node)
                if not source.readers and source not in wanted:
                    unused.append(source)

    def _refresh(self, node: _Node) -> None:
        if node.verified_at < 0 or self._has_new_input(node):
            self._compute(node)
        node.is_suspect, node.verified_at = False, self.revision
        if self._after_refresh is not None:
            self._after_refresh()

    def _has_new_input(self, node: _Node) -> bool:
        for source in node.inputs:
            if source.is_suspect:
                self._refresh(source)
            if source.changed_at > node.verified_at:
                return True
        return False

    def _compute(self, node: _Node) -> None:
        outer, self._reading = self._reading, {}
        try:
            value = node.key[0](self, *node.key[1:])
        except SextantError as error:
            value = error
        finally:
            inputs, self._reading = self._reading, outer
        for source in node.inputs.keys() - inputs.keys():
            source.readers.remove(node)
        for source in inputs:
            source.readers.add(node)
        node.inputs = inputs
        if node.verified_at < 0 or value != node.value:
            node.value, node.changed_at = value, self.revision


def derived[F: Callable[..., Any]](function: F) -> F:
    """Decorator that memoizes a pure function of a graph and hashable positional arguments in that graph."""

    @wraps(function)
    def remembered(graph: Graph, *arguments: Hashable) -> Any:
        return graph.value((function, *arguments))

    return cast("F", remembered)
