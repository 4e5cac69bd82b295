"""Finds the hosts that ``curl`` and ``wget`` are told to fetch in a shell script, with or without a scheme."""

import re
from collections.abc import Iterator

_INVOCATION = re.compile(
    r"(?:^|[;&|(`!\n]|(?:\b(?:do|then|else|if|until|while|exec|timeout \d+)|sh -\w*c) )[ \t]{0,40}"
    r"(curl|wget) ([^;&|)`<>\n]{1,1000})"
)
_WORD = re.compile(r"""(?:"[^"]*"|'[^']*'|\S)+""")
_TARGET = re.compile(r"([a-z][a-z0-9.-]*|\d+(?:\.\d+){3})(?::(\d{2,5}))?(?:/.*)?")
_LETTERS_WITH_VALUE = {"curl": "AbcCdDeEFHKmorTuUwxXyYz", "wget": "aABDeiIloOPQRtTUwXY"}
_LONG_SWITCH = re.compile(
    r"--(?:spider|quiet|silent|fail|insecure|location|show-error|verbose|head|include|no-.*)|.*=.*"
)


def fetched_hosts(script: str) -> Iterator[tuple[str, int]]:
    """Yield the host and port of each first argument that has no scheme. An unknown long option takes a value."""
    for tool, arguments in _INVOCATION.findall(script):
        words = iter(_WORD.findall(arguments))
        for word in words:
            if not word.startswith("-"):
                if target := _TARGET.fullmatch(word.strip("\"'")):
                    yield target[1].rstrip("."), int(target[2] or 80)
                break
            if _takes_next_word(tool, word):
                next(words, "")


def _takes_next_word(tool: str, option: str) -> bool:
    if option.startswith("--"):
        return not _LONG_SWITCH.fullmatch(option)
    first = next((place for place, letter in enumerate(option) if letter in _LETTERS_WITH_VALUE[tool]), 0)
    return first == len(option) - 1
