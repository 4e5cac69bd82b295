"""Flags that work, but that the help and the manual leave out because another one does the same."""

from collections.abc import Sequence
from typing import Any

import click


class UnlistedOption(click.Option):
    """An option that the help leaves out. Unlike a hidden one, it is a part of the public interface."""

    def get_help_record(self, ctx: click.Context) -> None:
        del ctx


class RespelledOption(click.Option):
    """An option that also takes the flags in ``unlisted``, which the help leaves out."""

    def __init__(self, *args: Any, unlisted: Sequence[str], **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.unlisted = unlisted
        self.opts = [*self.opts, *unlisted]

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        import copy

        listed = copy.copy(self)
        listed.opts = [flag for flag in self.opts if flag not in self.unlisted]
        return click.Option.get_help_record(listed, ctx)

    def get_error_hint(self, ctx: click.Context | None) -> str:
        del ctx
        return " / ".join(f"'{flag}'" for flag in self.opts if flag not in self.unlisted)
