"""The part of this machine's file system that an untrusted project may name."""

import os
import shlex
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from sextant.dev.errors import DevError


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
    def of(cls, project: Path, allowed: Iterable[Path] = ()) -> "Boundary":
        return cls(_real(project)).allowing(*allowed)

    def allowing(self, *paths: Path) -> "Boundary":
        """Return this boundary extended by ``paths`` and all that is below them."""
        return Boundary(self.root, (*self.allowed, *map(_real, paths)))

    def contains(self, path: Path) -> bool:
        return any(map(_real(path).is_relative_to, (self.root, *self.allowed)))

    def check(self, path: Path, role: str) -> Path:
        """Return ``path`` if it is within the boundary. ``role`` says what names it, as in ``the build context``.

        Raises:
            OutsideProjectError: it leads outside.

        """
        if self.contains(path):
            return path
        real = _real(path)
        where = "is" if real == path else f"leads to {real},"
        raise OutsideProjectError(
            f"{role} {path} {where} outside the project {self.root}: "
            f"if you trust the project with it, add --allow-path {shlex.quote(str(real))}"
        )

    def check_links(self, paths: Iterable[Path]) -> None:
        """Check those of ``paths`` that are symbolic links, and the links in the folders that they lead to."""
        pending, seen = list(paths), set()
        while pending:
            path = pending.pop()
            if path.is_symlink() and self.check(path, "the link").is_dir() and (real := _real(path)) not in seen:
                seen.add(real)
                pending += real.rglob("*")


UNBOUNDED = Boundary(Path("/"))
"""For builds whose inputs the user has named, as in ``sextant image build``."""


def _real(path: Path) -> Path:
    try:
        return Path(os.path.realpath(path))
    except ValueError as error:
        raise DevError(f"{str(path)!r} is not a path: {error}") from error
