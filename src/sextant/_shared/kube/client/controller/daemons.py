"""Daemons: a long-running function for each object, from when the object appears until it is deleted."""

import asyncio
import contextlib
import inspect
from typing import Any

import msgspec

from sextant._shared.foundation.clock import Clock, call_later
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.patch import merge
from sextant._shared.kube.client.cache.informer import EventHandler, last_state
from sextant._shared.kube.client.controller import blocking
from sextant._shared.kube.client.controller.custom import CustomResource
from sextant._shared.kube.client.controller.failures import Failure
from sextant._shared.kube.client.controller.reconciler import Callback, ReconciledKind, decode
from sextant._shared.kube.client.controller.reconciliation import Context, OperatorDependencies
from sextant._shared.kube.client.controller.runner import Result, TerminalError

_STOP_SECONDS = 5.0
_MAX_RESTART_SECONDS = 300


class _Stopped(BaseException):
    """Ends a daemon's thread, as CancelledError ends a task. ``except Exception`` does not catch it."""


class DaemonContext[C: CustomResource[Any, Any] | JSONMapping](Context[C]):
    """The context of a daemon. ``sleep`` writes the status and reads the object again."""

    def __init__(
        self,
        dependencies: OperatorDependencies,
        callback: Callback,
        kind: ReconciledKind,
        raw: JSONObject,
        delays: Clock,
    ) -> None:
        super().__init__(dependencies, callback.definition, raw)
        self.stopped = False
        """Whether the daemon has been asked to end."""
        self.wakes_at: float | None = None
        """When the current ``sleep`` ends; None while the daemon works."""
        self.has_slept = False
        self.crash: Exception | None = None
        """The unexpected exception after which the daemon waits to be started again."""
        self.started_at = dependencies.client.clock.monotonic()
        self._callback, self._kind, self._delays = callback, kind, delays
        self._wake = asyncio.Event()
        self._status_before = self._wanted_status()

    @property
    def latest(self) -> Any:
        """The object as of the last ``sleep``, in the same form as the daemon's first argument."""
        return decode(self._callback.kind, self._raw, self)

    async def sleep(self, seconds: float) -> None:
        """Write the changes of the status, wait, and read the object again. A stopped daemon ends here."""
        self.has_slept = True
        await self.write_changes()
        await self.pause(seconds)

    async def pause(self, seconds: float) -> None:
        """Like ``sleep``, but changes of the status are discarded."""
        if not self.stopped:
            self._wake.clear()
            self.wakes_at = self._delays.monotonic() + seconds
            timer = call_later(self._delays, seconds, self._wake.set)
            try:
                await self._wake.wait()
            finally:
                timer.cancel()
                self.wakes_at = None
        if self.stopped:
            raise _Stopped
        self._load(await self._current() or self._raw)
        self._status_before = self._wanted_status()

    def give_up(self, error: TerminalError) -> None:
        self.logger.error("the daemon gives up: %s", error)
        self.record_failure(error)

    def record_failure(self, error: Exception) -> None:
        self._in.record_failure(self._raw, Failure.of(error))

    def record_success(self) -> None:
        if self.retries:
            self._in.record_recovery(self._raw)
        self.retries = 0

    def stop(self) -> None:
        self.stopped = True
        self._wake.set()

    async def write_changes(self) -> None:
        """Write the status fields and conditions that the daemon changed, keeping what others wrote meanwhile."""
        changes = merge.diff(self._status_before, self._wanted_status())
        conditions = [item for item in self.conditions.items if item not in (self._old_status.get("conditions") or ())]
        if not changes and not conditions:
            return
        async with self._kind.locks.setdefault(meta.key_of(self._raw), asyncio.Lock()):
            if (current := await self._current()) is None:
                return
            stored = current.get("status") or {}
            if conditions:
                by_type = {item["type"]: item for item in (*(stored.get("conditions") or ()), *conditions)}
                changes["conditions"] = list(by_type.values())
            self._load({**current, "status": merge.apply(meta.clone(stored), changes)})
            self._old_status, self._status_before = stored, self._wanted_status()
            await self._kind.own_writes.track(current, self.write_status())

    async def _current(self) -> JSONObject | None:
        current = await self._kind.get(meta.key_of(self._raw))
        return current if current and meta.uid(current) == meta.uid(self._raw) else None


