"""Groups of commands that load a command's module only when the command is used."""

import importlib
from collections.abc import Mapping
from typing import TYPE_CHECKING, ClassVar

import click

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

Sections = Mapping[str, Mapping[str, tuple[str, str]]]
"""Commands by section title and name: the ``module:attribute`` import path and a one-line summary."""


class LazyGroup(click.Group):
    """A click group that imports a subcommand only when it runs.

    Help and completion use the names and summaries in ``sections``.
    """

    package: ClassVar[str]
    sections: ClassVar[Sections]

    @property
    def _entries(self) -> dict[str, tuple[str, str]]:
        return {name: entry for section in self.sections.values() for name, entry in section.items()}

    def list_commands(self, ctx: click.Context) -> list[str]:
        del ctx
        return list(self._entries)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        del ctx
        if cmd_name not in self._entries:
            return None
        module_name, _, attribute = self._entries[cmd_name][0].partition(":")
        command = getattr(importlib.import_module(f"{self.package}.{module_name}"), attribute)
        assert isinstance(command, click.Command)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve a subcommand as click does, but suggest similar names for an unknown one."""
        if args and args[0] not in self._entries and not args[0].startswith("-"):
            import difflib

            near = difflib.get_close_matches(args[0], self._entries, n=3, cutoff=0.5)
            hint = "\n\nDid you mean this?\n" + "\n".join(f"\t{name}" for name in near) if near else ""
            ctx.fail(f'unknown command "{args[0]}" for "{ctx.command_path}"{hint}')
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        del ctx
        for title, commands in self.sections.items():
            with formatter.section(title):
                formatter.write_dl([(name, text) for name, (_, text) in commands.items()])

    def shell_complete(self, ctx: click.Context, incomplete: str) -> "list[CompletionItem]":
        from click.shell_completion import CompletionItem

        named = [
            CompletionItem(name, help=text) for name, (_, text) in self._entries.items() if name.startswith(incomplete)
        ]
        return named + click.Command.shell_complete(self, ctx, incomplete)
