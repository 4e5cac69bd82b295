"""Finds programs as Go's ``exec.LookPath`` does, and keeps arguments from becoming syntax of cmd.exe.

Left to itself, Windows looks in the current directory first, ignores the child's PATH and finds only ``.exe`` files.
It runs a batch file, such as ``npm.cmd``, through cmd.exe, for which no quoting is safe with every batch file.
"""

import errno
import os
import re
from collections.abc import Sequence
from pathlib import Path

_BATCH = (".bat", ".cmd")
_EXECUTABLE = (".com", ".exe", *_BATCH)
_SYNTAX = re.compile(r'["%!^&|<>\r\n]')
_SYNTAX_UNLESS_QUOTED = re.compile(r"[()]")


def find(name: str, folders: Sequence[str]) -> str | None:
    """Return the absolute path of a program. A bare name is sought in those of ``folders`` that are absolute."""
    names = [name] if name.lower().endswith(_EXECUTABLE) else [name + suffix for suffix in _EXECUTABLE]
    if Path(name).name == name:
        places = [place for folder in folders if (place := Path(folder.strip('"'))).is_absolute()]
    else:
        places = [Path()]
    candidates = (str((place / file).absolute()) for place in places for file in names)
    return next(filter(os.path.isfile, candidates), None)


def resolve(argv: Sequence[str], folders: Sequence[str]) -> list[str]:
    """Return ``argv`` with the program's path. Raises OSError if it is missing or would interpret an argument."""
    program = find(argv[0], folders)
    if program is None:
        raise FileNotFoundError(errno.ENOENT, "no such .exe, .com, .cmd or .bat file", argv[0])
    words = [program, *argv[1:]]
    if program.lower().endswith(_BATCH):
        for position, word in enumerate(words):
            if character := _syntax_in(word):
                place = f"argument {position}" if position else "its path"
                reason = f"it is a batch file, and cmd.exe would interpret the {character!r} in {place}"
                raise OSError(errno.EINVAL, reason, program)
    return words


def _syntax_in(word: str) -> str:
    found = _SYNTAX.search(word)
    if not found and " " not in word:  # subprocess quotes a word with a space
        found = _SYNTAX_UNLESS_QUOTED.search(word)
    return found[0] if found else ""
