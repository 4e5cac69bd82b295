"""Printing for people. Output for programs, such as JSON, YAML and pod logs, does not pass through here."""

import click

from sextant.foundation.terminal import escape_terminal


def show(text: str, *, err: bool = False, nl: bool = True) -> None:
    """Print text that may come from an object, a server or a repository, with its control characters escaped."""
    click.echo(escape_terminal(text), err=err, nl=nl)
