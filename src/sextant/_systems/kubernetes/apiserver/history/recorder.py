"""Queues the API server's commits, and writes them to the archive in the background.

A write only appends to a bounded queue, so neither a slow nor a broken archive can delay or fail it. Whatever is
dropped becomes a gap that readers are told about. A write that is worth recording runs in a task of its own, since the
store commits it even if its request is cancelled meanwhile.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.changes import Change, Gap
from sextant._shared.wire.http.messages import Reply
from sextant._systems.etcd.engine import StoreError
from sextant._systems.etcd.errors import CodedError, RefusedError
from sextant._systems.kubernetes.apiserver.history.archive import Archive, ArchiveError, Position
from sextant._systems.kubernetes.apiserver.history.records import Author, Write, is_churn, record_of
from sextant._systems.kubernetes.apiserver.objects.slicer import Slicer
from sextant._systems.kubernetes.apiserver.objects.verbs import Commit
from sextant._systems.kubernetes.apiserver.request.body import manager_of
from sextant._systems.kubernetes.apiserver.request.context import ApiHandler, RequestContext
from sextant._systems.kubernetes.apiserver.request.user import LOOPBACK

MAX_QUEUED_BYTES: Final = 32 << 20
LINGER_SECONDS: Final = 0.5
_FIRST_EXPIRY_SECONDS: Final = 20.0
_EXPIRY_SECONDS: Final = 600.0
_GAP_SECONDS: Final = 60.0
_BATCH: Final = 500
_BACKLOG_SHARE: Final = 50
"""Each turn of the event loop takes one part in so many of the backlog, so that a busy server keeps up."""
_WRITE_BYTES: Final = 200

_log = logging.getLogger("sextant.apiserver")


@dataclass(slots=True)
class _Request:
    """The request that a task serves. ``context`` is cleared at its end, since tasks that it started inherit this."""

    context: RequestContext | None
    authenticated: str


_REQUEST: Final[ContextVar[_Request | None]] = ContextVar("history_request", default=None)


def attribute_writes(handler: ApiHandler) -> ApiHandler:
    """Middleware that makes a request's user the author of its writes. It must run before impersonation."""

    async def handle(context: RequestContext) -> Reply:
        if context.request.method == "GET":
            return await handler(context)
        request = _Request(context, context.user.name)
        token = _REQUEST.set(request)
        try:
            return await handler(context)
        finally:
            request.context = None
            _REQUEST.reset(token)

    return handle


def _author() -> Author:
    if (request := _REQUEST.get()) is None or (context := request.context) is None:
        return Author(LOOPBACK.name)
    impersonator = request.authenticated if request.authenticated != context.user.name else ""
    return Author(context.user.name, manager_of(context), context.info.subresource, impersonator)


