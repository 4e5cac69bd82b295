"""Configuration field types that YAML lacks: durations, secrets and optional sections."""

from typing import Annotated, Final, TypeVar

from sextant._shared.foundation.formats.go.durations import format_seconds, parse_seconds

T = TypeVar("T")

SECTION: Final = "section"
REDACTED: Final = "[REDACTED]"

Section = Annotated[T | None, SECTION]
"""An optional section that is enabled by the presence of its key. An empty one has the defaults."""


class Duration(float):
    """A duration in seconds.

    Configuration files use Go's syntax (``300ms``, ``1m30s``), where a bare number is nanoseconds.
    """

    __slots__ = ()

    @classmethod
    def parse(cls, text: str | int) -> Duration:
        """Parse a Go duration string, or a number of nanoseconds.

        Raises:
            ValueError: the text is not a valid duration.

        """
        return cls(text / 10**9 if isinstance(text, int) else parse_seconds(text))

    def __str__(self) -> str:
        """Format the duration as Go does: ``1m30s``."""
        return format_seconds(self)


class Secret(str):
    """A string that is redacted when printed."""

    __slots__ = ()

    @classmethod
    def parse(cls, text: str) -> Secret:
        return cls(text)

    def __repr__(self) -> str:
        return REDACTED
