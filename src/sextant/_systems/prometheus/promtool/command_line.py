"""The parser for promtool's command line, with its multi-word subcommands."""

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.go.flags import KINGPIN, FlagParser
from sextant._systems.prometheus.promql.syntax.functions import Function

type Defaults = Mapping[str, str | bool]


class UsageError(SextantError):
    """The command line is invalid. The message is promtool's."""


@dataclass(frozen=True, slots=True)
class Command:
    """A promtool command.

    ``flags`` maps names to defaults (``False`` for booleans); the last argument may end in ``...``.
    """

    words: str
    text: str
    run: Callable[[ParsedArguments], int]
    arguments: tuple[str, ...] = ()
    flags: Mapping[str, str | bool] = field(default_factory=dict)
    short: Mapping[str, str] = field(default_factory=dict)
    is_experimental: bool = False

    @property
    def usage(self) -> str:
        flags = " [<flags>]" if self.flags else ""
        return f"{self.words}{flags}{''.join(f' {_shown(argument)}' for argument in self.arguments)}"


def _shown(argument: str) -> str:
    """Format an argument for the usage text. A name that ends in ``?`` is optional."""
    many = "..." if argument.endswith("...") else ""
    name = argument.removesuffix("...")
    return f"[<{name.removesuffix('?')}>{many}]" if name.endswith("?") else f"<{name}>{many}"


@dataclass(slots=True)
class ParsedArguments:
    """The parsed flags and arguments of a command."""

    command: Command
    arguments: list[str] = field(default_factory=list)
    given: dict[str, list[str]] = field(default_factory=dict)
    functions: tuple[Function, ...] = ()
    """The user-defined PromQL functions, once they are loaded."""

    def text(self, flag: str) -> str:
        default = self.command.flags.get(flag, "")
        return self.given[flag][-1] if flag in self.given else default if isinstance(default, str) else ""

    def texts(self, flag: str) -> list[str]:
        return self.given.get(flag, [])

    def is_on(self, flag: str) -> bool:
        return self.given.get(flag, ["false"])[-1] == "true"

    def pairs(self, flag: str) -> list[tuple[str, str]]:
        found = [re.split("[=:]", text, maxsplit=1) for text in self.texts(flag)]
        if wrong := next((parts for parts in found if len(parts) < 2), None):
            raise UsageError(f"expected KEY=VALUE got '{wrong[0]}'")
        return [(name.strip(), value.strip()) for name, value in found]

    def words(self, flag: str) -> set[str]:
        """Return the set of values of a flag that takes comma-separated lists."""
        return {word for text in self.texts(flag) or [self.text(flag)] for word in text.split(",")}

    def choice(self, flag: str, allowed: Collection[str]) -> str:
        if self.text(flag) not in allowed:
            raise UsageError(f"enum value must be one of {','.join(allowed)}, got '{self.text(flag)}'")
        return self.text(flag)

    def require(self, *flags: str) -> None:
        for flag in flags:
            if flag not in self.given:
                raise UsageError(f"required flag --{flag} not provided")

    def argument(self, place: int, default: str = "") -> str:
        return self.arguments[place] if place < len(self.arguments) else default


def read_line(words: Sequence[str], commands: Sequence[Command], common: Mapping[str, str | bool]) -> ParsedArguments:
    """Parse promtool's command line into one of ``commands``, its flags and its arguments.

    ``common`` maps the flags that every command accepts to their defaults.

    Raises:
        UsageError: there is no such command or flag, or an argument is missing.

    """
    path = ""
    command: Command | None = None
    given: dict[str, list[str]] = {}
    arguments: list[str] = []
    parser = FlagParser(KINGPIN, UsageError, {name: default is False for name, default in common.items()}, {})
    for name, word in parser.read(words):
        if name:
            given.setdefault(name, []).append(word)
        elif command is None:
            path = f"{path} {word}".strip()
            # a flag may stand before the last word of its command
            possible = [one for one in commands if f"{one.words} ".startswith(f"{path} ")]
            if not possible:
                raise UsageError(f'expected command but got "{word}"')
            command = next((one for one in possible if one.words == path), None)
            flags = (common, *(one.flags for one in possible))
            parser.known = {flag: default is False for defaults in flags for flag, default in defaults.items()}
            parser.short = {letter: flag for one in possible for letter, flag in one.short.items()}
        else:
            arguments.append(word)
    if command is None:
        raise UsageError(f"must select a subcommand of '{path}'")
    _check(command, arguments)
    return ParsedArguments(command, arguments, given)


def _check(command: Command, arguments: Sequence[str]) -> None:
    for place, argument in enumerate(command.arguments):
        name = argument.removesuffix("...")
        if place >= len(arguments) and not name.endswith("?"):
            raise UsageError(f"required argument '{name}' not provided")
    takes_more = bool(command.arguments) and command.arguments[-1].endswith("...")
    if len(arguments) > len(command.arguments) and not takes_more:
        raise UsageError(f"unexpected {arguments[len(command.arguments)]}")
