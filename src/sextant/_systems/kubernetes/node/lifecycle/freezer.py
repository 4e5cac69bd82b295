"""Freezing containers from outside the node agent, so that their volumes can be copied.

Promises: whatever is frozen is first noted in a file that the freezing process locks. While that has notes, the agent
starts no container and counts no probe. If the process dies, the agent thaws what is noted.
"""

import contextlib
import logging
import os
import signal
import time
from collections.abc import Collection, Iterator
from pathlib import Path

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.foundation.linux.processes import descendants
from sextant._shared.foundation.platform.locks import lock

FREEZE_SECONDS = 30.0
POLL_SECONDS = 1.0
_HEADER = "version 1"
_BROKEN_OFF = "thawed"

logger = logging.getLogger("sextant.node.freezer")


class FreezeError(SextantError):
    """Some processes did not come to rest."""


class Freezer:
    """The freezer of the node whose directory is ``directory``. ``cgroups`` is None where there are none."""

    def __init__(self, directory: Path, cgroups: CgroupTree | None) -> None:
        self._path = directory / "frozen"
        self._cgroups = cgroups

    def epoch(self) -> int | None:
        """Return None during a freeze, and else a number that every freeze changes."""
        try:
            status = self._path.stat()
            is_held = status.st_size and self._notes()[-1:] != [_BROKEN_OFF]
        except FileNotFoundError:
            return 0
        return None if is_held else status.st_mtime_ns

    @contextlib.contextmanager
    def holding(self) -> Iterator[None]:
        """Begin a freeze, in which ``freeze`` may be called. Its end thaws everything."""
        with self._opened() as descriptor:
            lock(descriptor, wait=True)
            self._thaw()
            try:
                self._note(_HEADER)
                yield
            finally:
                self._thaw()

    def freeze(self, groups: Collection[str], parents: Collection[int]) -> None:
        """Freeze the cgroups ``groups``, and stop the descendants of the processes ``parents`` with SIGSTOP.

        Raises:
            FreezeError: a process still runs after ``FREEZE_SECONDS``.

        """
        # A paused container is left out, since it must not be thawed afterwards.
        groups = [group for group in groups if not (self._cgroups and self._cgroups.is_frozen(group))]
        for group in groups:
            self._note(f"cgroup {group}")
        clock = SystemClock()
        deadline, was_still = clock.monotonic() + FREEZE_SECONDS, False
        while True:
            busy = [group for group in groups if self._cgroups and not self._cgroups.set_frozen(group, frozen=True)]
            for pid in filter(_is_running, descendants(parents) if parents else ()):
                self._note(f"process {pid}")
                _signal(pid, signal.SIGSTOP)
                busy.append(f"process {pid}")
            if not busy and was_still:  # twice, since a process may have forked during the first look
                return
            was_still = not busy
            if busy and clock.monotonic() > deadline:
                raise FreezeError(f"{busy[0]} is not frozen after {FREEZE_SECONDS:g} s: it may be waiting for a disk")
            time.sleep(0.01)

    def thaw(self) -> None:
        """Thaw everything, within ``holding``. The agent still starts no container."""
        self._thaw(kept_bytes=len(_HEADER) + 1)

    def has_frozen(self) -> bool:
        """Whether anything is noted as frozen."""
        return bool(set(self._notes()) - {_HEADER, _BROKEN_OFF})

    def break_off(self) -> None:
        """End the freeze of another process that still lives. Its notes stay, as it may be about to act on one."""
        self._thaw_noted()
        if self.epoch() is None:
            with contextlib.suppress(OSError):  # on a full disk, the agent goes on waiting
                self._note(_BROKEN_OFF)

    async def thaw_when_abandoned(self, clock: Clock) -> None:
        """Keep ending any freeze whose process has died, until cancelled."""
        async for attempt in every(POLL_SECONDS, "thaw of abandoned containers", clock, logger, first_after=0):
            with attempt:
                if self.epoch() is None:
                    with self._opened() as descriptor, contextlib.suppress(BlockingIOError):
                        lock(descriptor)
                        logger.warning("the process that froze containers has ended: they are thawed")
                        self._thaw()

    @contextlib.contextmanager
    def _opened(self) -> Iterator[int]:
        descriptor = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            yield descriptor
        finally:
            os.close(descriptor)

    def _note(self, line: str) -> None:
        with self._path.open("a") as file:
            file.write(f"{line}\n")

    def _thaw(self, kept_bytes: int = 0) -> None:
        self._thaw_noted()
        os.truncate(self._path, kept_bytes)

    def _notes(self) -> list[str]:
        """Return the whole lines. One without its end was never acted on."""
        return self._path.read_text().split("\n")[:-1]

    def _thaw_noted(self) -> None:
        """Thaw children before their parents."""
        for line in reversed(self._notes()):
            kind, _, subject = line.partition(" ")
            if kind == "cgroup" and self._cgroups is not None:
                self._cgroups.set_frozen(subject, frozen=False)
            elif kind == "process" and subject.isdigit():
                _signal(int(subject), signal.SIGCONT)


def _is_running(pid: int) -> bool:
    """Whether any thread of a process is neither stopped nor dead."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for task in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                if (task / "stat").read_bytes().rpartition(b") ")[2][:1] not in (b"T", b"t", b"Z", b"X"):
                    return True
    return False


def _signal(pid: int, number: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, number)
