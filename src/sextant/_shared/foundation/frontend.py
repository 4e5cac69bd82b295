"""Drop-in replacements for upstream binaries, with the same names, flags, messages and exit codes.

Each is a factory of kind ``"program"`` whose type is the binary's name (``"prometheus"``) and whose ``create`` returns
a ``Program``. It runs as ``sextant run NAME …``, as ``sextant NAME …`` where listed, or through a symbolic link of that
name.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Protocol


class Serve(Protocol):
    """The callback with which a drop-in program runs its components in the foreground until SIGTERM or SIGINT."""

    def __call__(self, systems: Mapping[str, Any], *, log_format: str = "text", level: str = "info") -> int:
        """Run ``systems``, given as configurations by system name, and return the process exit code."""
        ...


class Program(Protocol):
    """The entry point of a drop-in replacement for an upstream binary, such as ``prometheus``."""

    def __call__(self, arguments: Sequence[str], serve: Serve) -> int:
        """Run with ``arguments`` (excluding the program name) and return the exit code.

        The program prints its own output, including usage errors.
        """
        ...
