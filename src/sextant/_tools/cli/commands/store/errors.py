"""Error messages and exit codes compatible with etcdctl, which scripts rely on."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NoReturn

import click

from sextant._shared.foundation import exit_codes

BAD_CONNECTION = 2
INVALID_INPUT = 3
BAD_FEATURE = 4
INTERRUPTED = 5
BAD_ARGUMENTS = 128


class CommandError(click.ClickException):
    """A ``store`` command failed or was used incorrectly."""

    def __init__(self, message: str, exit_code: int = exit_codes.FAILURE) -> None:
        super().__init__(message)
        self.code = exit_code


@contextmanager
def telling() -> Iterator[None]:
    """Turn an error in the block into a one-line message and an exit code."""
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
    """Return the message for an expected error; None for a bug or a broken pipe."""
    from sextant._shared.foundation.errors import SextantError, one_sentence
    from sextant._systems.etcd.engine import StoreError

    if isinstance(error, StoreError):
        return _with_next_step(str(error))
    is_told = isinstance(error, SextantError | OSError) and not isinstance(error, BrokenPipeError)
    return one_sentence(error) if is_told else None


def _with_next_step(message: str) -> str:
    if re.search(r"connect to \S+ .*(Connection refused|No such file)", message):
        return f"{message}; start a store with 'sextant run etcd', or give --endpoints"
    return message


def _end(text: str, code: int) -> NoReturn:
    click.echo(f"Error: {text}", err=True)
    raise click.exceptions.Exit(code) from None


def usage_code(error: click.UsageError) -> int:
    """Return etcdctl's exit code for a bad argument, an invalid option value or a bad option."""
    if isinstance(error, click.MissingParameter):
        return BAD_ARGUMENTS
    if isinstance(error, click.BadParameter) and isinstance(error.param, click.Option):
        return BAD_FEATURE if isinstance(error.param.type, click.Choice) else exit_codes.FAILURE
    if isinstance(error, click.NoSuchOption | click.BadOptionUsage):
        return exit_codes.FAILURE
    return BAD_ARGUMENTS
