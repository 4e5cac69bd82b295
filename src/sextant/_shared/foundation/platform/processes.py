"""Finding and starting programs, and killing them together with their children."""

import os
import signal
import sys
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any, NoReturn

from sextant._shared.foundation.deferred import DeferredModule

if TYPE_CHECKING:
    import shutil
else:
    shutil = DeferredModule("shutil")  # it loads three compression libraries

if sys.platform == "win32":
    import subprocess

    from sextant._shared.foundation.platform.windows import commands, jobs
else:
    import pwd


def is_root() -> bool:
    """Whether this process has the user ID 0, which none has on Windows."""
    if sys.platform == "win32":
        return False
    return os.geteuid() == 0


def is_own_user(user: int) -> bool:
    """Whether this process has that user ID."""
    return sys.platform != "win32" and os.geteuid() == user


def user_id_of(name: str) -> int | None:
    """Return the ID of the user with that name, or None if there is none."""
    if sys.platform != "win32":
        with suppress(KeyError):
            return pwd.getpwnam(name).pw_uid
    return None


def which(name: str, path: str | None = None) -> str | None:
    """Like ``shutil.which``, which on Windows would prefer a program in the current directory."""
    if sys.platform == "win32":
        return commands.find(name, os.get_exec_path() if path is None else path.split(os.pathsep))
    return shutil.which(name, path=path)


def command_line(argv: Sequence[str | os.PathLike[str]], env: Mapping[str, str] | None = None) -> list[str]:
    """Return what ``subprocess`` needs to find a program on the PATH of ``env`` and hand it these very arguments.

    Raises:
        OSError: on Windows, there is no such program, or it is a batch file that would interpret an argument.

    """
    words = [os.fspath(word) for word in argv]
    if sys.platform == "win32":
        return commands.resolve(words, os.get_exec_path(env if env and "PATH" in env else None))
    return words


class ProcessGroup:
    """A program and its children. Start it with the ``options`` of ``subprocess``, and then ``adopt`` it.

    On Windows it is a job object, whose members also die with this process.
    """

    def __init__(self) -> None:
        self.options: dict[str, Any]
        self._leader: int | None = None
        if sys.platform == "win32":
            self._job = jobs.Job()
            self.options = {"creationflags": jobs.CREATE_SUSPENDED | subprocess.CREATE_NEW_PROCESS_GROUP}
        else:
            self.options = {"start_new_session": True}

    def adopt(self, pid: int) -> None:
        self._leader = pid
        if sys.platform == "win32":
            self._job.adopt(pid)

    def kill(self) -> None:
        """Kill the members that still run."""
        if sys.platform == "win32":
            self._job.kill()
        elif self._leader is not None:
            only_zombies = PermissionError if sys.platform == "darwin" else ProcessLookupError
            with suppress(ProcessLookupError, only_zombies):
                os.killpg(self._leader, signal.SIGKILL)

    def close(self) -> None:
        """Let go of the group. On Windows that kills what is left of it."""
        if sys.platform == "win32":
            self._job.close()


def replace_process(argv: Sequence[str], env: Mapping[str, str] | None = None) -> NoReturn:
    """Become another program. Windows cannot, so there this process runs it and exits with its code."""
    if sys.platform == "win32":
        for number in (signal.SIGINT, signal.SIGBREAK):
            signal.signal(number, lambda *_: None)  # the console sends them to the program too
        with closing(jobs.Job(holds_descendants=False)) as job:  # it may open the user's browser or editor
            sys.exit(job.start(command_line(argv, env), env=env).wait())
    os.execvpe(argv[0], list(argv), os.environ if env is None else env)  # noqa: S606 - the caller's program