class Daemons:
    """Runs one daemon function for each matching object of a kind, at most once at a time for each name."""

    def __init__(
        self, callback: Callback, dependencies: OperatorDependencies, kind: ReconciledKind, delays: Clock
    ) -> None:
        self._callback, self._dependencies, self._kind, self._delays = callback, dependencies, kind, delays
        self._is_async = inspect.iscoroutinefunction(callback.function)
        self._is_running = False
        self._daemons: dict[str, tuple[str, DaemonContext[Any], asyncio.Task[None]]] = {}
        kind.informer.add_handler(
            EventHandler(
                lambda obj, _is_initial: self._sync(meta.key_of(obj)),
                lambda _old, new: self._sync(meta.key_of(new)),
                lambda deleted: self._sync(meta.key_of(last_state(deleted))),
            )
        )

    @property
    def active(self) -> list[DaemonContext[Any]]:
        """The contexts of the daemons that have not ended."""
        return [context for _, context, task in self._daemons.values() if not task.done()]

    async def run(self) -> None:
        """Start and stop daemons until cancelled. Those that have not ended five seconds later are abandoned."""
        await self._kind.informer.wait_synced()
        self._is_running = True
        try:
            for obj in self._kind.informer.store.list():
                self._sync_or_log(obj)
            await asyncio.Event().wait()
        finally:
            self._is_running = False
            for _, context, task in self._daemons.values():
                self._stop(context, task)
            if self._daemons:
                await asyncio.wait([task for _, _, task in self._daemons.values()], timeout=_STOP_SECONDS)
            for context in self.active:
                context.logger.warning("the daemon has not stopped, and is abandoned")
            for _, _, task in self._daemons.values():
                task.cancel()

    def _sync_or_log(self, obj: JSONObject) -> None:
        # As a callback of the loop, which logs its exception: one object's failing filter does not stop the others.
        asyncio.get_running_loop().call_soon(self._sync, meta.key_of(obj))

    def _sync(self, key: str) -> None:
        if not self._is_running:
            return
        raw = self._kind.informer.store.get(key)
        if raw is not None and (meta.deletion_timestamp(raw) or not self._callback.matches(raw)):
            raw = None
        if key in self._daemons:
            uid, context, task = self._daemons[key]
            if raw is None or meta.uid(raw) != uid:
                self._stop(context, task)
            if not (context.stopped and task.done()):
                return
            del self._daemons[key]
        if raw is not None:
            self._start(key, raw)

    def _start(self, key: str, raw: JSONObject) -> None:
        context: DaemonContext[Any] = DaemonContext(self._dependencies, self._callback, self._kind, raw, self._delays)
        task = asyncio.create_task(self._supervise(context), name=f"daemon.{key}")
        task.add_done_callback(lambda _task: self._sync(key))
        self._daemons[key] = (meta.uid(raw), context, task)

    def _stop(self, context: DaemonContext[Any], task: asyncio.Task[None]) -> None:
        if not context.stopped:
            context.stop()
            if self._is_async:
                task.cancel()

    async def _supervise(self, context: DaemonContext[Any]) -> None:
        with contextlib.suppress(_Stopped):
            while (delay := await self._call(context)) is not None:
                try:
                    await context.pause(delay)
                except msgspec.ValidationError:
                    context.logger.exception("the daemon ends, as the status does not fit its class")
                    return

    async def _call(self, context: DaemonContext[Any]) -> float | None:
        """Run the function once. Return the seconds until it is started again, or None for never."""
        context.crash = None
        try:
            try:
                result = await blocking.call(self._callback.function, context.latest, context, is_long_running=True)
            finally:
                if not context.stopped:
                    await context.write_changes()
        except TerminalError as error:
            context.give_up(error)
            return None
        except Exception as error:
            context.logger.exception("the daemon failed, and is started again: %r", error)  # noqa: TRY401 - for tests
            context.record_failure(error)
            context.retries += 1
            context.crash = error
            return float(min(2 ** (context.retries - 1), _MAX_RESTART_SECONDS))
        context.record_success()
        if result is not None and not isinstance(result, Result):
            context.logger.error("the daemon returned %.40r, not Result or None; set ctx.status instead", result)
        return result.after if isinstance(result, Result) and result.after > 0 else None
