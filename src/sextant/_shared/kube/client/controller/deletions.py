"""Deletion callbacks, which need no finalizer and so do not delay the deletion."""

import asyncio
import logging
from dataclasses import dataclass
from typing import Any

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import key_of, uid
from sextant._shared.kube.client.cache.informer import EventHandler, last_state
from sextant._shared.kube.client.controller.reconciler import Callback, ReconciledKind, decode, operator_runner
from sextant._shared.kube.client.controller.reconciliation import Context, OperatorDependencies
from sextant._shared.kube.client.controller.runner import Result, TerminalError

logger = logging.getLogger("sextant.operator")


@dataclass(frozen=True, slots=True)
class DeletionCallback(Callback):
    """A function that is registered with ``Operator.on_delete``."""

    timeout: float | None


class Deletions:
    """Calls a function with the last state of each deleted object, and retries it with back-off.

    Pending calls are kept in memory only. The work queue's keys are UIDs, since a name can be used again.
    """

    def __init__(
        self,
        name: str,
        callback: DeletionCallback,
        dependencies: OperatorDependencies,
        kind: ReconciledKind,
        delays: Clock,
    ) -> None:
        self._callback, self._dependencies, self._kind = callback, dependencies, kind
        self._pending: dict[str, JSONObject] = {}
        self.runner = operator_runner(name, self._sync, delays)
        handler = EventHandler(on_update=self._on_update, on_delete=lambda deleted: self._add(last_state(deleted)))
        self.runner.add_handler(kind.informer, handler)

    def _on_update(self, old: JSONObject, new: JSONObject) -> None:
        if uid(old) != uid(new):  # deleted and created again while the watch was down
            self._add(old)

    def _add(self, obj: JSONObject) -> None:
        if self._callback.matches(obj):
            self._pending[uid(obj)] = obj
            self.runner.enqueue(uid(obj))

    async def _sync(self, object_uid: str) -> Result | None:
        if (raw := self._pending.get(object_uid)) is None:
            return None
        callback = self._callback
        name = f"{callback.definition.resource.kind} {key_of(raw)} deleted"
        try:
            async with self._kind.locks.setdefault(key_of(raw), asyncio.Lock()):
                context: Context[Any] = Context(self._dependencies, callback.definition, raw)
                context.retries = self.runner.queue.failures(object_uid)
                with callback.span("On delete", raw):
                    obj = decode(callback.kind, raw, context)
                    result = await self._kind.calls.call(key_of(raw), callback.timeout, callback.function, obj, context)
        except Exception as error:
            logger.debug("%s: %s: %s", name, type(error).__name__, error)
            if isinstance(error, TerminalError):
                del self._pending[object_uid]
            raise
        logger.debug("%s: done", name)
        if isinstance(result, Result) and result.after > 0:
            return result
        del self._pending[object_uid]
        return None
