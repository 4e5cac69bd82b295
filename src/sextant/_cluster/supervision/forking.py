"""Running a ``sextant`` command in a fork of this process, which saves importing the same modules again.

Seen from outside, the fork is like a new process: it has its own command line, environment and descriptors. It ends by
``SystemExit`` through its parent's stack, so nothing may fork inside a ``with`` or ``try`` that cleans up.
"""

import asyncio
import gc
import os
import runpy
import signal
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from sextant._shared.foundation.syscalls import pidfd_open, set_command_line


def own_command() -> list[str]:
    """Return the command that runs Sextant. With -P, no file of the working directory replaces a module."""
    return [sys.executable, "-P", "-m", "sextant"]


class ForkedProcess:
    """A child process, with the interface of ``asyncio.subprocess.Process``."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self._code: int | None = None

    def poll(self) -> int | None:
        """Return the exit code, which is negative for a signal, or None while the process runs."""
        if self._code is None and (ended := os.waitpid(self.pid, os.WNOHANG))[0]:
            self._code = os.waitstatus_to_exitcode(ended[1])
        return self._code

    @property
    def returncode(self) -> int | None:
        return self.poll()

    async def wait(self) -> int:
        """Return the exit code once there is one."""
        if self._code is not None:
            return self._code
        loop, has_ended, pidfd = asyncio.get_running_loop(), asyncio.Event(), pidfd_open(self.pid)
        loop.add_reader(pidfd, has_ended.set)
        try:
            while (code := self.poll()) is None:
                await has_ended.wait()
                has_ended.clear()
        finally:
            loop.remove_reader(pidfd)
            os.close(pidfd)
        return code

    def send_signal(self, number: int) -> None:
        if self._code is None:  # until it is waited for, no other process gets its pid
            os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


def can_fork() -> bool:
    """Whether this process is ``sextant up`` itself, and the kernel lets a fork of it pass for a new process.

    Threads would not survive the fork, nor would the descriptors that libuv keeps once a loop has run.
    """
    has_streams = all((sys.stdin, sys.stdout, sys.stderr))
    if sys.platform != "linux" or sys.argv[1:2] != ["up"] or "uvloop" in sys.modules or not has_streams:
        return False
    try:
        os.close(pidfd_open(os.getpid()))
        set_command_line(*(Path("/proc/self", name).read_bytes() for name in ("cmdline", "environ")))
    except OSError:
        return False
    return not _has_threads() and signal.getsignal(signal.SIGCHLD) == signal.SIG_DFL


def fork(log_file: Path, *, keep: int | None = None) -> int:
    """Like ``os.fork``. The child has no input, writes to ``log_file``, and of all other descriptors has ``keep``."""
    sys.stdout.flush()
    sys.stderr.flush()
    gc.freeze()  # a collection writes to every object that it visits, which would copy the shared pages
    with log_file.open("ab") as log, Path(os.devnull).open("rb") as nothing:
        if pid := os.fork():
            return pid
        for descriptor, file in enumerate((nothing, log, log)):
            os.dup2(file.fileno(), descriptor)
    for descriptor in {int(entry.name) for entry in Path("/proc/self/fd").iterdir()} - {0, 1, 2, keep}:
        with suppress(OSError):  # that of the listing itself
            os.close(descriptor)
    if not sys.flags.safe_path and "-P" not in sys.orig_argv[:2]:
        del sys.path[0]
    return 0


def show_as(arguments: Sequence[str]) -> None:
    """Make this process appear as ``sextant ARGUMENTS`` with its current environment, to itself and in /proc."""
    sys.orig_argv, sys.argv = [*own_command(), *arguments], ["sextant", *arguments]
    variables = [f"{name}={value}" for name, value in os.environ.items()]
    set_command_line(*(b"".join(os.fsencode(word) + b"\0" for word in words) for words in (sys.orig_argv, variables)))


def become(arguments: Sequence[str], environment: Mapping[str, str]) -> NoReturn:
    """Run ``sextant ARGUMENTS`` in this process, and exit."""
    if _has_threads():  # a library has started them at its import, and they would stay outside a sandbox
        os.execve(sys.executable, [*own_command(), *arguments], environment)  # noqa: S606 - our own command
    for name in os.environ.keys() - environment.keys():
        del os.environ[name]
    os.environ.update(environment)
    show_as(arguments)
    runpy.run_module("sextant", run_name="__main__")
    sys.exit()


def _has_threads() -> bool:
    return len(list(Path("/proc/self/task").iterdir())) > 1
