"""Escaping of text that others have written, before a terminal shows it.

Upstream counterpart: cli-runtime's ``printers/terminal.go``.
"""

import re

_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
_COLOUR = re.compile(r"\x1b\[[0-9;]*+m")
_SEQUENCE = re.compile(r"\x1b(?:\[[0-?]*+[ -/]*+[@-~]|c)")
_AS_KUBECTL = {"\x1b": "^[", "\r": "\\r"}


def without_colours(text: str) -> str:
    """Return ``text`` without its SGR sequences, which set colours and styles."""
    return _COLOUR.sub("", text) if "\x1b" in text else text


def without_sequences(text: str) -> str:
    """Return a program's output without the sequences that set colours, move the cursor or clear the screen."""
    return _SEQUENCE.sub("", text)


def escape_terminal(text: str) -> str:
    r"""Return ``text`` with each control character but the line feed and the tab in a visible form.

    As in kubectl, the escape character becomes ``^[`` and a carriage return ``\r``. The other C0 and C1 controls and
    the overrides of the writing direction, which kubectl lets through, become ``\x07`` or ``\u202e``.
    """
    return _CONTROL.sub(lambda match: _AS_KUBECTL.get(match[0]) or match[0].encode("unicode_escape").decode(), text)
