"""How a command declares its flags: as the fields of a record, each annotated with a ``Flag`` or an ``Argument``.

    @dataclass(frozen=True, kw_only=True)
    class StopOptions:
        timeout: Annotated[int | None, Flag("-t --timeout", "How long it may take.", "SECONDS")] = None

The field's type says how the flag is parsed: a ``bool`` is a switch, a ``tuple`` is repeatable, and an ``int`` is not
negative. The field's default is the flag's. ``cli.compose`` makes the parser and the help from these records.
"""

import dataclasses
import os
import re
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

from sextant._shared.foundation.formats.go.durations import parse_seconds
from sextant._tools.compose.errors import RefusalError

if TYPE_CHECKING:
    from _typeshed import DataclassInstance


class Flag(NamedTuple):
    """A flag, with its ``names`` separated by spaces. One without a ``summary`` is accepted, but not listed."""

    names: str
    summary: str = ""
    metavar: str | None = None
    choices: str = ""
    variable: str | None = None
    """The environment variable that sets it."""
    shows_variable: bool = False
    excludes: str = ""
    """The fields that may not be set together with this one, separated by spaces."""

    @property
    def long_name(self) -> str:
        return next(name for name in self.names.split() if name.startswith("--"))


class Argument(NamedTuple):
    """A positional argument. It is required if its field has no default."""

    metavar: str | None = None
    is_service: bool = False


FORMATS = "table, json, a Go template, or 'table TEMPLATE'."
Services = Annotated[tuple[str, ...], Argument("[SERVICE]...", is_service=True)]
OneService = Annotated[str, Argument(is_service=True)]
Timeout = Annotated[int | None, Flag("-t --timeout", "How long a container may take to stop.", "SECONDS")]
Index = Annotated[int, Flag("--index", "Which of the service's replicas.", "NUMBER")]
Format = Annotated[str, Flag("--format", FORMATS, "FORMAT")]
Since = Annotated[str, Flag("--since", "Only after a time, such as 2026-01-02T13:23:37Z or 42m.", "TIME")]
Until = Annotated[str, Flag("--until", "Only before a time.", "TIME")]
WaitTimeout = Annotated[int | None, Flag("--wait-timeout", "The limit of --wait.", "SECONDS")]
NoColor = Annotated[bool, Flag("--no-color", "Do not colour the names.")]
NoLogPrefix = Annotated[bool, Flag("--no-log-prefix", "Do not print the names.")]
OutputFile = Annotated[Path | None, Flag("-o --output", "Write to this file.", "FILE")]
NoProgress = Annotated[bool, Flag("-q --quiet", "Print no progress.")]
RemoveOrphans = Annotated[
    bool, Flag("--remove-orphans", "Also remove services that the Compose file does not have, and one-offs.")
]
WAIT_SUMMARY = "Return once the services are running, and healthy if they have a check."


def declaration_of(field: dataclasses.Field[Any]) -> Flag | Argument | None:
    """Return how a field is given on the command line, or None if the code alone sets it."""
    annotations = getattr(field.type, "__metadata__", ())
    return annotations[0] if annotations else None


def refuse_excluded_flags(options: DataclassInstance) -> None:
    given = _given_flags(options)
    for flag in given.values():
        for other in flag.excludes.split():
            if other in given:
                raise RefusalError(f"{flag.long_name} and {given[other].long_name} are incompatible")


def _given_flags(options: DataclassInstance) -> dict[str, Flag]:
    """Return the flags that have a value, by the names of their fields."""
    given = {}
    for field in dataclasses.fields(options):
        declaration = declaration_of(field)
        if isinstance(declaration, Flag) and getattr(options, field.name):
            given[field.name] = declaration
    return given


def wants_terminal(*, tty: bool | None, no_tty: bool | None, reads_stdin: bool) -> bool:
    """Whether the process of ``exec`` or ``run`` gets a terminal: if asked for, or if this process has one."""
    if tty is not None and no_tty is not None:
        raise RefusalError("--tty and --no-tty can't be used together")
    if tty is None and no_tty is None:
        return os.isatty(0) and sys.stdout.isatty()
    is_wanted = bool(tty or no_tty is False)
    if is_wanted and reads_stdin:
        require_terminal()
    return is_wanted


def require_terminal() -> None:
    if not os.isatty(0):
        raise RefusalError("cannot attach stdin to a TTY-enabled container because stdin is not a terminal")


def parse_time(text: str) -> float | None:
    """Return the Unix time of ``42m`` ago, of a date and time, or of a number of seconds; None for ""."""
    if not text:
        return None
    try:
        if re.fullmatch(r"[0-9]+(\.[0-9]+)?", text):
            return float(text)
        if "-" in text:
            return datetime.fromisoformat(text).timestamp()
        return datetime.now(UTC).timestamp() - parse_seconds(text)
    except ValueError as error:
        raise RefusalError(f'failed to parse value as time or duration: "{text}"') from error


def filter_value(text: str, key: str) -> str:
    if not text.startswith(f"{key}="):
        raise RefusalError(f"unknown filter {text}: only {key}=VALUE is supported")
    return text.removeprefix(f"{key}=")
