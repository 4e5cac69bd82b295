"""Ask the user before a command deletes data, grants privileges or installs packages. No answer means no."""

import os
import signal
import sys
import threading

import click

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.platform.terminals import is_terminal
from sextant._shared.foundation.terminal import escape_terminal


class UnansweredError(click.UsageError):
    """A command needs consent, and has no terminal to ask at."""

    def __init__(self, subject: str) -> None:
        self._subject = subject
        super().__init__(self.refusal("add --yes to agree"))

    def refusal(self, remedy: str) -> str:
        """Return the message with another remedy, for a command that takes the consent elsewhere."""
        return f"there is no terminal to ask whether {self._subject}: {remedy}"


class NoConsentError(SextantError):
    """A library's question got no yes. The command ends with the code that ``require_consent`` would give."""

    def __init__(self, message: str, *, was_asked: bool) -> None:
        super().__init__(message)
        self.was_asked = was_asked


def exit_code_of(error: Exception) -> int:
    """Return the exit code of a command that ends with an error, which may be the lack of a consent."""
    if isinstance(error, NoConsentError):
        return exit_codes.INTERRUPTED if error.was_asked else exit_codes.USAGE
    return exit_codes.FAILURE


def can_ask() -> bool:
    """Return whether standard input is a terminal. Text from a pipe or a file is no answer."""
    if sys.stdin is None or not sys.stdin.isatty():
        return False
    return sys.platform != "win32" or is_terminal(sys.stdin.fileno())


def show_question(question: str) -> None:
    """Print a yes-or-no question on the terminal, even if standard error is redirected."""
    prompt = f"{escape_terminal(question)} [y/N] "
    if sys.platform == "win32" or sys.stderr.isatty():
        click.echo(prompt, nl=False, err=True)
        return
    with open(os.ttyname(sys.stdin.fileno()), "w", encoding="utf-8") as terminal:  # noqa: PTH123
        terminal.write(prompt)


def is_yes(answer: str) -> bool:
    return answer.strip().lower() in ("y", "yes")


def ask(question: str, *, subject: str) -> bool:
    """Return whether the user agrees at the terminal. Without one, end the command.

    ``subject`` completes "whether ..." in the refusal that a script gets.
    """
    if not can_ask():
        raise UnansweredError(subject)
    show_question(question)
    return is_yes(_read_answer())


def require_consent(question: str, *, yes: bool, subject: str) -> None:
    """End the command unless ``--yes`` was given or the user agrees when asked with ``ask``."""
    if not yes and not ask(question, subject=subject):
        raise click.Abort


def _read_answer() -> str:
    """Read a line. Ctrl-C ends the wait also under an event loop, whose own handler would let it go on."""
    if threading.current_thread() is not threading.main_thread():
        return sys.stdin.readline()
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        return sys.stdin.readline()
    except KeyboardInterrupt:
        raise click.Abort from None
    finally:
        signal.signal(signal.SIGINT, handler)
