"""An operator under test: wait until it is idle, skip its delays, and inject faults."""

import asyncio
import contextlib
import logging
import traceback
from collections.abc import Callable, Coroutine
from dataclasses import replace
from typing import Any, cast

import orjson

from sextant._cluster.bundled.kinds import SYSTEM_KINDS
from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import status
from sextant._shared.kube.apimachinery.meta import key_of
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.controller.bundled import offer_definitions
from sextant._shared.kube.client.controller.daemons import DaemonContext
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.resources import CORE_EVENTS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import ClientResponse, ClientStream, Headers, Transport
from sextant._systems.kubernetes.apiserver.request.path import resolve

_QUIET_SECONDS = 0.02
_QUICK_RETRY_SECONDS = 0.1
_DAEMON_START_SECONDS = 3.0
_LOGGER = logging.getLogger("sextant.operator")


def _is_about_events(method: str, target: str) -> bool:
    return resolve(method, target.partition("?")[0], {}).group_resource in ("events", "events.events.k8s.io")


class _FaultyTransport:
    """A fault-injecting transport, which can fail writes with 409 Conflict and close the open watches."""

    def __init__(self, inner: Transport) -> None:
        self.conflicts = 0
        self.streams: list[ClientStream] = []
        self._inner = inner

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)

    async def request(self, method: str, target: str, **options: Any) -> ClientResponse:
        if self.conflicts and method != "GET" and not _is_about_events(method, target):
            self.conflicts -= 1
            error = status.failure(409, "Conflict", "the object has been modified (injected by the test)")
            return ClientResponse(409, Headers([("content-type", "application/json")]), orjson.dumps(error.status))
        return await self._inner.request(method, target, **options)

    async def stream(self, method: str, target: str, **options: Any) -> ClientStream:
        self.streams.append(stream := await self._inner.stream(method, target, **options))
        return stream


class _History(logging.Handler):
    def __init__(self, clock: VirtualClock) -> None:
        super().__init__()
        self.lines: list[str] = []
        self._clock = clock

    def emit(self, record: logging.LogRecord) -> None:
        self.lines.append(f"{self._clock.monotonic():9.3f} s  {record.getMessage()}")


