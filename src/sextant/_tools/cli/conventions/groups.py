"""Groups of commands that take each usual spelling of a verb, and ``help``."""

import sys
from collections.abc import Mapping, Sequence
from typing import Any

import click

from sextant._shared.foundation import exit_codes

SYNONYMS = (("list", "ls"), ("delete", "rm", "remove", "del"))


def did_you_mean(commands: Sequence[str]) -> str:
    return "Did you mean this?\n" + "\n".join(f"\t{command}" for command in commands)


class Group(click.Group):
    """The class of Sextant's own groups.

    ``aliases`` maps a word that other tools use to the words of the subcommand that does the same here.
    ``hints`` maps such a word to advice, if no subcommand does quite the same.
    """

    group_class = type

    def __init__(
        self,
        *args: Any,
        aliases: Mapping[str, str] | None = None,
        hints: Mapping[str, str] | None = None,
        **kwargs: Any,
    ) -> None:
        super().__init__(*args, **kwargs)
        self.aliases = aliases or {}
        self.hints = hints or {}

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not args and self.no_args_is_help and not ctx.resilient_parsing:
            click.echo(ctx.get_help(), err=True)
            ctx.exit(exit_codes.USAGE)
        return super().parse_args(ctx, args)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if command := self.get_command(ctx, args[0]):
            return args[0], command, args[1:]
        if args[0] == "help":
            from sextant._tools.cli.conventions.help_command import help_command

            return "help", help_command, args[1:]
        if meant := self._meant_by(ctx, args[0]):
            return super().resolve_command(ctx, [*meant, *args[1:]])
        if args[0].startswith("-") or ctx.resilient_parsing:
            return super().resolve_command(ctx, args)
        message = f'unknown command "{args[0]}" for "{ctx.command_path}"\n\n{self.advice(ctx, args[0])}'
        raise click.UsageError(message.rstrip(), ctx)

    def _meant_by(self, ctx: click.Context, word: str) -> list[str]:
        """Return the words that an alias or a synonym stands for; none if ``word`` is neither."""
        spellings = next((words for words in SYNONYMS if word in words), (word,))
        for spelling in spellings:
            if spelling in self.aliases:
                return self.aliases[spelling].split()
            if self.get_command(ctx, spelling):
                return [spelling]
        return []

    def advice(self, ctx: click.Context, word: str) -> str:
        """Return what to tell the user about the unknown subcommand ``word``."""
        import difflib

        if word in self.hints:
            return self.hints[word]
        near = difflib.get_close_matches(word, self.list_commands(ctx), n=3, cutoff=0.5)
        return did_you_mean(near) if near else ""

    def summaries(self, ctx: click.Context) -> dict[str, str]:
        """Return the first sentence of each listed subcommand. Click would cut it off at the end of the line."""
        commands = {name: self.get_command(ctx, name) for name in self.list_commands(ctx)}
        return {
            name: command.get_short_help_str(limit=sys.maxsize)
            for name, command in commands.items()
            if command and not command.hidden
        }

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Commands"):
            formatter.write_dl(list(self.summaries(ctx).items()))
