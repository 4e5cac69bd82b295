"""Wraps third-party plug-ins: missing hooks get their defaults, and errors name the plug-in."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import numpy as np

from sextant._shared.foundation.errors import SextantError
from sextant._systems.kubernetes.scheduler.columns import Columns, Mask, Numbers
from sextant._systems.kubernetes.scheduler.framework import MAX_NODE_SCORE, Change, Plugin, Rejection, Scope
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo


class PluginError(SextantError):
    """A plug-in raised or returned an invalid result. This fails the pod's attempt, not the scheduler."""


class GuardedPlugin(Plugin):
    """Wraps any object that implements some of ``Plugin``'s hooks."""

    def __init__(self, inner: Any, name: str = "") -> None:
        self._inner = inner
        self.name = name or inner.name
        self.weight = getattr(inner, "weight", Plugin.weight)
        self.events = frozenset(getattr(inner, "events", Plugin.events))
        self.pod_fields = tuple(getattr(inner, "pod_fields", ()))
        self.node_fields = tuple(getattr(inner, "node_fields", ()))

    def implements(self, hook: str) -> bool:
        return self._inner.implements(hook) if isinstance(self._inner, Plugin) else hasattr(self._inner, hook)

    def begin(self, pod: PodInfo, columns: Columns) -> None:
        self._call("begin", pod, columns)

    def refuse(self, pod: PodInfo) -> str:
        return str(self._call("refuse", pod) or "")

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        answer = self._call("filter", pod, columns)
        with self._blamed("filter"):
            return [
                Rejection(rejection.reason, _per_slot(rejection.nodes, np.bool_, columns), rejection.resolvable)
                for rejection in answer or ()
            ]

    def score(self, pod: PodInfo, columns: Columns, feasible: Mask) -> Numbers:
        answer = self._call("score", pod, columns, feasible)
        with self._blamed("score"):
            scores: Numbers = np.where(feasible, _per_slot(answer, np.float64, columns), 0.0)
            wrong = scores[~((scores >= 0) & (scores <= MAX_NODE_SCORE))]
            if len(wrong):
                raise ValueError(f"score {wrong[0]:g} is not in the range of [0, {MAX_NODE_SCORE}]")
        return np.floor(scores)

    def helps(self, pod: PodInfo, change: Change, columns: Columns) -> bool:
        return bool(self._call("helps", pod, change, columns))

    def reserve(self, pod: PodInfo, node: str) -> None:
        self._call("reserve", pod, node)

    async def pre_bind(self, pod: PodInfo, node: str) -> None:
        pending = self._call("pre_bind", pod, node)
        with self._blamed("pre_bind"):
            await pending

    def unreserve(self, pod: PodInfo, node: str) -> None:
        self._call("unreserve", pod, node)

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return self._scope("filter_scope", pod, columns)

    def score_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return self._scope("score_scope", pod, columns)

    def _scope(self, hook: str, pod: PodInfo, columns: Columns) -> Scope:
        answer = self._call(hook, pod, columns)
        with self._blamed(hook):
            return Scope(answer)

    def _call(self, hook: str, *arguments: object) -> Any:
        with self._blamed(hook):
            return getattr(self._inner if hasattr(self._inner, hook) else super(), hook)(*arguments)

    @contextmanager
    def _blamed(self, hook: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            raise PluginError(f'running {hook} of plugin "{self.name}": {type(error).__name__}: {error}') from error


def as_plugins(given: Iterable[object]) -> list[Plugin]:
    return [plugin if isinstance(plugin, Plugin) else GuardedPlugin(plugin) for plugin in given]


def _per_slot(values: object, kind: type, columns: Columns) -> Any:
    array: Any = np.asarray(values, dtype=kind)
    if array.shape != (columns.capacity,):
        raise ValueError(f"expected one value for each of the {columns.capacity} slots, got the shape {array.shape}")
    return array
