"""The part of this machine's file system that an untrusted project may name."""

import errno
import os
import shlex
import stat
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from sextant._shared.foundation.files import presence
from sextant._tools.project.errors import DevError


class OutsideProjectError(DevError):
    """A project names a path that is neither inside it nor allowed. The text has the flag that allows it."""


@dataclass(frozen=True, slots=True)
class Boundary:
    """A project's folder, and the paths outside it that the user has allowed.

    A path counts by where it leads, after ``..`` and symbolic links, whether or not it exists.
    """

    root: Path
    allowed: tuple[Path, ...] = ()

    @classmethod
    def of(cls, project: Path, allowed: Iterable[Path] = ()) -> Boundary:
        return cls(_real(project)).allowing(*allowed)

    def allowing(self, *paths: Path) -> Boundary:
        """Return this boundary extended by ``paths`` and all that is below them."""
        return Boundary(self.root, (*self.allowed, *map(_real, paths)))

    def contains(self, path: Path) -> bool:
        return any(map(_real(path).is_relative_to, (self.root, *self.allowed)))

    def check(self, path: Path, role: str) -> Path:
        """Return ``path`` if it is within the boundary. ``role`` says what names it, as in ``the build context``.

        Raises:
            OutsideProjectError: it leads outside.

        """
        if not self.contains(path):
            raise self._refusal(path, _real(path), role)
        return path

    def read(self, path: Path, limit: int = -1) -> bytes:
        """Read up to ``limit`` bytes of a regular file within the boundary, as ``open`` finds it."""
        with self.open(path) as file:
            return file.read(limit)

    def open(self, path: Path) -> BinaryIO:
        """Open a regular file within the boundary for reading.

        The file is checked once it is open, since a container with a bind mount can put a link in its way at any time.

        Raises:
            OutsideProjectError: it leads outside.
            OSError: it is no regular file, or cannot be read.

        """
        if self is UNBOUNDED and path.is_file():
            return path.open("rb")
        descriptor = os.open(path, os.O_PATH | os.O_CLOEXEC)
        try:
            real = (handle := Path(f"/proc/self/fd/{descriptor}")).readlink()
            if not any(map(real.is_relative_to, (self.root, *self.allowed))):
                raise self._refusal(path, real, "the file")
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):
                raise OSError(errno.EINVAL, "Not a regular file", str(path))
            return handle.open("rb")
        finally:
            os.close(descriptor)

    def copy(self, source: Path, destination: Path) -> None:
        """Copy a file, or the files below a folder, as ``open`` finds them: links are followed within the boundary."""
        if source.is_dir():
            if _real(self.check(source, "the folder")) in map(_real, source.parents) and source.is_symlink():
                raise DevError(f"the link {source} leads to a folder that contains it")
            for child in source.iterdir():
                self.copy(child, destination / child.name)
        elif presence.is_file(source):
            destination.parent.mkdir(parents=True, exist_ok=True)
            with self.open(source) as original, destination.open("wb") as copy:
                import shutil  # noqa: PLC0415 - it loads three compression libraries, and every command loads this

                shutil.copyfileobj(original, copy)

    def _refusal(self, path: Path, real: Path, role: str) -> OutsideProjectError:
        where = "is" if real == path else f"leads to {real},"
        return OutsideProjectError(
            f"{role} {path} {where} outside the project {self.root}: "
            f"if you trust the project with it, add --allow-path {shlex.quote(str(real))}"
        )

    def check_links(self, paths: Iterable[Path]) -> None:
        """Check those of ``paths`` that are symbolic links, and the links in the folders that they lead to."""
        pending = list(paths)
        seen = set()
        while pending:
            path = pending.pop()
            if path.is_symlink() and self.check(path, "the link").is_dir() and (real := _real(path)) not in seen:
                seen.add(real)
                pending += presence.walk(real)


UNBOUNDED = Boundary(Path("/"))
"""For builds whose inputs the user has named, as in ``sextant image build``."""


def _real(path: Path) -> Path:
    try:
        return Path(os.path.realpath(path))
    except ValueError as error:
        raise DevError(f"{str(path)!r} is not a path: {error}") from error
