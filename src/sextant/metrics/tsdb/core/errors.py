"""What may go wrong with stored samples."""

import errno
from dataclasses import dataclass

from sextant.foundation.errors import SextantError


class DamagedError(SextantError, ValueError):
    """A file does not hold what was written to it, or is of another format; the text names it."""


class StoppedError(SextantError):
    """Work on blocks was given up, as the storage stops; nothing of it is left."""


class LimitError(OSError):
    """A limit on series was reached; nothing was taken."""

    def __init__(self, text: str) -> None:
        super().__init__(errno.EDQUOT, text)


@dataclass(frozen=True, slots=True)
class Damage:
    """A place in a file that cannot be read; what lies around it is served."""

    path: str
    offset: int
    size: int
    reason: str

    def __str__(self) -> str:
        return f"{self.path}: {self.size} bytes at {self.offset}: {self.reason}"
