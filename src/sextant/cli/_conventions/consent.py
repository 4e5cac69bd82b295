"""Asking before data is deleted."""

import sys

import click

from sextant.cli._conventions.spellings import RespelledOption
from sextant.cli._conventions.typed import is_typed

_HELP = "Do not ask for confirmation."

yes_option = click.option("-y", "--yes", is_flag=True, help=_HELP)
yes_or_force_option = click.option(
    "-y", "--yes", cls=RespelledOption, unlisted=("-f", "--force"), is_flag=True, help=_HELP
)
"""For a command whose namesake in Docker skips its question with ``--force``."""


def ask_at_terminal(question: str, *, yes: bool) -> None:
    """Ask if a person has typed the command, and end the command after a no. A script goes on unasked."""
    if not yes and is_typed():
        from sextant.foundation.terminal import escape_terminal

        click.confirm(escape_terminal(question), abort=True, err=True)


def require_consent(question: str, *, yes: bool, subject: str) -> None:
    """Ask, and end the command after a no. A script must give ``--yes``; ``subject`` says to what."""
    if yes:
        return
    if not sys.stdin.isatty():
        raise click.UsageError(f"nobody can be asked whether {subject}: say --yes")
    click.confirm(question, abort=True)
