"""Moves heavy queries out of the server's process.

A query starts in a thread. Once it has used its share of CPU time, the thread forks and the child carries on from that
point, with a copy-on-write snapshot of the head. There it has an interpreter of its own and a lower priority, so it
runs on another core and does not delay the server. An idle server has no extra process.

A query also forks before an allocation that might not fit. The kernel refuses the child more memory than was spare at
the fork, and the parent kills it if others take that memory meanwhile. Neither needs a privilege.
"""

import contextlib
import gc
import io
import logging
import os
import pickle
import select
import signal
import sys
import traceback
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, NoReturn

from sextant._systems.prometheus.promql import Limits, QueryError, TooManySamplesError
from sextant._systems.prometheus.promql.values.source import OUT_OF_MEMORY, Guard
from sextant._systems.prometheus.query_memory import LOOK_SECONDS, SMALL_BYTES, MemoryWatch, limit_to_spare_memory
from sextant._systems.prometheus.web.cpu_timer import CpuTimer

IN_PROCESS_SECONDS: Final = 0.1
"""The CPU time that the queries in the server's process share. Each gets at least a fifth of it."""
NICENESS: Final = 5
STUCK_SECONDS: Final = 2.0
"""A child that sleeps for this long waits for a lock that another thread of the server held at the fork."""

_POLL_SECONDS: Final = LOOK_SECONDS
_MEMORY_MARGIN: Final = 16
"""A query stays in the server while its estimated need fits so many times: it may be wrong, and others run too."""
_logger = logging.getLogger("sextant.metrics.web.forking")


class QueryForker:
    """Runs queries in the calling thread, and forks for those that turn out to be heavy. It forks only on Linux."""

    def __init__(self) -> None:
        self._in_process: set[_Query] = set()

    def run[T](self, work: Callable[[Limits], T], limits: Limits, may_fork: Callable[[], bool]) -> T:
        """Return the result of ``work``, which must be picklable, have no side effects, and check its limits often.

        ``may_fork`` tells whether the work can go on without the server's other threads and connections.

        Raises:
            QueryError: the query failed, exceeded a limit, or its process was killed.

        """
        query = _Query(limits, may_fork, lambda: IN_PROCESS_SECONDS / min(len(self._in_process), 5))
        self._in_process.add(query)
        try:
            found = work(replace(limits, is_canceled=query.is_canceled, lacks_memory=query.lacks_memory))
        except _Forked:
            pass  # leaving the handler frees what the query had allocated
        except BaseException as error:
            if query.is_child:
                query.finish(error)
            raise
        else:
            return query.finish(found) if query.is_child else found
        finally:
            self._in_process.discard(query)
        if (output := query.wait()) is None:
            _logger.warning("the process of a query did not get a lock; the query runs again in the server")
            return work(limits)
        outcome: T | Exception = pickle.load(io.BufferedReader(output))  # noqa: S301 - written by our own child
        if isinstance(outcome, Exception):
            raise outcome
        return outcome


class _Forked(BaseException):
    """Unwinds a query in the parent, after its child has taken over."""


class _Output(io.RawIOBase):
    """What a child has written. It is kept and unpickled in pieces, as one large copy would stall the event loop."""

    def __init__(self) -> None:
        self.pieces: deque[bytes] = deque()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        piece = self.pieces.popleft() if self.pieces else b""
        size = min(len(piece), len(buffer))
        buffer[:size] = piece[:size]
        if size < len(piece):
            self.pieces.appendleft(piece[size:])
        return size


class _Query:
    """One query, in the parent and, after a fork, also in the child."""

    def __init__(self, limits: Limits, may_fork: Callable[[], bool], share: Callable[[], float]) -> None:
        self.is_child = False
        self._limits, self._may_fork, self._share = limits, may_fork, share
        self._timer = CpuTimer()
        self._stays = sys.platform != "linux"
        self._parent = self._child = self._pipe = 0

    def is_canceled(self) -> bool:
        """The query's cancellation check, which is also where it forks."""
        if self.is_child:
            return os.getppid() != self._parent
        if not self._stays and self._timer.has_used(self._share()):
            self._fork()
        return self._limits.is_canceled()

    def lacks_memory(self, size: int) -> bool:
        """The query's memory check. A child goes by what it really allocates, and not by the estimate ``size``."""
        if not self._stays and size > SMALL_BYTES and self._limits.lacks_memory(size * _MEMORY_MARGIN):
            self._fork()
        return not self.is_child and self._limits.lacks_memory(size)

    def _fork(self) -> None:
        self._stays = True
        if not self._may_fork():
            return
        self._parent = os.getpid()
        try:
            with contextlib.ExitStack() as on_failure:
                reader, writer = os.pipe()
                on_failure.callback(os.close, reader)
                on_failure.callback(os.close, writer)
                self._child = os.fork()
                on_failure.pop_all()
        except OSError as error:
            _logger.warning("a heavy query stays in the server's process: %s", error)
            return
        if self._child:
            os.close(writer)
            self._pipe = reader
            raise _Forked
        self.is_child, self._pipe = True, writer
        _detach(writer)

    def finish(self, outcome: object) -> NoReturn:
        """In the child, send the query's result or exception to the parent, and exit."""
        status = 1
        try:
            if isinstance(outcome, MemoryError):
                outcome = TooManySamplesError(OUT_OF_MEMORY)
            elif isinstance(outcome, BaseException) and not isinstance(outcome, QueryError | OSError):
                outcome = RuntimeError("".join(traceback.format_exception(outcome)))
            with os.fdopen(self._pipe, "wb") as pipe:
                pickle.dump(outcome, pipe)
            status = 0
        finally:
            os._exit(status)

    def wait(self) -> _Output | None:
        """In the parent, return the child's output, or None if it is stuck. The child is gone afterwards."""
        output = None
        try:
            output = self._read()
        finally:
            os.close(self._pipe)
            if output is None:
                os.kill(self._child, signal.SIGKILL)
            status = os.waitstatus_to_exitcode(os.waitpid(self._child, 0)[1])
        if output is not None and status:
            reason = f"was ended by signal {-status}" if status < 0 else f"failed with exit code {status}"
            raise QueryError(f"the query's process {reason}; it may have run out of memory")
        return output

    def _read(self) -> _Output | None:
        output, guard, poll, asleep = _Output(), Guard(self._limits), select.poll(), 0.0
        poll.register(self._pipe, select.POLLIN)
        child_memory = MemoryWatch(self._child)
        while asleep < STUCK_SECONDS:
            guard.check()
            if child_memory.lacks(0):
                raise TooManySamplesError(OUT_OF_MEMORY)
            if not poll.poll(_POLL_SECONDS * 1000):
                asleep = asleep + _POLL_SECONDS if _is_asleep(self._child) else 0.0
            elif data := os.read(self._pipe, 1 << 16):
                output.pieces.append(data)
            else:
                return output
        return None


def _detach(pipe: int) -> None:
    """In a new child, let go of the server's signal handling, and of its files and sockets apart from ``pipe``."""
    gc.disable()  # a collection would copy every page, and finalize the server's objects
    signal.set_wakeup_fd(-1)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_DFL)
    os.closerange(3, pipe)
    os.closerange(pipe + 1, os.sysconf("SC_OPEN_MAX"))
    os.nice(NICENESS)
    with contextlib.suppress(OSError):  # /proc may be read-only
        Path("/proc/self/oom_score_adj").write_text("1000")
    limit_to_spare_memory()


def _is_asleep(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[0] == b"S"
    except OSError:
        return False  # without /proc, the query's timeout ends a child that is stuck
