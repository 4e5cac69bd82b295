"""Answers a command's questions at a real terminal."""

import contextlib
import os
import sys
from unittest import mock


@contextlib.contextmanager
def terminal_pair():
    """Give the user's end of a new terminal, and the program's."""
    ours, theirs = os.openpty()
    with os.fdopen(ours, "r+b", 0) as keyboard, os.fdopen(theirs) as terminal:
        yield keyboard, terminal


@contextlib.contextmanager
def answering(answer):
    """Make standard input a terminal at which ``answer`` is typed. Give a function that returns what it shows."""
    with terminal_pair() as (keyboard, terminal), mock.patch.object(sys, "stdin", terminal):
        keyboard.write(f"{answer}\n".encode())
        keyboard.readline()  # the echo
        yield lambda: keyboard.read(4096).decode()
