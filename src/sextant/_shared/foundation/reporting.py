"""Progress, warnings and refusals of work that a command starts.

Such work does not print. It reports to the current ``Reporter``, which is the terminal until a caller installs
another with ``reporting_to``, for example to keep the warnings of a scheduled job.
"""

import contextlib
import sys
from collections.abc import Iterable, Iterator
from contextvars import ContextVar

import click

from sextant._shared.foundation.terminal import escape_terminal

CommandError = click.ClickException
"""A refusal that ends a command with its message and exit code 1. Programs catch it by click's name."""

_ERASE_LINE = "\r\x1b[K"


class Reporter:
    """Prints to the terminal. A subclass sends the reports elsewhere."""

    def result(self, text: str) -> None:
        click.echo(text)

    def progress(self, text: str) -> None:
        click.echo(text, err=True)

    def warning(self, text: str) -> None:
        self.progress(f"warning: {text}")

    def status(self, text: str) -> None:
        if sys.stderr.isatty():  # a terminal that has hung up refuses writes
            click.echo(f"{_ERASE_LINE}{text}", nl=False, err=True)

    def transfer(self, label: str, pieces: Iterable[bytes], size: int) -> Iterator[bytes]:
        if not sys.stderr.isatty():
            yield from pieces
            return
        with click.progressbar(length=size, label=label, file=sys.stderr) as bar:
            for piece in pieces:
                yield piece
                bar.update(len(piece))


_TERMINAL = Reporter()
_current: ContextVar[Reporter] = ContextVar("reporter", default=_TERMINAL)


@contextlib.contextmanager
def reporting_to(reporter: Reporter) -> Iterator[None]:
    """Send this context's reports to ``reporter``."""
    token = _current.set(reporter)
    try:
        yield
    finally:
        _current.reset(token)


def report_result(text: str) -> None:
    """Report a line that scripts read."""
    _current.get().result(text)


def report_progress(text: str) -> None:
    _current.get().progress(text)


def report_warning(text: str) -> None:
    _current.get().warning(text)


def report_status(text: str) -> None:
    """Report a passing state, which the next one replaces. An empty text erases it."""
    _current.get().status(text)


def report_transfer(label: str, pieces: Iterable[bytes], size: int) -> Iterator[bytes]:
    """Yield ``pieces``, and report how many of ``size`` bytes have passed."""
    return _current.get().transfer(label, pieces, size)


def show(text: str, *, err: bool = False, nl: bool = True) -> None:
    """Print text that may come from an object, a server or a repository, with its control characters escaped."""
    click.echo(escape_terminal(text), err=err, nl=nl)


def show_exactly(text: str) -> None:
    """Print output for programs. Unlike a plain ``click.echo``, this keeps ANSI sequences in a pipe too."""
    click.echo(text, nl=False, color=True)
