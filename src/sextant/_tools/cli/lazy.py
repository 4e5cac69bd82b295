"""Groups of commands that load a command's module only when the command is used."""

import importlib
from collections.abc import Mapping
from typing import TYPE_CHECKING, ClassVar

import click

from sextant._tools.cli.conventions.groups import Group

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

Sections = Mapping[str, Mapping[str, tuple[str, str]]]
"""Commands by section title and name: the ``module:attribute`` import path and a one-line summary."""


class LazyGroup(Group):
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

    def summaries(self, ctx: click.Context) -> dict[str, str]:
        del ctx
        return {name: text for name, (_, text) in self._entries.items()}

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        listed = self.summaries(ctx)
        for title, commands in self.sections.items():
            with formatter.section(title):
                formatter.write_dl([(name, listed[name]) for name in commands if name in listed])

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        from click.shell_completion import CompletionItem

        named = [
            CompletionItem(name, help=text) for name, (_, text) in self._entries.items() if name.startswith(incomplete)
        ]
        return named + click.Command.shell_complete(self, ctx, incomplete)
