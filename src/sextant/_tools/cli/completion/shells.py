"""Reads a shell's question from the environment, and prints the answer."""

import os
import re
import sys
from typing import NoReturn

import click
from click.shell_completion import (
    CompletionItem,
    _resolve_context,
    _resolve_incomplete,
    get_completion_class,
)

from sextant._shared.foundation import exit_codes
from sextant._tools.cli.completion.deadline import result_within
from sextant._tools.cli.completion.table import FILE_FLAGS, completer_of
from sextant._tools.cli.main import cli

_ANSWER_SECONDS = 5.0
_PLAIN_WORD = re.compile(r"[\w.,:/@=+-]+", re.ASCII)
"""What every shell takes as text. The script for bash inserts a candidate without quoting it."""
_BASH_WORD_BREAKS = ("=", ":", "@")


def answer(shell: str) -> NoReturn:
    """Print the candidates for ``shell``, and end the process without waiting for late work."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stderr.fileno())
    text = result_within(_ANSWER_SECONDS, lambda: _answer_text(shell))
    if text:
        sys.stdout.buffer.write(f"{text}\n".encode())
        sys.stdout.flush()
    os._exit(exit_codes.FAILURE if text is None else exit_codes.OK)


def _answer_text(shell: str) -> str | None:
    protocol_class = get_completion_class(shell)
    if protocol_class is None:
        return None
    protocol = protocol_class(cli, {}, "sextant", "_SEXTANT_COMPLETE")
    words, incomplete = protocol.get_completion_args()
    if shell == "bash":
        *words, incomplete = _rejoined([*words, incomplete])
    items = _candidates(words, incomplete)
    if shell == "bash":
        _cut_to_last_piece(items, incomplete)
    return "\n".join(map(protocol.format_completion, items))


def _candidates(words: list[str], incomplete: str) -> list[CompletionItem[str]]:
    """Return the whole words that can replace ``incomplete``, or an item that asks the shell for file names."""
    context = _resolve_context(cli, {}, "sextant", words)
    target, value = _resolve_incomplete(context, words, incomplete)
    if isinstance(target, click.Group) and getattr(context, "_protected_args", None):
        return []  # after a word that is none of its commands, click would offer them all again
    if completer := completer_of(context, target):
        names = sorted(set(completer(context, value)))
        items = [CompletionItem(name) for name in names if name.startswith(value) and not name.startswith("-")]
    elif isinstance(target, click.Option) and not FILE_FLAGS.isdisjoint(target.opts):
        items = [CompletionItem(value, type="file")]
    else:
        items = target.shell_complete(context, value)
    flag = incomplete.removesuffix(value)  # the "--namespace=" of "--namespace=de"
    for item in items:
        if item.type == "plain":
            item.value = flag + item.value
    return [item for item in items if item.type != "plain" or _PLAIN_WORD.fullmatch(item.value)]


def _rejoined(pieces: list[str]) -> list[str]:
    """Join what bash has split: it hands over ``--context=a:b`` as ``--context``, ``=``, ``a``, ``:`` and ``b``."""
    words: list[str] = []
    previous = ""
    for piece in pieces:
        if words and piece and (piece in _BASH_WORD_BREAKS or previous in _BASH_WORD_BREAKS):
            words[-1] += piece
        else:
            words.append(piece)
        previous = piece
    return words


def _cut_to_last_piece(items: list[CompletionItem[str]], incomplete: str) -> None:
    """Remove from each candidate what bash leaves in place: all up to the last ``=`` or ``:`` that was typed."""
    kept = max(incomplete.rfind("="), incomplete.rfind(":")) + 1
    start = max(kept, incomplete.rfind("@"))  # bash replaces an "@" too
    for item in items:
        if item.type == "plain":
            item.value = item.value[start:]