class RunningOperator:
    """A handle for controlling an operator under test, returned by ``cluster.start(operator)``.

    The operator's clock advances only in ``advance`` and ``settle``.
    """

    def __init__(
        self,
        operator: Operator,
        client: RestClient,
        run: Callable[[Coroutine[Any, Any, Any]], Any],
        own_client: RestClient | None = None,
        skipped_before: float = 0.0,
        *,
        strict: bool = True,
    ) -> None:
        """``client`` is an administrator's. The operator's functions use ``own_client``, if it is given.

        ``skipped_before`` is the virtual time of earlier runs, so that a restart does not set ``ctx.now`` back.
        """
        own_client = own_client or client
        self.name = operator.name
        self._operator = operator
        self._client = client
        self._run = run
        self._faults = _FaultyTransport(own_client.transport)
        self._informers = InformerFactory(replace(own_client, transport=cast("Transport", self._faults)))
        self._delays = VirtualClock()
        self._skipped_before = skipped_before
        self._history = _History(self._delays)
        self._task: asyncio.Task[None] | None = None
        self._log_level = _LOGGER.level
        self._strict = strict
        self._examined: set[str] = set()
        """The functions and objects whose crash the test has been failed for, or has allowed."""

    @property
    def reconciles(self) -> int:
        """How many reconciles have started, failed ones included."""
        return sum(runner.stats.reconciled for runner in self._operator.runners.values())

    @property
    def skipped_seconds(self) -> float:
        """How far ``ctx.now()`` is ahead of the real time."""
        return self._skipped_before + self._delays.monotonic()

    def start(self) -> None:
        _LOGGER.setLevel(logging.DEBUG)
        _LOGGER.addHandler(self._history)
        self._run(self._start())
        self.settle()

    def stop(self) -> None:
        """Stop the operator, for example to test a restart. Idempotent."""
        _LOGGER.removeHandler(self._history)
        _LOGGER.setLevel(self._log_level)
        self._run(self._stop())

    def settle(self, timeout_seconds: float = 30.0, *, strict: bool | None = None) -> None:
        """Wait until the operator has seen every change and has no work. Retries due within 0.1 s run too.

        ``strict`` overrides that of ``cluster.start`` for this call.

        Raises:
            AssertionError: it is still busy after ``timeout_seconds``, as when it keeps changing what it watches; or,
                if strict, the last reconcile of an object has ended in an unexpected exception.

        """
        self._run(self._run_until(self._delays.monotonic() + _QUICK_RETRY_SECONDS, timeout_seconds))
        self._report_crashes(strict=strict)

    def advance(self, seconds: float, timeout_seconds: float = 60.0, *, strict: bool | None = None) -> None:
        """Let ``seconds`` of virtual time pass, running each timer, requeue and retry when it is due.

        ``timeout_seconds`` limits the real time spent waiting for the operator to become idle. Like ``settle``,
        it fails after a crash.
        """
        end = self._delays.monotonic() + seconds
        self._run(self._run_until(end, timeout_seconds))
        self._run(self._delays.advance(end - self._delays.monotonic()))
        self._report_crashes(strict=strict)

    def require_no_new_crash(self) -> None:
        """Fail, if strict, for a crash that no call of ``settle`` or ``advance`` has seen."""
        if self._strict:
            self._fail_for([crash for crash in self._run(self._crashes()) if crash[0] not in self._examined])

    def inject_conflicts(self, count: int = 1) -> None:
        """Make the operator's next ``count`` writes fail with 409 Conflict."""
        self._faults.conflicts += count

    def drop_watches(self) -> None:
        """Close the operator's watches, which it has to open again."""
        streams, self._faults.streams = self._faults.streams, []
        for stream in streams:
            self._run(stream.close())

    def report(self) -> str:
        """Return the latest reconciles with their outcomes, and the cluster's events."""
        events: list[JSONObject] = self._run(self._client.list(CORE_EVENTS))["items"]
        rows = [
            f"{event.get('type')} {event.get('reason')} {event['involvedObject'].get('name')}: {event.get('message')}"
            for event in sorted(events, key=lambda event: int(event["metadata"]["resourceVersion"]))
        ]
        return "\n".join(["reconciles:", *self._history.lines[-50:], "events:", *rows[-50:]])

    def _report_crashes(self, *, strict: bool | None) -> None:
        crashes = self._run(self._crashes())
        self._examined = {subject for subject, _ in crashes}
        if self._strict if strict is None else strict:
            self._fail_for(crashes)

    def _fail_for(self, crashes: list[tuple[str, Exception]]) -> None:
        if not crashes:
            return
        subject, error = crashes[0]
        frame = traceback.extract_tb(error.__traceback__)[-1]
        others = f", as did {len(crashes) - 1} more" if crashes[1:] else ""
        raise AssertionError(
            f"{self.name}: the last call of {subject} raised {error!r} at {frame.filename}:{frame.lineno}{others}; "
            "if the test expects that, pass strict=False"
        ) from error

    async def _crashes(self) -> list[tuple[str, Exception]]:
        runners = self._operator.runners.items()
        found = [(f"{name} for {key}", error) for name, runner in runners for key, error in runner.crashes.items()]
        return found + [("a daemon", daemon.crash) for daemon in self._daemons() if daemon.crash]

    async def _start(self) -> None:
        started: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        async def run() -> None:
            async with self._operator.serving(self._client):
                started.set_result(None)
                await self._operator.run_reconcilers(
                    self._informers, self._delays, lambda: self._client.clock.now() + self.skipped_seconds
                )

        self._task = task = asyncio.create_task(run())
        await asyncio.wait([started, task], return_when=asyncio.FIRST_COMPLETED)
        if task.done():
            self._task = None
            task.result()
        await self._serve_bundled_kinds()
        await self._informers.wait_synced(30.0)

    async def _serve_bundled_kinds(self) -> None:
        """Define the missing kinds that ``sextant up`` serves, such as HTTPRoute, in the groups that it watches."""
        groups = {informer.resource.group for informer in self._informers.all()}
        for system in SYSTEM_KINDS:
            if any(f".{group}".endswith(system.group_suffixes) for group in groups):
                named = [definition for definition in system.definitions() if definition["spec"]["group"] in groups]
                await offer_definitions(self._client, named, system.field_manager)

    async def _stop(self) -> None:
        task, self._task = self._task, None
        if task is not None:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task

    async def _run_until(self, end: float, timeout_seconds: float) -> None:
        clock = self._client.clock
        deadline = clock.monotonic() + timeout_seconds
        while True:
            if await self._is_idle():
                times = [runner.queue.next_due for runner in self._operator.runners.values()]
                times += [daemon.wakes_at for daemon in self._daemons()]
                due = min((time for time in times if time is not None and time <= end), default=None)
                if due is None:
                    return
                await self._delays.advance(max(due - self._delays.monotonic(), 0.0) + 1e-9)
            if clock.monotonic() > deadline:
                raise AssertionError(
                    f"{self.name} is still busy after {timeout_seconds:g} s and {self.reconciles} reconciles"
                )

    async def _is_idle(self) -> bool:
        """Whether the operator is idle: over a short pause, its caches are current and no reconcile runs or waits."""
        if self._task is None or self._task.done():
            raise AssertionError(f"{self.name} is not running") from (self._task.exception() if self._task else None)
        was_working = any(map(self._is_working, self._daemons()))
        before, was_current = self.reconciles, not was_working and await self._are_caches_current()
        await self._client.clock.sleep(_QUIET_SECONDS)
        is_current = was_current and await self._are_caches_current()
        if any(map(self._is_working, self._daemons())):
            return False
        queues = (runner.queue for runner in self._operator.runners.values())
        return is_current and self.reconciles == before and all(queue.is_idle for queue in queues)

    def _daemons(self) -> list[DaemonContext[Any]]:
        return [context for daemons in self._operator.daemons for context in daemons.active]

    def _is_working(self, daemon: DaemonContext[Any]) -> bool:
        """Whether a daemon is on its way to ``ctx.sleep``. One that does not get there at first may never call it."""
        is_starting = self._client.clock.monotonic() < daemon.started_at + _DAEMON_START_SECONDS
        return daemon.wakes_at is None and (daemon.has_slept or is_starting)

    async def _are_caches_current(self) -> bool:
        for informer in self._informers.all():
            listed = await self._client.list(informer.resource, self._operator.namespace, selection=informer.selection)
            expected = list(filter(informer.keeps, listed["items"]))
            if _versions(expected) != _versions(informer.store.list()):
                return False
        return True


def _versions(objects: list[JSONObject]) -> dict[str, str]:
    return {key_of(obj): obj["metadata"]["resourceVersion"] for obj in objects}
