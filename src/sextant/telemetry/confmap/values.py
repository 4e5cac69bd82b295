"""Configuration field types that YAML lacks: durations, secrets and optional sections."""

from typing import Annotated, Final, TypeVar

from sextant.foundation.go.durations import format_seconds, parse_seconds

T = TypeVar("T")

SECTION: Final = "section"
REDACTED: Final = "[REDACTED]"

Section = Annotated[T | None, SECTION]
"""An optional section that is enabled by the presence of its key. An empty one has the defaults."""


class Duration(float):
    """Seconds; written in configuration files as Go writes them: ``300ms``, ``1m30s``. A bare number is nanoseconds."""

    __slots__ = ()

    @classmethod
    def parse(cls, text: str | int) -> "Duration":
        """Read a duration.

        Raises:
            ValueError: it is not one.

        """
        return cls(text / 10**9 if isinstance(text, int) else parse_seconds(text))

    def __str__(self) -> str:
        """Write it as Go does: ``1m30s``."""
        return format_seconds(self)


class Secret(str):
    """A string that is redacted when printed."""

    __slots__ = ()

    @classmethod
    def parse(cls, text: str) -> "Secret":
        return cls(text)

    def __repr__(self) -> str:
        return REDACTED
