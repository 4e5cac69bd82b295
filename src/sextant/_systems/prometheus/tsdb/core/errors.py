"""TSDB errors and corruption reports."""

import errno
from dataclasses import dataclass

from sextant._shared.foundation.errors import SextantError


class CorruptionError(SextantError, ValueError):
    """A file is corrupt or has an unknown format. The message names the file."""


class StoppedError(SextantError):
    """Writing a block was aborted because the storage is stopping. No partial files remain."""


class LimitError(OSError):
    """A series limit was reached, and nothing was appended."""

    def __init__(self, text: str) -> None:
        super().__init__(errno.EDQUOT, text)


@dataclass(frozen=True, slots=True)
class Corruption:
    """A corrupt region of a file. The data around it is still served."""

    path: str
    offset: int
    size: int
    reason: str

    def __str__(self) -> str:
        return f"{self.path}: {self.size} bytes at {self.offset}: {self.reason}"


class NotCachedError(Exception):
    """A query that may use only cached selections needs another one."""
