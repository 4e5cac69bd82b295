"""Writes into a source folder for a container: never through a link, and never with more permissions."""

import contextlib
import fcntl
import hashlib
import os
import stat
from collections.abc import AsyncIterator, Iterator, Mapping
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._tools.project.copy_back import databases
from sextant._tools.project.copy_back.names import is_protected, is_relative, with_suffix
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.watching import CONFLICT_SUFFIX

_TURN_SECONDS = 120


class Present(NamedTuple):
    """What the folder has under a name. The ``digest`` is "" if it has nothing."""

    digest: str = ""
    is_executable: bool = False
    has_logs: bool = False


class Folder:
    """The folder ``relative`` of a ``project``."""

    def __init__(self, project: Path, relative: str) -> None:
        if relative != "." and (not is_relative(relative) or is_protected(relative)):
            raise DevError(f"{relative!r} is not among the project's sources")
        self._project = project
        self._relative = PurePosixPath(relative)
        self.path = project / relative

    def look(self, name: str) -> Present:
        """Return the state of the file with this name. Raise ``OSError`` if it is not a regular file."""
        try:
            with self.place(name) as file:
                is_executable = file.is_file() and bool(file.stat().st_mode & 0o111)
                return Present(digest_of(file), is_executable, databases.is_open(file))
        except FileNotFoundError:
            return Present()

    def has(self, name: str, digest: str) -> bool:
        try:
            return self.look(name).digest == digest
        except OSError:
            return False

    def name_beside(self, name: str, shared: Mapping[str, str]) -> tuple[str, Present]:
        """Return a name for the container's version of a file: a free one, or one that holds its earlier version."""
        candidate = with_suffix(name, CONFLICT_SUFFIX)
        number = 1
        while True:
            present = self.look(candidate)
            if not present.is_executable and present.digest in ("", shared.get(candidate)):
                return candidate, present
            number += 1
            candidate = with_suffix(name, f".{number}{CONFLICT_SUFFIX}")

    def write(self, name: str, content: bytes, mode: int, folder_modes: Mapping[str, int], replaces: str = "") -> None:
        """Write a file in place of the version ``replaces``, with no permission that this version or ``mode`` lacks."""
        with self.place(name, folder_modes) as file:
            if digest_of(file) != replaces:
                raise OSError("it was edited in the folder meanwhile")
            allowed = file.stat().st_mode & 0o666 if replaces else 0o644
            write_atomic(file, content, mode & allowed)
            _give_to_owner_of_parent(file)

    @contextlib.contextmanager
    def place(self, name: str, folder_modes: Mapping[str, int] | None = None) -> Iterator[Path]:
        """Yield a path to a file that no link can redirect. With ``folder_modes``, missing folders are made."""
        parts = (self._relative / name).parts
        with contextlib.ExitStack() as opened:
            path = self._project
            for depth, part in enumerate(parts):
                if folder_modes is not None and not os.path.lexists(path):
                    mode = folder_modes.get("/".join(parts[len(self._relative.parts) : depth]), 0)
                    path.mkdir(mode & 0o777 | stat.S_IRWXU)
                    _give_to_owner_of_parent(path)
                descriptor = os.open(path, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW)
                opened.callback(os.close, descriptor)
                path = Path(f"/proc/self/fd/{descriptor}", part)
            yield path

    @contextlib.asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """Wait until no other process copies to the project, as ``dev`` may while a command ends."""
        descriptor = os.open(self._project, os.O_RDONLY | os.O_DIRECTORY)
        try:
            patience = Patience(SystemClock(), _TURN_SECONDS)
            while not _try_lock(descriptor):
                await patience.sleep_or_raise(DevError(f"another process keeps {self._project} locked"))
            yield
        finally:
            os.close(descriptor)


def digest_of(file: Path) -> str:
    """Return the digest of a regular file, or "" if nothing has its name."""
    if not os.path.lexists(file):
        return ""
    if not stat.S_ISREG(file.lstat().st_mode):
        raise OSError("in the folder it is no regular file")
    with file.open("rb") as stream:
        return hashlib.file_digest(stream, "sha256").hexdigest()


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:  # where folders have no locks, a race ends in a needless conflict
        return not isinstance(error, BlockingIOError)
    return True


def _give_to_owner_of_parent(path: Path) -> None:
    if os.geteuid() == 0:
        parent = path.parent.stat()
        os.chown(path, parent.st_uid, parent.st_gid, follow_symlinks=False)
