"""Command lines as Go's flag libraries read them (``flag``, pflag and kingpin), with their errors."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

PFLAG = ("unknown flag: {flag}", "unknown shorthand flag: {letter!r} in {word}", "flag needs an argument: --{name}")
KINGPIN = ("unknown long flag '{flag}'", "unknown short flag '{flag}'", "expected argument for flag '--{name}'")


@dataclass(slots=True)
class FlagParser:
    """Reads ``--name=value``, ``--name value`` and switches, whose value can only follow an equals sign.

    ``known`` tells for each flag whether it is a switch. ``short`` maps letters to flags; if it is None, one dash is
    as good as two. A program with subcommands changes both while it reads. ``wording`` has the messages for an unknown
    long flag, an unknown short one and a missing value. With kingpin's, ``--no-name`` turns a switch off.
    """

    wording: tuple[str, str, str]
    error: Callable[[str], Exception]
    known: Mapping[str, bool] = field(default_factory=dict)
    short: Mapping[str, str] | None = None
    normalize: Callable[[str], str] = str

    def read(self, arguments: Sequence[str]) -> Iterator[tuple[str, str]]:
        """Yield each flag's name and value. An argument that is no flag has the name ""."""
        words = iter(arguments)
        for word in words:
            if word == "--":
                yield from (("", argument) for argument in words)
            elif word.startswith("-") and word != "-":
                yield self._flag(word, words)
            else:
                yield "", word

    def _flag(self, word: str, following: Iterator[str]) -> tuple[str, str]:
        flag, equals, value = word.partition("=")
        is_short = not word.startswith("--")
        if is_short and self.short is not None:
            flag, equals, value = word[:2], word[2:], word[2:].removeprefix("=")
            name = self.short.get(word[1], "")
        else:
            name = self.normalize(flag.lstrip("-"))
        if name not in self.known:
            if self.wording is KINGPIN and not equals and self.known.get(name.removeprefix("no-")):
                return name.removeprefix("no-"), "false"
            raise self.error(self.wording[is_short].format(flag=flag, letter=word[1], word=word))
        argument = value if equals else "true" if self.known[name] else next(following, None)
        if argument is None:
            raise self.error(self.wording[2].format(name=name))
        return name, argument