class Recorder:
    """Records commits in an archive. ``is_encrypted`` tells whether a group's resource is encrypted at rest."""

    def __init__(self, archive: Archive, clock: Clock, is_encrypted: Callable[[str, str], bool]) -> None:
        self.archive = archive
        self.publish: Callable[[Sequence[Change], Sequence[Gap]], None] | None = None
        """Receives this server's own records and gaps, for the other servers of a shared store."""
        self._clock, self._is_encrypted = clock, is_encrypted
        self._queue: list[Write] = []
        self._queued_keys: set[bytes] = set()
        self._queued_bytes = 0
        self._dropped: dict[str, Gap] = {}
        self._writing: set[asyncio.Task[int | None]] = set()
        self._unsaved: Gap | None = None
        self._is_due = asyncio.Event()
        self._flushing = asyncio.Lock()

    async def record(self, planned: Commit, transaction: Callable[[], Awaitable[int | None]]) -> int | None:
        """Perform a write and return its revision. It is queued at its commit, even if the caller is cancelled."""
        author = _author()
        if is_churn(planned, author):
            return await transaction()

        async def write() -> int | None:
            try:
                revision = await transaction()
            except StoreError as error:
                if not isinstance(error, RefusedError | CodedError):
                    self._note_loss("the store did not say whether it took a write")
                raise
            if revision is not None:
                self.observe(planned._replace(revision=revision), author)
            return revision

        task = asyncio.create_task(write())
        self._writing.add(task)
        task.add_done_callback(self._forget)
        return await asyncio.shield(task)

    async def finish_writes(self) -> None:
        """Wait for the writes that have outlived their requests. Cancelling this cancels them."""
        await asyncio.gather(*self._writing, return_exceptions=True)

    def add_gap(self, gap: Gap) -> None:
        self._dropped[gap.reason] = gap
        self._is_due.set()

    def observe(self, commit: Commit, author: Author | None = None) -> None:
        """Queue a commit. Once the queue is half full, it takes no further writes of the objects that are in it."""
        author = author or _author()
        if is_churn(commit, author):
            return
        self._is_due.set()
        if self._queued_bytes > MAX_QUEUED_BYTES // (2 if commit.key in self._queued_keys else 1):
            self._note_loss("writes came faster than the archive")
            return
        group, plural = commit.resource.group, commit.resource.plural
        is_core_too = group == "events.k8s.io"  # its events are stored as the core group's
        is_encrypted = self._is_encrypted(group, plural) or (is_core_too and self._is_encrypted("", plural))
        self._queue.append(Write(commit, author, self._clock.now(), is_encrypted))
        self._queued_keys.add(commit.key)
        self._queued_bytes += len(commit.old or b"") + len(commit.new or b"") + _WRITE_BYTES

    @property
    def unsaved_gaps(self) -> list[Gap]:
        """The gap that the archive has not taken yet, if there is one."""
        return [self._unsaved] if self._unsaved else []

    async def run(self) -> None:
        """Flush shortly after each write, so that a burst of writes shares a transaction."""
        while True:
            await self._is_due.wait()
            await self._clock.sleep(LINGER_SECONDS)
            await self.flush()

    async def expire_regularly(self) -> None:
        async for attempt in every(
            _EXPIRY_SECONDS,
            "history expiry",
            self._clock,
            _log,
            first_after=_FIRST_EXPIRY_SECONDS,
            complaint="old changes are not deleted",
        ):
            with attempt:
                await asyncio.to_thread(self.archive.expire)

    async def flush(self) -> None:
        """Archive the queued writes. If the caller is cancelled, they are archived all the same."""
        await asyncio.shield(self._flush())

    async def store(
        self, changes: Sequence[Change], gaps: Iterable[Gap] = (), position: Position | None = None
    ) -> None:
        """Append to the archive. A failure is logged once, and becomes a gap that is stored with the next success."""
        gaps, unsaved = list(gaps), self.unsaved_gaps
        try:
            await asyncio.to_thread(self.archive.append, changes, [*gaps, *unsaved], position)
        except ArchiveError as error:
            if self._unsaved is None:
                _log.warning("changes are not archived until this is resolved: %s", error)
            now = meta.rfc3339_micro(self._clock.now())
            start = min([now, *(change.time for change in changes), *(gap.start for gap in (*gaps, *unsaved))])
            self._unsaved = Gap(start, now, "the archive could not be written")
        else:
            if unsaved and unsaved == self.unsaved_gaps:
                _log.info("changes are archived again")
                self._unsaved = None

    async def _flush(self) -> None:
        async with self._flushing:
            self._is_due.clear()
            writes, self._queue, self._queued_keys, self._queued_bytes = self._queue, [], set(), 0
            gaps = list(self._dropped.values())
            self._dropped.clear()
            while writes or gaps:
                changes = await _records(
                    writes[:_BATCH], self._clock, 1 + (len(writes) + len(self._queue)) // _BACKLOG_SHARE
                )
                del writes[:_BATCH]
                if changes or gaps:
                    if self.publish:
                        self.publish(changes, gaps)
                    await self.store(changes, gaps)
                gaps = []

    def _forget(self, task: asyncio.Task[int | None]) -> None:
        self._writing.discard(task)
        if not task.cancelled() and task.exception():  # its request, which would report it, may be gone
            _log.debug("a write has failed: %r", task.exception())

    def _note_loss(self, reason: str) -> None:
        """Add a gap that ends now. It starts with the minute, so that those of one burst are stored as one."""
        now = self._clock.now()
        earlier = self._dropped.get(reason)
        start = earlier.start if earlier else meta.rfc3339_micro(now - now % _GAP_SECONDS)
        self.add_gap(Gap(start, meta.rfc3339_micro(now), reason))


async def _records(writes: Sequence[Write], clock: Clock, per_turn: int) -> list[Change]:
    """Compute the records in the event loop, ``per_turn`` at a time. A thread would hold up requests for the GIL."""
    changes = []
    for index, write in enumerate(writes):
        if index % per_turn == 0:
            await clock.sleep(0)
        slicer = Slicer(clock, write.commit.old or b"")
        slicer.meet(write.commit.new or b"")
        try:
            change = await slicer.run(record_of, write)
        except Exception:  # noqa: BLE001 - no object, however odd, may end the API server's background task
            _log.exception("the change of %r is not archived", write.commit.key)
        else:
            changes += [change] if change else []
    return changes
