"""Printing: with control characters escaped for people, and exactly for programs."""

import click

from sextant.foundation.terminal import escape_terminal


def show(text: str, *, err: bool = False, nl: bool = True) -> None:
    """Print text that may come from an object, a server or a repository, with its control characters escaped."""
    click.echo(escape_terminal(text), err=err, nl=nl)


def show_exactly(text: str) -> None:
    """Print output for programs. Unlike a plain ``click.echo``, this keeps ANSI sequences in a pipe too."""
    click.echo(text, nl=False, color=True)
