"""What is told of a failure, and the exit code: etcdctl's, on which scripts rely."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import NoReturn

import click

from sextant.foundation import exit_codes

BAD_CONNECTION = 2
INVALID_INPUT = 3
BAD_FEATURE = 4
INTERRUPTED = 5
BAD_ARGUMENTS = 128


class CommandError(click.ClickException):
    """A command that cannot be carried out as it was given."""

    def __init__(self, message: str, exit_code: int = exit_codes.FAILURE) -> None:
        super().__init__(message)
        self.code = exit_code


@contextmanager
def telling() -> Iterator[None]:
    """End the command with one line for a failure within the block."""
    try:
        yield
    except click.UsageError as error:
        _end(error.format_message(), usage_code(error))
    except click.ClickException as error:
        _end(error.format_message(), error.code if isinstance(error, CommandError) else error.exit_code)
    except Exception as error:
        text = _foreseen(error)
        if text is None:
            raise
        _end(text, exit_codes.FAILURE)


def _foreseen(error: Exception) -> str | None:
    """Return what is told of an error; None for a defect of our own, and for a reader that has had enough."""
    from sextant.foundation.errors import SextantError, one_sentence
    from sextant.store.engine import StoreError

    if isinstance(error, StoreError):
        return str(error)
    is_told = isinstance(error, SextantError | OSError) and not isinstance(error, BrokenPipeError)
    return one_sentence(error) if is_told else None


def _end(text: str, code: int) -> NoReturn:
    click.echo(f"Error: {text}", err=True)
    raise click.exceptions.Exit(code) from None


def usage_code(error: click.UsageError) -> int:
    """Return etcdctl's code: an argument is wrong, or an option's value is none of those allowed, or an option is wrong."""
    if isinstance(error, click.MissingParameter):
        return BAD_ARGUMENTS
    if isinstance(error, click.BadParameter) and isinstance(error.param, click.Option):
        return BAD_FEATURE if isinstance(error.param.type, click.Choice) else exit_codes.FAILURE
    if isinstance(error, click.NoSuchOption | click.BadOptionUsage):
        return exit_codes.FAILURE
    return BAD_ARGUMENTS
